package etcd

import (
	"context"
	"runtime"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/meshkv/meshkv/internal/base/unread"
)

// gRPC queues a message until the client's flow-control window opens, long after the handler
// has returned. Only the release of the message's buffer shows that it has been sent. The
// interceptors in this file therefore pass the connection to a codec, which wraps the buffer.

// An outgoing is a message and the connection that it goes to.
type outgoing struct {
	message any
	to      *connInfo
}

func (s *Server) addressUnary(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	out, err := next(ctx, in)
	return outgoing{out, s.connInfoOf(ctx)}, err
}

func (s *Server) addressStream(impl any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return next(impl, addressedStream{stream, s.connInfoOf(stream.Context())})
}

type addressedStream struct {
	grpc.ServerStream
	to *connInfo
}

func (s addressedStream) SendMsg(m any) error { return s.ServerStream.SendMsg(outgoing{m, s.to}) }

// A budgetCodec counts each outgoing against the node's budget for unread replies.
type budgetCodec struct{ encoding.CodecV2 }

func (c budgetCodec) Marshal(v any) (mem.BufferSlice, error) {
	out := v.(outgoing)
	data, err := c.encode(out)
	for i, buffer := range data {
		if hold := out.to.api.UnreadReplies().Hold(out.to.conn, buffer.Len()); hold != nil {
			bytes := buffer.ReadOnlyData()
			data[i] = mem.NewBuffer(&bytes, heldBuffer{buffer: buffer, hold: hold})
			// gRPC may drop the buffer of a canceled call without releasing it. A hold that
			// stayed would close the connection much later, when it has become the oldest.
			runtime.AddCleanup(&bytes, (*unread.Hold).Release, hold)
		}
	}
	return data, err
}

func (c budgetCodec) encode(out outgoing) (mem.BufferSlice, error) {
	reply, ok := out.message.(*rangeReply)
	if !ok {
		return c.CodecV2.Marshal(out.message)
	}
	reply.keepTurn()
	defer reply.endScan()
	size := reply.size()
	if size < unread.MinEncodingSize {
		return c.CodecV2.Marshal(reply.response)
	}
	defer out.to.api.UnreadReplies().BeginEncoding(size)()
	// Before version 3.7 of etcd's API, gRPC's codec would encode the message twice, and copy the
	// result to a pooled buffer. A program that embeds a node may use either version.
	legacy, ok := any(reply.response).(interface{ Marshal() ([]byte, error) })
	if !ok {
		return c.CodecV2.Marshal(reply.response)
	}
	data, err := legacy.Marshal()
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

// A rangeReply is a response to Range that has yet to be encoded. Unlike other messages, it can be
// as large as the keyspace.
type rangeReply struct {
	response *pb.RangeResponse
	scan     unread.Scan
	ended    sync.Once

	stopEndOnCancel func() bool // nil if the scan has no turn
}

// keepTurn stops a cancellation of the call from ending the scan. The encoder calls it first, because
// a canceled response occupies memory for as long as it waits to be encoded.
func (r *rangeReply) keepTurn() {
	if r.stopEndOnCancel != nil {
		r.stopEndOnCancel()
	}
}

// endScan must be called once the response has been encoded. It is safe for concurrent use.
func (r *rangeReply) endScan() { r.ended.Do(r.scan.End) }

// size returns the approximate size of the response.
func (r *rangeReply) size() (size int64) {
	for _, kv := range r.response.Kvs {
		size += int64(64 + len(kv.Key) + len(kv.Value))
	}
	return size
}

// A heldBuffer is the pool to which gRPC returns a buffer that it no longer needs.
type heldBuffer struct {
	mem.NopBufferPool
	buffer mem.Buffer
	hold   *unread.Hold
}

func (b heldBuffer) Put(*[]byte) {
	b.hold.Release()
	b.buffer.Free()
}
