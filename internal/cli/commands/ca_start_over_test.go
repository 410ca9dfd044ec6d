package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The last resort of docs/security.md: all nodes get a new CA, and keep their data.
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
