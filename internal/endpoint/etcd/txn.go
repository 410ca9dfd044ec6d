package etcd

import (
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
)

// Txn implements etcdserverpb.KVServer.
func (s *kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := checkTxn(r, s.opts.MaxTxnOps); err != nil {
		return nil, err
	}
	run := func(getOf getConverter) (client.StrongReply, error) {
		return s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallTxn, Txn: txnOf(r, getOf), Local: serializable(r)})
	}
	ordered := false
	reply, err := run(func(r *pb.RangeRequest) *client.TxnGet {
		get := orderedGetOf(r)
		ordered = ordered || get.Order != client.TxnOrder{}
		return get
	})
	if ordered && errors.Is(err, client.ErrNotUpgraded) { // not applied: some nodes are too old to sort, so read the whole ranges
		reply, err = run(txnGetOf)
	}
	if err != nil {
		return nil, grpcError(err)
	}
	at := txnRevision{reply.Revision, reply.Revision}
	if changed(r, &reply.Txn) {
		at.now--
	}
	out := txnResponse(r, &reply.Txn, &at)
	out.Header = s.header(reply.Revision)
	return out, nil
}

// serializable reports whether r consists only of serializable reads, which any replica
// may serve.
func serializable(r *pb.TxnRequest) bool {
	for _, ops := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range ops {
			if nested := op.GetRequestTxn(); nested != nil {
				if !serializable(nested) {
					return false
				}
			} else if !op.GetRequestRange().GetSerializable() {
				return false
			}
		}
	}
	return len(r.Success)+len(r.Failure) > 0
}

// A getConverter converts the range requests of a transaction.
type getConverter func(*pb.RangeRequest) *client.TxnGet

func txnOf(r *pb.TxnRequest, getOf getConverter) *client.Txn {
	out := &client.Txn{Then: opsOf(r.Success, getOf), Else: opsOf(r.Failure, getOf)}
	nests := func(op *pb.RequestOp) bool { return op.GetRequestTxn() != nil }
	out.ComparesFirst = slices.ContainsFunc(r.Success, nests) || slices.ContainsFunc(r.Failure, nests)
	if len(r.Compare) > 0 {
		out.Compares = make([]client.Compare, len(r.Compare))
	}
	for i, c := range r.Compare {
		out.Compares[i] = compareOf(c)
	}
	return out
}

func opsOf(ops []*pb.RequestOp, getOf getConverter) []client.TxnOp {
	if len(ops) == 0 {
		return nil
	}
	out := make([]client.TxnOp, len(ops))
	for i, op := range ops {
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			out[i].Get = getOf(op.RequestRange)
		case *pb.RequestOp_RequestPut:
			out[i].Put = putOf(op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			out[i].Delete = deleteOf(op.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			out[i].Txn = txnOf(op.RequestTxn, getOf)
		}
	}
	return out
}

var relations = [...]client.CompareRelation{
	pb.Compare_EQUAL: client.Equal, pb.Compare_GREATER: client.Greater, pb.Compare_LESS: client.Less, pb.Compare_NOT_EQUAL: client.NotEqual,
}

func compareOf(c *pb.Compare) client.Compare {
	out := client.Compare{Key: string(c.Key), End: string(c.RangeEnd), Relation: relations[c.Result]}
	var number int64
	switch c.Target {
	case pb.Compare_VALUE:
		out.Target, out.Value = client.TargetValue, c.GetValue()
		return out
	case pb.Compare_VERSION:
		out.Target, number = client.TargetVersion, c.GetVersion()
	case pb.Compare_CREATE:
		out.Target, number = client.TargetCreate, c.GetCreateRevision()
	case pb.Compare_MOD:
		out.Target, number = client.TargetMod, c.GetModRevision()
	case pb.Compare_LEASE:
		out.Target, number = client.TargetLease, c.GetLease()
	}
	// out.Number is unsigned, so replace a comparison with a negative number by an
	// equivalent one: compare with MaxUint64, and swap < and >. For example, "value >
	// -1" becomes "value < MaxUint64". Both are always true, because no stored value is
	// negative or MaxUint64.
	if out.Number = uint64(number); number < 0 {
		out.Number = math.MaxUint64
		switch out.Relation {
		case client.Greater:
			out.Relation = client.Less
		case client.Less:
			out.Relation = client.Greater
		}
	}
	return out
}

// executedOps returns the branch of r that was executed.
func executedOps(r *pb.TxnRequest, t *client.TxnResult) []*pb.RequestOp {
	if t.Succeeded {
		return r.Success
	}
	return r.Failure
}

// changed reports whether the transaction modified any key.
func changed(r *pb.TxnRequest, t *client.TxnResult) bool {
	for i, op := range executedOps(r, t) {
		result := &t.Results[i]
		if op.GetRequestPut() != nil || result.Deleted > 0 || result.Txn != nil && changed(op.GetRequestTxn(), result.Txn) {
			return true
		}
	}
	return false
}

// A txnRevision tracks the revision for the response header of each operation in a
// transaction. The field now is the revision to report: at first the revision before
// the transaction, and from the first write on the revision after it, which the field
// last holds.
type txnRevision struct{ now, last uint64 }

// txnResponse converts t, the result of r, to etcd's form.
func txnResponse(r *pb.TxnRequest, t *client.TxnResult, at *txnRevision) *pb.TxnResponse {
	ops := executedOps(r, t)
	out := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: t.Succeeded, Responses: make([]*pb.ResponseOp, len(ops))}
	for i, op := range ops {
		result, response := &t.Results[i], &pb.ResponseOp{}
		out.Responses[i] = response
		if op.GetRequestPut() != nil || result.Deleted > 0 {
			at.now = at.last
		}
		header := &pb.ResponseHeader{Revision: int64(at.now)}
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			read := rangeResponse(op.RequestRange, result)
			read.Header = header
			response.Response = &pb.ResponseOp_ResponseRange{ResponseRange: read}
		case *pb.RequestOp_RequestPut:
			response.Response = &pb.ResponseOp_ResponsePut{ResponsePut: putResponse(result, header)}
		case *pb.RequestOp_RequestDeleteRange:
			response.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: deleteResponse(result, header)}
		case *pb.RequestOp_RequestTxn:
			response.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: txnResponse(op.RequestTxn, result.Txn, at)}
		}
	}
	return out
}
