package etcd_test

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A server that is killed and restarts without a quorum serves the state that it had, to
// etcd clients, native clients and backups. Its watches continue when the quorum returns.
func TestServerRestartsAlone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, _ := form(t, cluster, nodetest.Shape{Servers: 3})
		servers[0].put(t, "1", "a", "b")
		servers[0].put(t, "2", "a")
		nodetest.Settle(2 * time.Second)
		cluster.Net.Isolate("s1")
		m := servers[0].machine
		m.Crash()
		m.Start()
		restarted := serve(t, m, etcd.Options{})
		restarted.expectState(t, "a=2 b=1 @3")
		ks, err := m.Node.Strong(t.Context(), watchSpace)
		if err != nil {
			t.Fatal(err)
		}
		if e, err := ks.Get(t.Context(), "a", &client.GetOptions{Local: true}); err != nil || string(e.Value) != "2" {
			t.Errorf("a native local read: %+v, %v", e, err)
		}
		report, err := m.Node.Backup(t.Context(), io.Discard, &node.BackupOptions{Keyspaces: []string{watchSpace}, AllowStale: true})
		if err != nil || report.Keyspaces[0].Keys != 2 {
			t.Errorf("a stale backup: %+v, %v", report, err)
		}
		w := watch(t, restarted)
		w.create(watchAll(2))
		w.expect("+a +b +a")

		nodetest.Settle(20 * time.Second) // the watch outlasts its calls' timeouts
		servers[1].put(t, "3", "c")
		cluster.Net.Heal()
		w.expect("+c")
		restarted.awaitState(t, "a=2 b=1 c=3 @4")
	})
}

// Older versions do not save the commit index, so an upgraded server has only its last
// snapshot until it reaches a leader. It must not present that as the keyspace.
func TestServerRestartsAloneWithoutCommitIndex(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, _ := form(t, cluster, nodetest.Shape{Servers: 3})
		servers[0].put(t, "1", "k")
		cluster.Net.Isolate("s1")
		m := servers[0].machine
		m.Crash()
		files, _ := filepath.Glob(filepath.Join(m.Config.DataDir, "strong", "*", "*", "commit"))
		for _, file := range files {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		m.Start()
		nodetest.Settle(time.Second)
		restarted := serve(t, m, etcd.Options{})
		if out, err := pb.NewKVClient(restarted.ClientConn).Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Serializable: true}); status.Code(err) != codes.Unavailable {
			t.Errorf("after removing %v: got %v, %v; want an error", files, out, err)
		}
		if code, body := get(t, restarted.http, restarted.url+"/livez"); code != 200 {
			t.Errorf("/livez: %d %s", code, body)
		}
		cluster.Net.Heal()
		nodetest.Await(t, "the server knows a leader", func() bool { return m.Node.StrongContact(watchSpace).HasLeader })
		restarted.expectState(t, "k=1 @2")
	})
}
