package backuptest

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Every kind of restore reports what has expired since the backup as skipped, not as put.
func TestRestoreCountsExpiredValues(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, n := t.Context(), cluster.Start(node.Config{Name: "n1"}).Node
		update := func(changes ...client.Change) {
			if _, err := client.NewKeyspace(n.API(), "ks").Update(ctx, changes, nil); err != nil {
				t.Fatal(err)
			}
		}
		const large = 5000 // spans chunks
		for i := range large {
			update(client.Change{Verb: client.VerbSetAdd, Key: "large", Path: []string{fmt.Sprint(i)}})
		}
		update(
			client.Change{Verb: client.VerbPut, Key: "kept"},
			client.Change{Verb: client.VerbPut, Key: "string", TTL: time.Minute},
			client.Change{Verb: client.VerbSetAdd, Key: "partly", Path: []string{"a"}, TTL: time.Minute},
			client.Change{Verb: client.VerbSetAdd, Key: "partly", Path: []string{"b"}},
			client.Change{Verb: client.VerbMapPut, Key: "map", Path: []string{"a"}},
			client.Change{Verb: client.VerbCounterAdd, Key: "counter", N: 5},
		)
		for _, key := range []string{"large", "map", "counter"} {
			update(client.Change{Verb: client.VerbExpire, Key: key, TTL: time.Minute})
		}
		var file bytes.Buffer
		if _, err := n.Backup(ctx, &file, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(61 * time.Second)

		for _, c := range []struct {
			opts node.RestoreOptions
			put  int
		}{
			{node.RestoreOptions{As: "copy", DryRun: true}, 2},
			{node.RestoreOptions{As: "copy"}, 2},
			{node.RestoreOptions{Wins: node.WinsBackup, DryRun: true}, 0},
			{node.RestoreOptions{Wins: node.WinsBackup}, 0},
			{node.RestoreOptions{Wins: node.WinsMissing}, 0},
		} {
			c.opts.Keyspaces = []string{"ks"}
			r, err := n.Restore(ctx, bytes.NewReader(file.Bytes()), &c.opts)
			if err != nil {
				t.Fatal(err)
			}
			if k := r.Keyspaces[0]; k.Put != c.put || k.Expired != large+4 {
				t.Errorf("%+v: got %d put and %d expired, want %d and %d", c.opts, k.Put, k.Expired, c.put, large+4)
			}
		}
		if info, err := client.NewKeyspace(n.API(), "copy").Info(ctx); err != nil || info.Keys != 2 {
			t.Errorf("the copy has %d keys (%v), want 2", info.Keys, err)
		}
	})
}
