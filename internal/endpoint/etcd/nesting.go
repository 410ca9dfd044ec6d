package etcd

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// maxNesting limits the depth of nested transactions in a gRPC request. It equals the limit
// of Go's protobuf decoder, which counts two messages for each level. The generated decoder
// of etcd's API 3.6 has no limit, so one request could grow a stack to hundreds of megabytes.
const maxNesting = protowire.DefaultRecursionLimit / 2

// The fields through which a TxnRequest contains another.
const (
	txnSuccessField = 2 // TxnRequest.success, a RequestOp
	txnFailureField = 3 // TxnRequest.failure, a RequestOp
	opTxnField      = 4 // RequestOp.request_txn
)

// Unmarshal implements encoding.CodecV2.
func (c budgetCodec) Unmarshal(data mem.BufferSlice, v any) error {
	const minLevelSize = 4 // two tags and two lengths
	if _, txn := v.(*pb.TxnRequest); txn && data.Len() > minLevelSize*maxNesting {
		request := data.MaterializeToBuffer(mem.DefaultBufferPool())
		defer request.Free()
		if nestsDeeper(request.ReadOnlyData(), false, maxNesting) {
			return errors.New("the transaction is malformed or nested too deeply")
		}
		data = mem.BufferSlice{request}
	}
	return c.CodecV2.Unmarshal(data, v)
}

// nestsDeeper reports whether an encoded TxnRequest, or RequestOp if isOp is set, contains
// more than limit levels of transactions. Malformed input also counts as too deep, because
// the generated decoder is more lenient than protowire, and might descend into it.
func nestsDeeper(message []byte, isOp bool, limit int) bool {
	for len(message) > 0 && limit >= 0 {
		field, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return true
		}
		if kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(message)
			value, _ := protowire.ConsumeBytes(message[tag:])
			switch {
			case isOp && field == opTxnField:
				if nestsDeeper(value, false, limit-1) {
					return true
				}
			case !isOp && (field == txnSuccessField || field == txnFailureField):
				if nestsDeeper(value, true, limit) {
					return true
				}
			}
		}
		message = message[size:]
	}
	return limit < 0
}
