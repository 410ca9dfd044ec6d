package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The last resort of docs/guide/security-incidents.md: all nodes get a new CA, and keep their data.
func TestStartOverKeepsData(t *testing.T) {
	for _, flag := range []string{"--init", "--authority"} {
		t.Run(flag, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				one := bed.startSecured("host-1")
				two := bed.newAgent("host-2", one.joinLine("--server")).start()
				two.awaitAlive(2)
				bed.must("keyspace", "create", "jobs", "--mode", "strong", "--addr", one.socket())
				keys := []string{"jobs/k", "net/k"}
				for _, key := range keys {
					bed.must("put", key, "kept", "--addr", one.socket())
				}
				for _, a := range []*testAgent{two, one} {
					a.stop()
					if err := os.RemoveAll(filepath.Join(a.dir, "security")); err != nil {
						t.Fatal(err)
					}
				}

				one.flags = []string{flag}
				if flag == "--authority" {
					dir := t.TempDir()
					bed.must("ca", "init", "--out", dir)
					one.withFlags(filepath.Join(dir, authorityFile))
				}
				two.join = []string{one.start().joinLine("--server")}
				two.start().awaitAlive(2)
				for _, key := range keys {
					if got := bed.must("get", key, "--addr", two.socket()); !strings.Contains(got, "kept") {
						t.Errorf("%s: got %q, want the value from before", key, got)
					}
				}
			})
		})
	}
}

// The same with "init" and "join". The first server remembers the others, so it cannot be ready
// before "init" has printed their join tokens.
func TestStartOverWithInitAndJoin(t *testing.T) {
	for _, ca := range []string{"generated", "own"} {
		t.Run(ca, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				r := newReader(bed)
				r.script("host-1$ sudo meshkv init\n…")
				r.join("mkvs_", "host-2", "host-3")
				r.join("mkvj_", "host-4")
				r.script(`host-1$ sudo meshkv keyspace create jobs --mode strong
…
host-1$ sudo meshkv put jobs/k kept
…
host-1$ sudo meshkv put config/k kept --acks all
…
host-1$ sudo meshkv wait --safe-to-stop --timeout 1m
…`)
				for _, name := range []string{"host-4", "host-3", "host-2", "host-1"} {
					h := r.host(name)
					h.stopIfRunning()
					if err := os.RemoveAll(filepath.Join(h.dir, "security")); err != nil {
						t.Fatal(err)
					}
				}

				flags := ""
				if ca == "own" {
					bed.must("ca", "init", "--out", r.dir)
					flags = " --authority " + authorityFile
				}
				r.script("host-1$ sudo meshkv init" + flags + "\n…\nthis node becomes ready when another node has joined")
				if got := r.host("host-1").command("init", "--timeout", "20s").run(); got.code != codeTimeout || !strings.Contains(got.stderr, "meshkv join-token --server") {
					t.Errorf("init, repeated: got %+v, want a timeout with advice", got)
				}
				r.join("mkvs_", "host-2", "host-3")
				r.join("mkvj_", "host-4")
				r.script(`host-1$ sudo meshkv wait --safe-to-stop --timeout 1m
safe to stop a server
host-4$ sudo meshkv get jobs/k
kept
host-4$ sudo meshkv get config/k
kept
host-4$ sudo meshkv put jobs/k changed
…`)
			})
		})
	}
}
