package etcd_test

import (
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/internal/base/unread"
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
