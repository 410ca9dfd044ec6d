package commands

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// An agent with --etcd serves etcd clients, and stops gracefully while a stream is
// open.
func TestEtcdEndpoint(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(2379)
		a.flags = []string{"--server", "--bootstrap-servers", "host-1", "--etcd", at}
		a.start()
		conn, err := grpc.NewClient("passthrough:///"+at, grpc.WithContextDialer(bed.operator.DialAPI), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx, _ := a.connect()
		bed.must("put", "etcd/before", "x", "--addr", a.http) // creates the keyspace, as an etcd client's first request would
		if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("b")}, grpc.WaitForReady(true)); err != nil {
			t.Fatal(err)
		}
		if got := bed.must("get", "etcd/a", "--addr", a.http); got != "b\n" {
			t.Errorf("get of the key: %q", got)
		}
		members, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		if err != nil || len(members.Members) != 1 || members.Members[0].ClientURLs[0] != "http://"+at {
			t.Errorf("members: %v %v", err, members)
		}
		stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 7}); err != nil {
			t.Fatal(err)
		}
		if r, err := stream.Recv(); err != nil || r.TTL != 0 {
			t.Errorf("an unknown lease: %v %v", r, err)
		}
		a.stop()
		if _, err := stream.Recv(); err == nil || !strings.Contains(err.Error(), "server stopped") {
			t.Errorf("the stream ended with %v", err)
		}
	})
}

func TestEtcdEndpointBadSettings(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for _, c := range []struct{ args, want string }{
			{"--etcd " + bed.takenAddr(), "is taken"},
			{"--etcd 2379", "use HOST:PORT"},
			{"--etcd 0.0.0.0:0", "is not loopback"},
			{"--etcd 127.0.0.1:0 --etcd-keyspace A", "--etcd-keyspace"},
			{"--etcd 127.0.0.1:0 --http off", "--http"},
		} {
			args := append([]string{"agent", "--durability", "memory", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"}, strings.Fields(c.args)...)
			if r := bed.meshkv(args...); r.code == 0 || !strings.Contains(r.stderr, c.want) {
				t.Errorf("%s: code %d, %s", c.args, r.code, r.stderr)
			}
		}
	})
}
