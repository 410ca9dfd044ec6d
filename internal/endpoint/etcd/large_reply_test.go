package etcd_test

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/base/unread/unreadtest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestLargeReplyWaitsToBeEncoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n, conn := watchNode(t, cluster, strongNode())
		conn.put(t, strings.Repeat("x", unread.MinEncodingSize), "a")
		for name, read := range map[string]func() (size int){
			"gRPC": func() int {
				out, err := pb.NewKVClient(conn.ClientConn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")})
				if err != nil || len(out.Kvs) != 1 {
					return 0
				}
				return len(out.Kvs[0].Value)
			},
			"JSON": func() int { return len(post(conn, "/v3/kv/range", `{"key": "YQ=="}`)) },
		} {
			endOther := n.API().UnreadReplies().BeginEncoding(unread.DefaultLimit)
			done := make(chan int, 1)
			go func() { done <- read() }()
			nodetest.Settle(time.Second)
			if len(done) > 0 {
				t.Errorf("%s: a large reply was encoded beside another", name)
			}
			endOther()
			if size := <-done; size < unread.MinEncodingSize {
				t.Errorf("%s: got %d bytes, want the value", name, size)
			}
		}
	})
}

func TestLargeReadKeepsItsTurnUntilEncoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const valueSize = 1 << 20
		cfg := strongNode()
		cfg.MaxMemory = 16 << 30
		n, conn := watchNode(t, cluster, cfg)
		keys := []string{"a1", "a2", "a3", "a4", "a5", "a6"} // more than a page
		for _, key := range keys {
			conn.put(t, strings.Repeat("x", valueSize), key)
		}
		budget := n.API().UnreadReplies()
		for name, read := range map[string]func() (size int){
			"gRPC": func() (size int) {
				out, _ := pb.NewKVClient(conn.ClientConn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}, grpc.MaxCallRecvMsgSize(1<<30))
				for _, kv := range out.GetKvs() {
					size += len(kv.Value)
				}
				return size
			},
			"JSON": func() int { return len(post(conn, "/v3/kv/range", `{"key": "YQ==", "range_end": "Yg=="}`)) },
		} {
			endOther := budget.BeginEncoding(unread.DefaultLimit)
			done := make(chan int, 1)
			go func() { done <- read() }()
			nodetest.Settle(time.Second)
			if got := unreadtest.TurnsInUse(budget); got != 1 {
				t.Errorf("%s: %d turns are in use before encoding, want 1", name, got)
			}
			endOther()
			if size := <-done; size < len(keys)*valueSize || unreadtest.TurnsInUse(budget) != 0 {
				t.Errorf("%s: got %d bytes, want all values and no turn in use", name, size)
			}
		}

		endOther := budget.BeginEncoding(unread.DefaultLimit)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn.ClientConn).Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
		nodetest.Settle(time.Second)
		if got := unreadtest.TurnsInUse(budget); err == nil || got != 1 {
			t.Errorf("canceled range: got error %v and %d turns in use before encoding, want a timeout and 1", err, got)
		}
		endOther()
		nodetest.Settle(time.Second)
		if got := unreadtest.TurnsInUse(budget); got != 0 {
			t.Errorf("canceled range: %d turns are in use after encoding, want none", got)
		}
	})
}

func TestLimitReads(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		cfg := strongNode()
		cfg.LimitReads = true
		n, conn := watchNode(t, cluster, cfg)
		conn.put(t, strings.Repeat("x", 600_000), "a1")
		conn.put(t, strings.Repeat("x", 600_000), "a2")
		n.SetMaxMemory(10 << 20)
		kv, all := pb.NewKVClient(conn.ClientConn), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}
		if _, err := kv.Range(t.Context(), all); status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "limit-reads") {
			t.Errorf("the whole range: got %v", err)
		}
		all.Limit = 1
		if out, err := kv.Range(t.Context(), all); err != nil || len(out.Kvs) != 1 || !out.More {
			t.Errorf("one page: got %v", err)
		}
	})
}
