package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

const watchSpace = "etcd"

// An endpoint is a gRPC connection to an etcd server, and the means to open more.
type endpoint struct {
	*grpc.ClientConn
	machine *nodetest.Machine // runs the server and its clients
	server  *etcd.Server
	url     string // base URL of the JSON gateway
	http    *http.Client
}

// watchNode starts a node with an etcd server, and connects to it. On a server it
// also creates the keyspace.
func watchNode(t *testing.T, cluster *nodetest.Cluster, cfg node.Config) (*node.Node, *endpoint) {
	t.Helper()
	m := cluster.Start(cfg)
	if voters := len(cfg.BootstrapServers); cfg.Server {
		nodetest.AwaitVoters(t, "_system", voters, m)
		cluster.CreateStrong(watchSpace, voters)
	}
	return m.Node, serve(t, m, etcd.Options{})
}

// serve starts an etcd server with the options o on a running node, and connects to it.
func serve(t *testing.T, m *nodetest.Machine, o etcd.Options) *endpoint {
	t.Helper()
	n := m.Node
	ln, err := m.Host.ListenTCP(":2379")
	if err != nil { // the endpoint of the machine's previous node is still open
		ln, err = m.Host.ListenTCP(":0")
	}
	if err != nil {
		t.Fatal(err)
	}
	e := &endpoint{machine: m, url: "http://" + ln.Addr().String()}
	o.API, o.Cluster, o.Keyspace, o.ClusterID, o.Name = n.API(), n, watchSpace, n.ClusterID(), n.Name()
	e.server = etcd.New(o)
	served := make(chan error, 1)
	go func() { served <- e.server.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		e.server.Stop(ctx)
		if err := <-served; err != nil && !errors.Is(err, net.ErrClosed) { // a crash closes the listener
			t.Error(err)
		}
	})
	e.ClientConn, e.http = e.dial(t), m.HTTPClient()
	return e
}

// dial opens a gRPC connection, which is closed when the test ends.
func (e *endpoint) dial(t *testing.T, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	target := "passthrough:///" + strings.TrimPrefix(e.url, "http://")
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(e.machine.Host.DialTCP))
	conn, err := grpc.NewClient(target, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// A watcher is one stream of watches.
type watcher struct {
	t      *testing.T
	stream pb.Watch_WatchClient
}

func watch(t *testing.T, conn *endpoint) watcher {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	stream, err := pb.NewWatchClient(conn.ClientConn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return watcher{t, stream}
}

func (w watcher) send(r *pb.WatchRequest) {
	w.t.Helper()
	if err := w.stream.Send(r); err != nil {
		w.t.Fatal(err)
	}
}

func (w watcher) create(r *pb.WatchCreateRequest) *pb.WatchResponse {
	w.t.Helper()
	w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
	a := w.next()
	if !a.Created || a.Header.GetRevision() == 0 || a.Header.GetClusterId() == 0 {
		w.t.Fatalf("first answer is %v", a)
	}
	return a
}

func (w watcher) next() *pb.WatchResponse {
	w.t.Helper()
	a, err := w.stream.Recv()
	if err != nil {
		w.t.Fatal(err)
	}
	return a
}

// expect checks the summary of the next response.
func (w watcher) expect(want string) {
	w.t.Helper()
	if got := summary(w.next()); got != want {
		w.t.Errorf("got the events %q, want %q", got, want)
	}
}

// summary formats the events of a response as keys, with + for a put and - for a
// delete.
func summary(a *pb.WatchResponse) string {
	var out []string
	for _, ev := range a.Events {
		sign := "+"
		if ev.Type == mvccpb.DELETE {
			sign = "-"
		}
		text := sign + string(ev.Kv.Key)
		if ev.PrevKv != nil {
			text += "(" + string(ev.PrevKv.Value) + ")"
		}
		out = append(out, text)
	}
	return strings.Join(out, " ")
}

// change executes a transaction and returns its revision.
func change(t *testing.T, n *node.Node, ops ...client.TxnOp) int64 {
	t.Helper()
	reply, err := n.StrongCall(t.Context(), watchSpace, &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: ops}})
	if err != nil {
		t.Fatal(err)
	}
	return int64(reply.Revision)
}

func put(key, value string) client.TxnOp {
	return client.TxnOp{Put: &client.TxnPut{Key: key, Value: []byte(value)}}
}

func remove(key string) client.TxnOp { return client.TxnOp{Delete: &client.TxnDelete{Key: key}} }

// TestWatch watches ranges from a past, the current and a future revision on one
// stream, on nodes with and without a replica.
func TestWatch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, near := watchNode(t, cluster, strongNode())
		_, far := watchNode(t, cluster, node.Config{Name: "n2", Join: []string{server.MeshAddr()}})
		for i, conn := range []*endpoint{near, far} {
			t.Log("watching at", conn.machine.Name())
			first := change(t, server, put("a/1", "one"))
			change(t, server, put("b", "x"))
			change(t, server, put("a/1", "two"), put("a/2", "zwei"))
			now := change(t, server, remove("a/1"))
			w := watch(t, conn)

			past := w.create(&pb.WatchCreateRequest{Key: []byte("a/"), RangeEnd: []byte("a0"), StartRevision: first, PrevKv: true})
			if past.WatchId != 0 || past.Header.Revision != now {
				t.Fatalf("created %v at revision %d", past, now)
			}
			if got, want := summary(w.next()), "+a/1 +a/1(one) +a/2 -a/1(two)"; i == 0 && got != want {
				t.Fatalf("from the past: %q, want %q", got, want)
			}
			w.create(&pb.WatchCreateRequest{Key: []byte("c"), RangeEnd: []byte("d"), Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})
			ahead := w.create(&pb.WatchCreateRequest{Key: []byte("d"), StartRevision: now + 4, WatchId: 7})
			if ahead.WatchId != 7 {
				t.Fatalf("created %v", ahead)
			}
			change(t, server, put("c/1", "v"))
			change(t, server, put("d", "early"))
			change(t, server, remove("c/1"))
			if a := w.next(); summary(a) != "-c/1" || a.WatchId != 1 || a.Events[0].Kv.ModRevision != now+3 {
				t.Fatalf("got %v", a)
			}
			change(t, server, put("d", "in time"))
			if a := w.next(); summary(a) != "+d" || a.WatchId != 7 || string(a.Events[0].Kv.Value) != "in time" {
				t.Fatalf("got %v", a)
			}
			w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}})
			if a := w.next(); !a.Canceled || a.WatchId != 0 {
				t.Fatalf("got %v", a)
			}
			change(t, server, remove("a/2"), remove("d"))
			if a := w.next(); a.WatchId != 7 || summary(a) != "-d" {
				t.Fatalf("got %v", a)
			}
		}
	})
}

// The events of a transaction that exceeds one reply between nodes arrive together and
// exactly once.
func TestWatchLargeTransaction(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, conn := watchNode(t, cluster, strongNode())
		for i := range 4 {
			change(t, server, put(fmt.Sprint("a/", i), strings.Repeat("x", 1<<20)))
		}
		w := watch(t, conn)
		w.create(&pb.WatchCreateRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		change(t, server, client.TxnOp{Delete: &client.TxnDelete{Key: "a/", End: "a0"}})
		change(t, server, put("a/4", "x"))
		deletions, last := "-a/0 -a/1 -a/2 -a/3", "+a/4" // last may arrive in the same response
		if got := summary(w.next()); got == deletions {
			if got := summary(w.next()); got != last {
				t.Fatalf("got %q, want %q", got, last)
			}
		} else if got != deletions+" "+last {
			t.Fatalf("got %q, want %q first", got, deletions)
		}
	})
}

// A progress response reports the keyspace's revision even if the watched ranges have
// not changed.
func TestWatchProgress(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, near := watchNode(t, cluster, strongNode())
		_, far := watchNode(t, cluster, node.Config{Name: "n2", Join: []string{server.MeshAddr()}})
		for _, conn := range []*endpoint{near, far} {
			w := watch(t, conn)
			w.create(&pb.WatchCreateRequest{Key: []byte("a")})
			w.create(&pb.WatchCreateRequest{Key: []byte("b")})
			for i := range 20 {
				want := []string{"+a", "+b"}
				change(t, server, put("a", "x"))
				change(t, server, put("b", "x"))
				now := change(t, server, put("c", fmt.Sprint(i)))
				w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
				var got []string
				for {
					a := w.next()
					if a.WatchId == -1 {
						if a.Header.Revision < now {
							t.Fatalf("progress %v at revision %d", a, now)
						}
						break
					}
					got = append(got, summary(a))
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Fatalf("progress was reported after %q, want %q", got, want)
				}
			}
		}
	})
}

// TestWatchCompacted starts watches below and at the oldest retained revision.
func TestWatchCompacted(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, conn := watchNode(t, cluster, strongNode())
		w := watch(t, conn)
		w.create(&pb.WatchCreateRequest{Key: []byte("z")})
		nodetest.Settle(time.Millisecond) // until the watch is polling, so that the compaction does not end it
		change(t, server, put("a", "1"))
		at := change(t, server, put("a", "2"))
		if _, err := server.StrongCall(t.Context(), watchSpace, &client.StrongCall{Kind: client.CallCompact, Revision: uint64(at)}); err != nil {
			t.Fatal(err)
		}
		w.create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: at - 1})
		if a := w.next(); !a.Canceled || a.CompactRevision != at || a.Header.Revision != 0 || a.WatchId != 1 {
			t.Fatalf("got %v, compacted at %d", a, at)
		}
		w.create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: at})
		if a := w.next(); summary(a) != "+a" || a.WatchId != 2 {
			t.Fatalf("got %v", a)
		}
	})
}

// Without a quorum, a stream that requires a leader ends, and calls fail before their
// clients' deadlines.
func TestWithoutMajority(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		names := []string{"n1", "n2", "n3"}
		n2 := cluster.Start(node.Config{Name: "n2", Server: true, BootstrapServers: names})
		join := []string{n2.JoinAddr(true)}
		n3 := cluster.Start(node.Config{Name: "n3", Server: true, BootstrapServers: names, Join: join})
		_, conn := watchNode(t, cluster, node.Config{Name: "n1", Server: true, BootstrapServers: names, Join: join})
		ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
		stream, err := pb.NewWatchClient(conn.ClientConn).Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		w := watcher{t, stream}
		w.create(&pb.WatchCreateRequest{Key: []byte("a")})
		n2.Stop()
		n3.Stop()
		if a, err := stream.Recv(); rpctypes.ErrorDesc(err) != rpctypes.ErrorDesc(rpctypes.ErrGRPCNoLeader) {
			t.Fatalf("got %v, %v", a, err)
		}
		kv := pb.NewKVClient(conn.ClientConn)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		// This code makes etcd clients try another endpoint.
		if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")}); status.Code(err) != codes.Unavailable {
			t.Errorf("a read: %v", err)
		}
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")}); status.Code(err) != codes.Unavailable {
			t.Errorf("a write: %v", err)
		}
		if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true}); err != nil {
			t.Errorf("a serializable read: %v", err)
		}
	})
}
