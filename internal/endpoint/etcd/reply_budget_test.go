package etcd

import (
	"net"
	"runtime"
	"testing"
	"time"
	"weak"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/node/api"
)

// The budget refers to a connection for as long as one of its replies counts.
func TestDroppedReplyLeavesTheBudget(t *testing.T) {
	server, conn := api.New(nil, api.Options{}), new(net.TCPConn)
	held := weak.Make(conn)
	codec := budgetCodec{encoding.GetCodecV2(protocodec.Name)}
	if _, err := codec.Marshal(outgoing{&pb.SnapshotResponse{Blob: make([]byte, unread.MinSize)}, &connInfo{api: server, conn: conn}}); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); held.Value() != nil; runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatal("a reply that gRPC has dropped still counts")
		}
	}
	runtime.KeepAlive(server)
}
