package etcd

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
)

type kvService struct {
	*Server
}

// Range implements etcdserverpb.KVServer.
func (s *kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	var scan unread.Scan
	defer scan.End()
	return s.readRange(ctx, &scan, r)
}

// serveRange is Range for a client. The read keeps its turn until the response has been encoded.
func (s *kvService) serveRange(ctx context.Context, r *pb.RangeRequest) (_ *rangeReply, err error) {
	out := new(rangeReply)
	if out.response, err = s.readRange(ctx, &out.scan, r); err != nil {
		out.endScan()
		return nil, err
	}
	if out.scan.HasTurn() {
		// gRPC does not promise to encode the response of a failed stream.
		out.stopEndOnCancel = context.AfterFunc(ctx, out.endScan)
	}
	return out, nil
}

func (s *kvService) readRange(ctx context.Context, scan *unread.Scan, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := checkRange(r); err != nil {
		return nil, err
	}
	read, revision, err := s.store(ctx).read(ctx, scan, txnGetOf(r), r.Serializable)
	if err != nil {
		return nil, grpcError(err)
	}
	out := rangeResponse(r, read)
	out.Header = s.header(revision)
	return out, nil
}

// streamChunk is the size of the keys and values after which RangeStream starts a new
// message.
const streamChunk = 1 << 20

// RangeStream implements etcdserverpb.KVServer. It sends the response of Range in
// parts. Only the last part has the header, Count and More.
func (s *kvService) RangeStream(r *pb.RangeRequest, stream grpc.ServerStreamingServer[pb.ResponseOp]) error {
	out, err := s.Range(stream.Context(), r)
	if err != nil {
		return err
	}
	all := out.Kvs
	for size, from, i := 0, 0, 0; i < len(all); i++ {
		if size += len(all[i].Key) + len(all[i].Value); size < streamChunk {
			continue
		}
		if err := stream.Send(rangeStreamResponse(&pb.RangeResponse{Kvs: all[from : i+1]})); err != nil {
			return err
		}
		size, from = 0, i+1
		out.Kvs = all[from:]
	}
	return stream.Send(rangeStreamResponse(out))
}

// rangeStreamResponse returns a message with the encoding of a RangeStreamResponse, a type
// that version 3.6 of etcd's API lacks. Both have the RangeResponse in field 1.
func rangeStreamResponse(part *pb.RangeResponse) *pb.ResponseOp {
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: part}}
}

// Put implements etcdserverpb.KVServer.
func (s *kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if err := checkPut(r); err != nil {
		return nil, err
	}
	reply, err := s.store(ctx).do(ctx, client.TxnOp{Put: putOf(r)})
	if err != nil {
		return nil, grpcError(err)
	}
	return putResponse(&reply.Txn.Results[0], s.header(reply.Revision)), nil
}

// DeleteRange implements etcdserverpb.KVServer.
func (s *kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if err := checkDelete(r); err != nil {
		return nil, err
	}
	reply, err := s.store(ctx).do(ctx, client.TxnOp{Delete: deleteOf(r)})
	if err != nil {
		return nil, grpcError(err)
	}
	return deleteResponse(&reply.Txn.Results[0], s.header(reply.Revision)), nil
}

// Compact implements etcdserverpb.KVServer.
func (s *kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	if r.Revision <= 0 { // etcd treats this as a no-op until something has been compacted
		reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallStatus})
		if err == nil && reply.Compacted > 1 {
			err = client.ErrCompacted
		}
		return &pb.CompactionResponse{Header: s.header(reply.Revision)}, grpcError(err)
	}
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallCompact, Revision: uint64(r.Revision)})
	if err != nil {
		return nil, grpcError(err)
	}
	return &pb.CompactionResponse{Header: s.header(reply.Revision)}, nil
}

func putOf(r *pb.PutRequest) *client.TxnPut {
	return &client.TxnPut{
		Key: string(r.Key), Value: r.Value, Session: client.SessionID(r.Lease), KeepValue: r.IgnoreValue, KeepSession: r.IgnoreLease, Prev: r.PrevKv,
	}
}

func putResponse(result *client.TxnOpResult, h *pb.ResponseHeader) *pb.PutResponse {
	out := &pb.PutResponse{Header: h}
	if len(result.Entries) > 0 {
		out.PrevKv = keyValue(&result.Entries[0])
	}
	return out
}

func deleteOf(r *pb.DeleteRangeRequest) *client.TxnDelete {
	return &client.TxnDelete{Key: string(r.Key), End: string(r.RangeEnd), Prev: r.PrevKv}
}

func deleteResponse(result *client.TxnOpResult, h *pb.ResponseHeader) *pb.DeleteRangeResponse {
	return &pb.DeleteRangeResponse{Header: h, Deleted: int64(result.Deleted), PrevKvs: keyValues(result.Entries)}
}

func keyValues(entries []client.StrongEntry) []*mvccpb.KeyValue {
	if len(entries) == 0 {
		return nil
	}
	out := make([]*mvccpb.KeyValue, len(entries))
	for i := range entries {
		out[i] = keyValue(&entries[i])
	}
	return out
}

// keyValue converts an entry to etcd's form.
func keyValue(e *client.StrongEntry) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{
		Key: []byte(e.Key), Value: e.Value, CreateRevision: int64(e.Create), ModRevision: int64(e.Mod), Version: int64(e.Version), Lease: int64(e.Session),
	}
}
