//go:build integration

package etcd

import (
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/meshkv/meshkv/compat/internal/suite"
)

// TestSnapshotRestore saves a snapshot with etcdctl, restores it into a real etcd, and
// checks that the keys and the lease are there.
func TestSnapshotRestore(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		lease, err := cli.Grant(ctx, 3600)
		if err != nil {
			t.Fatal(err)
		}
		defer cli.Revoke(ctx, lease.ID)
		for _, key := range []string{"kept/b", "kept/a", "kept/a", "gone"} {
			if _, err := cli.Put(ctx, key, "value of "+key, clientv3.WithLease(lease.ID)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := cli.Delete(ctx, "gone"); err != nil {
			t.Fatal(err)
		}
		want, err := cli.Get(ctx, "kept/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		name := "restored-from-" + c.name
		dir, err := os.MkdirTemp(suite.Dir(), name) // not t.TempDir, because the server outlives the test
		if err != nil {
			t.Fatal(err)
		}
		file, data := filepath.Join(dir, "file"), filepath.Join(dir, "data")
		one := &cluster{name: c.name, endpoints: c.endpoints[:1]} // etcdctl takes a snapshot from a single endpoint
		if out, err := one.etcdctl(t, "", "snapshot", "save", file); err != nil {
			t.Fatal(err, out)
		}
		if out, err := command(t, "", "etcdutl", "snapshot", "restore", file, "--data-dir="+data); err != nil {
			t.Fatal(err, out)
		}

		again, err := startEtcdIn(name, data)
		if err != nil {
			t.Fatal(err)
		}
		restored := again.client(t)
		got, err := restored.Get(ctx, "kept/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if got.Header.Revision < want.Header.Revision || len(got.Kvs) != 2 || !proto.Equal(got.Kvs[0], want.Kvs[0]) || !proto.Equal(got.Kvs[1], want.Kvs[1]) {
			t.Errorf("got %v, want %v", got, want)
		}
		if r, err := restored.Get(ctx, "gone"); err != nil || len(r.Kvs) > 0 {
			t.Errorf("deleted key: got %v, %v, want none", r, err)
		}
		if r, err := restored.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()); err != nil || r.GrantedTTL != 3600 || len(r.Keys) != 2 {
			t.Errorf("the lease: %v %v", r, err)
		}
	})
}
