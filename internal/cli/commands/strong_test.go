package commands

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/agent"
)

// The commands for strong keyspaces work with a real node.
func TestStrongCommands(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dev := bed.newSystem().command("dev", "-o", "json").start()
		addr := decode[agent.Addresses](t, dev.stdout.nextLine(t)).API
		run := func(code int, want string, args ...string) {
			t.Helper()
			r := bed.command(args...).withEnv(map[string]string{"MESHKV_ADDR": addr}).run()
			if r.code != code || !strings.Contains(r.stdout+r.stderr, want) {
				t.Errorf("meshkv %s: got %+v, want code %d and %q", strings.Join(args, " "), r, code, want)
			}
		}
		run(codeOK, "locks: created, strong", "keyspace", "create", "locks", "--mode", "strong", "--timeout", "60s")
		run(codeOK, "locks: created, strong", "keyspace", "create", "locks", "--mode", "strong")
		run(codeConflict, "conflict", "keyspace", "create", "locks", "--mode", "eventual")
		run(codeOK, "dev", "voters", "locks")
		run(codeOK, "version 2", "put", "locks/a", "1", "--if-absent")
		run(codeConflict, "conflict", "put", "locks/a", "2", "--if-absent")
		run(codeOK, "version 3", "cas", "locks/a", "2", "--if-version", "2")
		run(codeConflict, "conflict", "cas", "locks/a", "3", "--if-version", "2")
		run(codeConflict, "conflict", "del", "locks/a", "--if-version", "2")
		run(codeOK, "1", "get", "locks/a", "--revision", "2", "-o", "raw")
		run(codeOK, "2", "get", "locks/a", "--consistency", "linearizable", "-o", "raw")
		run(codeUsage, "get locks/a: revision is in the future: the keyspace has not reached it yet", "get", "locks/a", "--revision", "99")
		run(codeOK, "3\t2\n2\t1\n", "history", "locks/a", "-o", "raw")
		run(codeOK, "vni: 1 to 9", "pool", "locks/vni", "define", "1", "9")
		run(codeOK, "1, token 1", "pool", "locks/vni", "alloc")
		run(codeOK, "strong", "keyspace", "info", "locks")
		run(codeOK, "dev/", "keyspace", "check", "locks")
		run(codeOK, "dev may hold replicas", "decommission", "dev", "--undo")
		run(codeNotFound, "server none", "decommission", "none", "--undo")
		run(codeError, "locks is strong", "keyspace", "freeze", "locks")
		export := writeFile(t, bed.must("export", "locks", "--addr", addr))
		run(codeOK, "version", "put", "locks/a", "9")
		run(codeOK, "locks: 1 put, 0 deleted, 0 equal", "import", "locks", export)
		run(codeOK, "2", "get", "locks/a", "-o", "raw")
		run(codeError, "locks is strong", "keyspace", "rollback", "locks", export)
		run(codeError, "data types", "import", "locks", writeFile(t, exportText("x", `{"verb":"put","key":"b"}`, `{"verb":"counter-add","key":"c"}`)))
		run(codeNotFound, "", "get", "locks/b")

		run(codeOK, "stored", "put", "net/a", "1")
		run(codeOK, "put", "history", "net/a")
		run(codeError, "keyspace create KEYSPACE --mode strong", "put", "net/a", "2", "--if-absent")
		run(codeError, "keyspace create KEYSPACE --mode strong", "lock", "net/x")
		run(codeError, "keyspace create KEYSPACE --mode strong", "voters", "net")
		run(codeError, "meshkv diff", "keyspace", "check", "net")
		run(codeError, "keyspace create KEYSPACE --mode strong", "keyspace", "recover", "net", "--survivor", "a", "--yes")
		run(codeNotFound, "voters: not found: unknown name: strong keyspace none", "voters", "none")
		run(codeError, "keyspace create KEYSPACE --mode strong", "get", "net/a", "--consistency", "linearizable")
		run(codeNotFound, "none", "keyspace", "info", "none")
		run(codeOK, "removed", "keyspace", "rm", "locks")
		run(codeNotFound, "", "keyspace", "info", "locks")
	})
}
