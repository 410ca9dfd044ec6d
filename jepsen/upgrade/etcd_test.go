//go:build linux && integration

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// An upgraded agent follows a released server, and serves etcd clients while that server is
// down. The requests that need a newer server fall back, or fail with the cause.
func TestEtcdDuringUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, lab.Options{Nodes: 2, Servers: 1, Binary: released[v020.commit].Path(t), Plain: true})
	server, agent := c.Nodes[0], c.Nodes[1]
	addrs, err := freeport.Addrs(1)
	must(t, err)
	agent.Binary, agent.Args = current.Path(t), []string{"--etcd", addrs[0], "--etcd-keyspace", strong}
	must(t, c.StartAll(c.ctx))
	must(t, c.CreateStrong(c.ctx, strong, 1, waitTimeout))
	conn, err := grpc.NewClient(addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	must(t, err)
	defer conn.Close()
	kv, prefix, end := pb.NewKVClient(conn), []byte("k/"), []byte("k0")
	await := func(what string, try func() error) {
		t.Helper()
		must(t, c.Await(c.ctx, []*lab.Node{agent}, waitTimeout, what, func(*lab.Node) (bool, error) {
			err := try()
			return err == nil, err
		}))
	}
	put := func(key string) error {
		_, err := kv.Put(c.ctx, &pb.PutRequest{Key: []byte(key)})
		return err
	}
	newest := func(serializable bool) error {
		get := &pb.RangeRequest{Key: prefix, RangeEnd: end, Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, Serializable: serializable}
		out, err := kv.Txn(c.ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}})
		if err != nil {
			return err
		}
		if r := out.Responses[0].GetResponseRange(); len(r.Kvs) != 1 || string(r.Kvs[0].Key) != "k/a" || r.Count != 2 || !r.More {
			return fmt.Errorf("a sorted read in a transaction returned %v", r)
		}
		return nil
	}
	needUpgrade := map[string]func() error{
		"store a long key": func() error { return put(strings.Repeat("x", 2000)) },
		"grant a lease of a week": func() error {
			_, err := pb.NewLeaseClient(conn).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 7 * 24 * 3600})
			return err
		},
	}

	await("accept a put", func() error { return put("k/b") })
	await("have an ordered replica", func() error { return orderedReplicaFile(agent) })
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	watch, err := pb.NewWatchClient(conn).Watch(ctx)
	must(t, err)
	must(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: prefix, RangeEnd: end}}}))
	_, err = watch.Recv() // the watch was created
	must(t, err)
	wantEvent := func(key string) {
		t.Helper()
		for { // a put that was retried may have several events
			out, err := watch.Recv()
			if err != nil || out.Canceled {
				t.Fatalf("watch: got %v, %v; want an event for %s", out, err, key)
			}
			if n := len(out.Events); n > 0 && string(out.Events[n-1].Kv.Key) == key {
				return
			}
		}
	}
	await("accept a put", func() error { return put("k/a") })
	wantEvent("k/a")
	must(t, newest(false))
	for name, request := range needUpgrade {
		if err := request(); err == nil || !strings.Contains(err.Error(), "until all nodes") {
			t.Errorf("%s with an old server: got %v", name, err)
		}
	}

	must(t, server.Stop())
	await("read without a server", func() error { return newest(true) })

	server.Binary = current.Path(t)
	must(t, c.Start(server))
	for name, request := range needUpgrade {
		await(name, request)
	}
	must(t, newest(false))
	await("accept a put", func() error { return put("k/c") })
	wantEvent("k/c")
}

// orderedReplicaFile returns an error until the node has synced and saved its ordered replica.
func orderedReplicaFile(n *lab.Node) error {
	_, err := os.Stat(filepath.Join(n.Data(), "ordered", strong))
	return err
}
