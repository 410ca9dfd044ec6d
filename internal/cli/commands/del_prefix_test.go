package commands

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

func TestDeletePrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		for _, ks := range []string{"eventual", "strong"} {
			bed.must("keyspace", "create", ks, "--mode", ks, "--timeout", "60s", addr)
			for _, key := range []string{"net1/a", "net1/b", "net10/a", "other"} {
				bed.must("put", ks+"/"+key, "v", addr)
			}
			remaining := func(want string) {
				t.Helper()
				if got := bed.must("ls", ks, "-o", "raw", addr); got != want {
					t.Errorf("%s: remaining keys are %q, want %q", ks, got, want)
				}
			}
			bed.meshkv("del", "--prefix", ks+"/net1", "--dry-run", addr).expect(t, codeOK, "would delete 3 keys")
			bed.meshkv("del", "--prefix", ks+"/", addr).expect(t, codeUsage, "every key", "--yes")
			bed.command("del", "--prefix", ks+"/", addr).typing("no").run().expect(t, codeError, "nothing was changed")
			bed.meshkv("del", "--prefix", ks+"/net1", "--acks=all", addr).expect(t, codeUsage)
			bed.meshkv("del", ks+"/other", "--dry-run", addr).expect(t, codeUsage)
			bed.command("del", ks+"/net1", addr).withEnv(map[string]string{"MESHKV_PREFIX": "true"}).run().expect(t, codeOK, "no such key")
			remaining("net1/a\nnet1/b\nnet10/a\nother\n")
			bed.meshkv("del", "--prefix", ks+"/net1/", "-o", "json", addr).expect(t, codeOK, `{"deleted":true,"keys":2}`)
			remaining("net10/a\nother\n")
			bed.meshkv("del", "--prefix", ks, "--yes", addr).expect(t, codeOK, "deleted 2 keys")
			remaining("")
		}
		bed.meshkv("del", "--prefix", "missing/a", addr).expect(t, codeOK, "deleted 0 keys")
	})
}

// The first of three servers cannot tell a new cluster from one whose data it has lost.
func TestKeyspaceThatMayExistIsNotReportedAsMissing(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s1 := bed.cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1", "s2", "s3"}})
		addr := "--addr=" + s1.Node.APIAddr()
		bed.meshkv("del", "--prefix", "jobs/a", addr).expect(t, codeUnavailable, "may exist")
		bed.meshkv("keyspace", "info", "jobs", addr).expect(t, codeUnavailable, "may exist")
		bed.meshkv("history", "jobs/a", "--revision", "1", addr).expect(t, codeUnavailable, "may exist")
	})
}

// The default timeout must not stop a deletion that makes progress.
func TestDeletePrefixOutlastsDefaultTimeout(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		host := bed.startServer("host-1")
		addr := "--addr=" + host.http
		ks, err := bed.dial(host.http, "").Keyspace(t.Context(), "ks")
		for batch := 0; batch < 6 && err == nil; batch++ {
			changes := make([]client.Change, client.MaxUpdateChanges)
			for i := range changes {
				changes[i] = client.Change{Verb: client.VerbPut, Key: fmt.Sprintf("p/%d/%d", batch, i)}
			}
			_, err = ks.Update(t.Context(), changes, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		bed.cluster.Net.SetDelay(testnet.Route{From: bed.operator.machine.Name()}, 2*time.Second)
		bed.meshkv("del", "--prefix", "ks/p/", addr).expect(t, codeOK, "deleted 6,144 keys")
		bed.meshkv("del", "--prefix", "ks/p/", "--dry-run", "--timeout=5s", addr).expect(t, codeTimeout)
	})
}
