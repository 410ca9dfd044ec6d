package etcd_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Replies that gRPC has queued count against the node's budget until they are sent.
func TestUnreadRepliesAreBounded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n, e := watchNode(t, cluster, strongNode())
		e.put(t, strings.Repeat("x", 1<<20), "k")
		conn := e.dial(t, grpc.WithStaticStreamWindowSize(64<<10)) // a window that grows would soon hold a whole reply
		n.SetMaxMemory(4 * 3 << 20)
		request := &pb.RangeRequest{Key: []byte("k")}
		for range 5 {
			if _, err := pb.NewKVClient(conn).Range(t.Context(), request); err != nil {
				t.Fatal("a client that reads its replies:", err)
			}
		}
		var streams []grpc.ClientStream
		for range 3 {
			stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, "/etcdserverpb.KV/Range")
			if err != nil || stream.SendMsg(request) != nil {
				t.Fatal("cannot send a request:", err)
			}
			streams = append(streams, stream)
		}
		time.Sleep(time.Second)
		if err := streams[0].RecvMsg(new(pb.RangeResponse)); err == nil {
			t.Error("the node has kept more unread replies than its budget allows")
		}
	})
}

// A transaction that returns one key of a large range is not too large.
func TestTxnReadsOneKeyOfALargeRange(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		for _, i := range []int{3, 1, 5, 2, 4} { // revisions 2 to 6
			conn.put(t, fmt.Sprint(9-i, strings.Repeat("x", 1<<20)), fmt.Sprint("log/", i))
		}
		for want, r := range map[string]*pb.RangeRequest{
			"log/5": {SortOrder: pb.RangeRequest_DESCEND},
			"log/3": {SortOrder: pb.RangeRequest_ASCEND, SortTarget: pb.RangeRequest_CREATE},
			"log/2": {SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD, MaxModRevision: 5},
			"log/1": {SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_VALUE},
			"log/4": {MinCreateRevision: 6},
		} {
			r.Key, r.RangeEnd, r.Limit = []byte("log/"), []byte("log0"), 1
			read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
			write := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("other")}}}
			for _, ops := range [][]*pb.RequestOp{{read}, {read, write}} {
				out, err := pb.NewKVClient(conn.ClientConn).Txn(t.Context(), &pb.TxnRequest{Success: ops})
				if err != nil {
					t.Fatalf("%v: %v", r, err)
				}
				got := out.Responses[0].GetResponseRange()
				if len(got.Kvs) != 1 || string(got.Kvs[0].Key) != want || got.Count != 5 || got.More != (want != "log/4") {
					t.Errorf("%v: got %d keys, count %d, more %t; want %s", r, len(got.Kvs), got.Count, got.More, want)
				}
			}
		}
	})
}

func TestLongKeyAtAnAgent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		key, w := strings.Repeat("k", client.MaxStrongKey), watch(t, agents[0])
		w.create(&pb.WatchCreateRequest{Key: []byte(key)})
		agents[0].put(t, "v", key)
		if summary(w.next()) != "+"+key || agents[0].state(t) != key+"=v @2" {
			t.Error("the watch or the read did not return the key")
		}
	})
}

func TestMaxTxnOps(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		kv := pb.NewKVClient(serve(t, cluster.Form(nodetest.Shape{Servers: 1})[0], etcd.Options{MaxTxnOps: 1000}).ClientConn)
		op := []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a")}}}}
		for count, want := range map[int]error{1000: nil, 1001: rpctypes.ErrTooManyOps} {
			if _, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: slices.Repeat(op, count)}); rpctypes.Error(err) != want {
				t.Errorf("%d operations: got %v, want %v", count, err, want)
			}
		}
	})
}

func TestHistoryRetention(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		cfg := strongNode()
		cfg.StrongHistory = 2 * time.Minute
		_, conn := watchNode(t, cluster, cfg)
		first := &pb.RangeRequest{Key: []byte("a"), Revision: conn.put(t, "1", "a")}
		conn.put(t, "2", "a")
		for _, want := range []error{nil, rpctypes.ErrCompacted} {
			nodetest.Settle(90 * time.Second)
			if _, err := pb.NewKVClient(conn.ClientConn).Range(t.Context(), first); rpctypes.Error(err) != want {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

func TestWatchFromNegativeRevision(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		if a := watch(t, conn).create(watchAll(-5)); !a.Canceled || a.CancelReason != rpctypes.ErrCompacted.Error() {
			t.Errorf("got %v", a)
		}
	})
}

// The decoder's recursion is bounded with either version of etcd's API module.
func TestDeeplyNestedTxnIsNotDecoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		for depth, want := range map[int]codes.Code{3: codes.OK, 4900: codes.InvalidArgument, 5100: codes.Internal} {
			var txn []byte
			for level := range depth {
				op := protowire.AppendBytes(protowire.AppendTag(nil, 4, protowire.BytesType), txn)
				txn = protowire.AppendBytes(protowire.AppendTag(nil, protowire.Number(2+level%2), protowire.BytesType), op)
			}
			request := new(emptypb.Empty)
			request.ProtoReflect().SetUnknown(txn)
			if err := conn.Invoke(t.Context(), "/etcdserverpb.KV/Txn", request, new(pb.TxnResponse)); status.Code(err) != want {
				t.Errorf("%d levels: got %v, want %v", depth, err, want)
			}
		}
	})
}
