package commands

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestKeyspaceSetConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(8500)
		a.withFlags("--server", "--bootstrap-servers", "host-1", "--consul", at, "--consul-keyspace", "kv").start()
		run := func(wantCode int, want, command string) {
			t.Helper()
			r := bed.meshkv(append(strings.Fields(command), "--addr", a.http)...)
			if r.code != wantCode || !strings.Contains(r.stdout+r.stderr, want) {
				t.Fatalf("%s: exit code %d, want %d and %q:\n%s%s", command, r.code, wantCode, want, r.stdout, r.stderr)
			}
		}
		const set = "keyspace set config --consul-keyspace kv --consul-prefix "
		run(0, "", "keyspace create kv --mode strong")
		run(0, "", "put kv/app/a 1")
		run(2, "a slash at the end", set+"app")
		run(2, "two commands", set+"app/ --rate 1")
		run(0, "consul prefix", set+"app/")
		run(0, `"consul_prefix"`, "keyspace info config -o json")
		run(0, "1", "get config/a")
		run(4, "has moved", "put kv/app/a 2")
		run(0, "", "put config/a 3")
		if got := consulGet(t, bed, at, "/v1/kv/app/a?raw"); got != "3" {
			t.Errorf("app/a is %q", got)
		}
		run(0, "frozen copy", set+"none")
		run(0, "3", "get kv/app/a")
		run(0, "", "keyspace rm config")
	})
}

func TestTransfersBesideConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		run := func(args ...string) result { return bed.at(m, args...).run() }
		now := func() string {
			time.Sleep(5 * time.Second)
			defer time.Sleep(5 * time.Second)
			return time.Now().Format(time.RFC3339)
		}
		bed.cluster.CreateStrong("consul", 1)
		bed.mustOn(m, "put", "consul/app/a", "first")
		bed.mustOn(m, "put", "consul/other", "good")
		older, newer := filepath.Join(t.TempDir(), "older"), filepath.Join(t.TempDir(), "newer")
		bed.mustOn(m, "backup", older)
		export, before := writeFile(t, bed.mustOn(m, "export", "consul")), now()
		bed.mustOn(m, "keyspace", "set", "config", "--consul-prefix", "app/")
		bed.mustOn(m, "backup", newer)
		during := now()

		for _, flags := range [][]string{nil, {"--at", during}, {"--format", "csv"}} {
			if out := bed.mustOn(m, append([]string{"export", "consul"}, flags...)...); strings.Contains(out, "fence") {
				t.Errorf("export %v has the fence:\n%s", flags, out)
			}
		}
		bed.mustOn(m, "restore", newer, "--keyspaces", "consul", "--as", "copy")
		bed.mustOn(m, "put", "copy/app/x", "1")
		run("import", "consul", export).expect(t, codeOK, "go to keyspace config")

		bed.mustOn(m, "put", "config/~meshkv/files/site/push", "1")
		run("import", "config", importDir(t, "a", "second"), "--prune").expect(t, codeOK, "1 put, 0 deleted")
		bed.mustOn(m, "put", "empty/k", "1")
		bed.mustOn(m, "del", "empty/k")
		run("import", "config", writeFile(t, bed.mustOn(m, "export", "empty")), "--prune").expect(t, codeError, "contains no keys")
		run("keyspace", "set", "config", "--consul-prefix", "none").expect(t, codeOK, "keyspace thaw config")

		// The history of the strong keyspace lacks the keys for the time that they were away.
		run("keyspace", "rollback", "consul", "--to", during, "--yes").expect(t, codeOK, "skip")
		bed.mustOn(m, "put", "consul/app/b", "1")
		run("get", "consul/app/a").expect(t, codeOK, "second")

		bed.mustOn(m, "keyspace", "set", "config", "--consul-prefix", "app/")
		for _, args := range [][]string{
			{"keyspace", "rollback", "consul", "--to", before, "--yes"},
			{"restore", older, "--wins", "backup", "--exact"},
		} {
			bed.mustOn(m, "put", "consul/other", "bad")
			run(args...).expect(t, codeOK, "skip", "app/", "keyspace config")
			run("get", "consul/other").expect(t, codeOK, "good")
			run("put", "consul/app/a", "2").expect(t, 4, "has moved")
		}

		// A restore under the same name brings no fence back.
		bed.mustOn(m, "keyspace", "set", "config", "--consul-prefix", "none")
		bed.mustOn(m, "restore", newer, "--keyspaces", "consul", "--wins", "backup", "--exact")
		run("get", "consul/app/a").expect(t, codeOK, "first")
		bed.mustOn(m, "put", "consul/app/a", "2")
	})
}
