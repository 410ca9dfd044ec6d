package commands

import (
	"strings"
	"testing"
	"time"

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

// The commands of "Compaction does not erase a secret" in docs/etcd/api.md.
func TestEtcdCompactionAndSecrets(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(2379)
		a.flags = []string{"--server", "--bootstrap-servers", "host-1", "--etcd", at}
		a.start()
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		conn, err := grpc.NewClient("passthrough:///"+at, grpc.WithContextDialer(bed.operator.DialAPI), grpc.WithTransportCredentials(insecure.NewCredentials()))
		check(conn, err)
		defer conn.Close()
		ctx, kv, key := t.Context(), pb.NewKVClient(conn), []byte("password")

		var leaked string         // a time at which the key held the secret
		var past *pb.RangeRequest // reads the revision that has the secret
		leak := func() {
			bed.must("put", "etcd/password", "hunter2", "--addr", a.http)
			time.Sleep(2 * time.Second)
			leaked = time.Now().Format(time.RFC3339)
			time.Sleep(2 * time.Second)
			put, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: []byte("new")})
			check(put, err)
			time.Sleep(10 * time.Second)
			past = &pb.RangeRequest{Key: key, Revision: put.Header.Revision - 1}
			check(kv.Range(ctx, past))
		}
		leakAndCompact := func() {
			leak()
			check(kv.Compact(ctx, &pb.CompactionRequest{Revision: past.Revision + 1, Physical: true}))
			check(pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{}))
		}
		// wantReadable checks whether meshkv's history has the secret. etcd clients must not see it either way.
		wantReadable := func(when string, want bool) {
			t.Helper()
			if r, err := kv.Range(ctx, past); err == nil {
				t.Errorf("%s, the revision is not compacted: got %v", when, r)
			}
			for _, command := range []string{"get etcd/password --at " + leaked, "history etcd/ --since 1h"} {
				if r := bed.meshkv(append(strings.Fields(command), "--addr", a.http)...); strings.Contains(r.stdout, "hunter2") != want {
					t.Errorf("%s, %s: got %+v", when, command, r)
				}
			}
			bed.awaitOutput("new\n", "get", "etcd/password", "--addr", a.http)
		}

		leakAndCompact()
		wantReadable("by default", true)
		leak() // both commands compact the keyspace themselves
		bed.must("erase", "etcd/password", "--addr", a.http)
		wantReadable("after erase", false)

		leakAndCompact()
		wantReadable("after another leak", true)
		leak()
		bed.must("keyspace", "set", "etcd", "--history", "0", "--addr", a.http)
		bed.must("erase", "etcd", "--status", "--addr", a.http)
		wantReadable("after turning the history off", false)
		leakAndCompact()
		wantReadable("without a history", false)
	})
}
