package commands

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestThreeAgents(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		one, two, three := agents[0], agents[1], agents[2]

		bed.must("put", "net/a/1", "first", "--addr", one.http)
		bed.must("wait", "--synced", "net", "--addr", one.http, "--timeout", "60s")
		for _, a := range agents {
			if got := bed.must("get", "net/a/1", "--addr", a.http); got != "first\n" {
				t.Errorf("get on %s: got %q", a.name, got)
			}
		}
		put := bed.command("put", "net/bin", "-", "--addr", two.http)
		put.app.stdin = strings.NewReader("\x00\xff\n")
		put.must()
		if got := bed.must("get", "net/bin", "-o", "raw", "--addr", two.http); got != "\x00\xff\n" {
			t.Errorf("raw get: got %q", got)
		}
		if got := bed.must("ls", "net/a", "-o", "raw", "--addr", two.http); got != "a/1\n" {
			t.Errorf("ls: got %q", got)
		}
		var entry struct {
			Key, Origin, Version string
			Value                []byte
		}
		if err := json.Unmarshal([]byte(bed.must("get", "net/a/1", "-o", "json", "--addr", three.http)), &entry); err != nil {
			t.Fatal(err)
		}
		if entry.Key != "a/1" || string(entry.Value) != "first" || entry.Origin != "host-1" || entry.Version == "" {
			t.Errorf("json get: got %+v", entry)
		}
		if got := bed.must("members", "-o", "raw", "--addr", three.http); got != "host-1\nhost-2\nhost-3\n" {
			t.Errorf("members: got %q", got)
		}

		// Kill a node, let it miss puts and a delete, and restart it.
		three.kill()
		bed.must("del", "net/a/1", "--addr", one.http)
		bed.must("put", "net/a/2", "second", "--addr", two.http)
		three.start()
		three.awaitAlive(3)
		bed.must("wait", "--synced", "net", "--addr", three.http, "--timeout", "60s")
		if r := bed.meshkv("get", "net/a/1", "--addr", three.http); r.code != codeNotFound {
			t.Errorf("the deleted key is back after a restart: %+v", r)
		}
		if got := bed.must("get", "net/a/2", "--addr", three.http); got != "second\n" {
			t.Errorf("missed put: got %q", got)
		}
		digest := bed.must("digest", "net", "-o", "raw", "--addr", one.http)
		for _, a := range agents[1:] {
			if got := bed.must("digest", "net", "-o", "raw", "--addr", a.http); got != digest {
				t.Errorf("digest of %s: got %q, want %q", a.name, got, digest)
			}
		}
		if r := bed.meshkv("diff", "net", "host-1", "host-3", "--addr", two.http); r.code != 0 || r.stdout != "" {
			t.Errorf("diff of equal nodes: %+v", r)
		}

		for _, a := range agents {
			a.awaitAlive(3)
		}
		reach := bed.must("reachability", "-o", "raw", "--addr", two.http)
		if got := strings.Count(reach, "alive+\n"); got != 6 || strings.Count(reach, "\n") != 6 {
			t.Errorf("reachability: got %q, want 6 nodes with links", reach)
		}
		if got := strings.Count(bed.must("rtt", "-o", "json", "--addr", one.http), `"rtt_ms":`); got != 6 {
			t.Errorf("rtt: %d pairs, want 6", got)
		}

		// A graceful stop keeps the node a member; only a leave removes it.
		two.stop()
		two.start()
		two.awaitAlive(3)
		if got := bed.must("get", "net/a/2", "--addr", two.http); got != "second\n" {
			t.Errorf("after a graceful restart: got %q", got)
		}
		if got := bed.must("leave", "-o", "raw", "--addr", three.http); got != "host-3\n" {
			t.Errorf("leave: got %q", got)
		}
		if code := three.exitCode(); code != 0 {
			t.Errorf("an agent that left: code %d, want 0\n%s", code, three.log)
		}
		one.awaitAlive(2)
	})
}

func TestDiffOfNodesThatDiffer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one, two := bed.newAgent("host-1").start(), bed.newAgent("host-2").start() // two separate clusters
		bed.must("put", "net/a", "1", "--addr", one.http)
		bed.must("put", "net/b", "1", "--addr", two.http)
		r := bed.meshkv("diff", "net", one.http, two.http, "-o", "raw")
		if r.code != codeError || r.stdout != "a\nb\n" || !strings.Contains(r.stderr, "differ in 2 keys") {
			t.Errorf("got %+v", r)
		}
	})
}

func TestWatchUntilInterrupted(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1").start()
		bed.must("put", "net/a", "1", "--addr", a.http)
		watch := bed.command("watch", "net", "-o", "json", "--addr", a.http).start()
		type event struct {
			Type  client.EventType
			Entry struct {
				Key   string
				Value []byte
			}
			Cursor string
		}
		next := func() event {
			t.Helper()
			return decode[event](t, watch.stdout.nextLine(t))
		}
		if e := next(); e.Type != client.EventPut || e.Entry.Key != "a" || string(e.Entry.Value) != "1" {
			t.Errorf("got %+v", e)
		}
		if e := next(); e.Type != client.EventSynced {
			t.Errorf("got %+v, want synced", e)
		}
		bed.must("put", "net/a", "2", "--addr", a.http)
		seen := next()
		if seen.Type != client.EventPut || string(seen.Entry.Value) != "2" || seen.Cursor == "" {
			t.Errorf("got %+v", seen)
		}
		bed.must("del", "net/a", "--addr", a.http)
		if e := next(); e.Type != client.EventDelete || e.Entry.Key != "a" {
			t.Errorf("got %+v", e)
		}
		if r := watch.interrupt(); r.code != codeInterrupted {
			t.Errorf("code %d, want %d", r.code, codeInterrupted)
		}

		watch = bed.command("watch", "net", "-o", "json", "--from", seen.Cursor, "--addr", a.http).start()
		if e := next(); e.Type != client.EventDelete || e.Entry.Key != "a" {
			t.Errorf("resumed: got %+v, want the delete", e)
		}
	})
}

// A node moves a corrupt store out of the way instead of using part of it, and recovers
// the data from its peers.
func TestCorruptStoreRecoversFromPeers(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		victim := agents[2]
		for i := range 20 {
			bed.must("put", fmt.Sprintf("net/%d", i), "value", "--addr", victim.http)
		}
		bed.must("wait", "--synced", "net", "--addr", victim.http, "--timeout", "60s")
		victim.stop()
		damaged := damageStore(t, victim.dir)
		victim.start()
		victim.awaitAlive(3)
		bed.must("wait", "--synced", "net", "--addr", victim.http, "--timeout", "60s")
		if got := strings.Count(bed.must("ls", "net", "-o", "raw", "--addr", victim.http), "\n"); got != 20 {
			t.Errorf("%d keys are back, want 20", got)
		}
		if log := victim.log.String(); !strings.Contains(log, "damaged") || !strings.Contains(log, filepath.Base(damaged)) {
			t.Errorf("the log does not name the damaged file %s:\n%s", damaged, log)
		}
		moved, err := filepath.Glob(filepath.Join(victim.dir, "damaged-*", filepath.Base(damaged)))
		if err != nil || len(moved) != 1 {
			t.Errorf("the damaged file was not kept: %v, %v", moved, err)
		}
	})
}

// damageStore flips a bit in the middle of every segment of the op log, and returns the
// path of the first segment.
func damageStore(t *testing.T, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	var biggest string
	var size int64
	for _, f := range files {
		info, err := os.Stat(f)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(filepath.Base(f), "wal-") && info.Size() > size {
			biggest, size = f, info.Size()
		}
	}
	if biggest == "" {
		t.Fatalf("no op log among %v", files)
	}
	b, err := os.ReadFile(biggest)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/3] ^= 0x10
	if err := os.WriteFile(biggest, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return biggest
}

// Unsupported OpenTelemetry variables do not keep an agent from starting, because they
// may be meant for other applications.
func TestAgentWithoutTraces(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		a.env = map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "collector:4317"}
		a.start().log.await(t, "tracing is disabled")
	})
}

func TestCloudQueryWithoutShellQuotes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Agents: 1})[0]
		for _, query := range []string{"provider=aws secret_access_key=hunter2", "region=ams api_token=hunter2 provider=digitalocean"} {
			r := bed.at(m, strings.Fields("agent --join "+query)...).run()
			if r.code != codeUsage || !strings.Contains(r.stderr, "cloud auto-join") || strings.Contains(r.stderr, "hunter2") {
				t.Errorf("%s: got %+v", query, r)
			}
		}
	})
}

// A join token in MESHKV_JOIN may end in a newline, as it does when it is copied from a
// file.
func TestJoinTokenWithNewline(t *testing.T) {
	var s agent.Settings
	flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
	s.AddFlags(flags)
	env := func(name string) (string, bool) { return "mkvj_a\n@host\n", name == "MESHKV_JOIN" }
	if err := applyEnv(flags, env); err != nil || !slices.Equal(s.Join, []string{"mkvj_a@host"}) {
		t.Errorf("got %q, %v", s.Join, err)
	}
}

// dev prints its addresses, serves, and exits with code 0 when interrupted.
func TestDev(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for _, format := range []string{formatTable, formatRaw} {
			dev := bed.command("dev", "-o", format).start()
			dev.stdout.await(t, "http://"+bed.operator.machine.Host.Addr(7951)+"\n")
			bed.must("put", "demo/hello", "world") // at the default address of the virtual machine
			if r := dev.interrupt(); r.code != codeOK {
				t.Errorf("-o %s: %+v", format, r)
			}
		}
	})
}
