package commands

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestEraseCommand(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startServer("host-1")
		server.sys.machine.Disk.SetDelay(time.Millisecond) // otherwise an erasure may finish before its first report
		addr := "--addr=" + server.http
		bed.must("keyspace", "create", "vault", "--mode", "strong", "--timeout", "60s", addr)
		for _, key := range []string{"config/password", "vault/password"} {
			bed.must("put", key, "hunter2", addr)
			bed.meshkv("erase", key, "--status", addr).expect(t, codeNotFound, "no record")
			bed.meshkv("erase", key, addr).expect(t, codeOK, "NOT erased")
			bed.must("del", key, addr)
			for _, wrong := range []string{key + "d", key[:len(key)-1]} {
				bed.meshkv("erase", wrong, addr).expect(t, codeOK, "WARNING", "one exact key")
			}
			bed.meshkv("erase", key, "--wait", "0", addr).expect(t, codeUnavailable, "pending", "The past values of", "meshkv erase "+key+" --status")
			nodetest.Settle(time.Second)
			bed.meshkv("erase", key, "--status", addr).expect(t, codeOK, "erased at 1 of 1 node", "Out of reach: backups")
		}
		bed.meshkv("erase", "vault/password", "--status", addr).expect(t, codeOK, "Keyspace vault is compacted")
		bed.meshkv("erase", "config", addr).expect(t, codeUsage, "--history 0")
		bed.meshkv("erase", "_members/host-1", addr).expect(t, codeDenied, "read-only")
	})
}

func TestKeyspaceRestoreCommand(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		for _, value := range []string{"first", "second"} {
			bed.must("put", "config/k", value, addr)
			bed.meshkv("keyspace", "rm", "config", addr).expect(t, codeOK, "'meshkv keyspace restore config' can undo this until")
		}
		bed.meshkv("keyspace", "ls", "--removed", addr).expect(t, codeOK, "config", "host-1")
		bed.must("put", "config/new", "v", addr)
		bed.meshkv("keyspace", "restore", "config", addr).expect(t, codeConflict, "--wins missing")
		bed.must("keyspace", "restore", "config", "--wins", "missing", addr)
		bed.meshkv("get", "config/k", addr).expect(t, codeOK, "second")
		bed.must("keyspace", "restore", "config", "--generation", "0", "--as", "old", addr)
		bed.meshkv("get", "old/k", addr).expect(t, codeOK, "first")
		bed.meshkv("keyspace", "rm", "config", "--erase", addr).expect(t, codeOK, "erased at 1 of 1 node")
		bed.meshkv("keyspace", "restore", "config", addr).expect(t, codeNotFound, "it was erased")
	})
}
