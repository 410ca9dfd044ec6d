package etcd

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"

	"github.com/meshkv/meshkv/client"
)

// defaultMaxTxnOps is the default of Options.MaxTxnOps, and that of etcd.
const defaultMaxTxnOps = 128

// maxReqBytes is etcd's default limit on the size of a request.
const maxReqBytes = 1536 << 10

func checkRange(r *pb.RangeRequest) error {
	if len(r.Key) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	if pb.RangeRequest_SortOrder_name[int32(r.SortOrder)] == "" || pb.RangeRequest_SortTarget_name[int32(r.SortTarget)] == "" {
		return rpctypes.ErrGRPCInvalidSortOption
	}
	return nil
}

func checkPut(r *pb.PutRequest) error {
	switch {
	case len(r.Key) == 0:
		return rpctypes.ErrGRPCEmptyKey
	case r.IgnoreValue && len(r.Value) > 0:
		return rpctypes.ErrGRPCValueProvided
	case r.IgnoreLease && r.Lease != 0:
		return rpctypes.ErrGRPCLeaseProvided
	case len(r.Key)+len(r.Value) > maxReqBytes:
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return nil
}

func checkDelete(r *pb.DeleteRangeRequest) error {
	if len(r.Key) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	return nil
}

// checkTxn validates a transaction that may have at most maxOps operations or compares,
// summed over its nesting levels.
func checkTxn(r *pb.TxnRequest, maxOps int) error {
	if err := checkNested(r, maxOps); err != nil {
		return err
	}
	if proto.Size(protoadapt.MessageV2Of(r)) > maxReqBytes { // before the comparison of all pairs of writes
		return rpctypes.ErrGRPCRequestTooLarge
	}
	for _, ops := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		if _, err := writesOf(ops); err != nil {
			return err
		}
	}
	return nil
}

// checkNested validates a transaction that may have at most limit operations.
func checkNested(r *pb.TxnRequest, limit int) error {
	longest := max(len(r.Compare), len(r.Success), len(r.Failure))
	if longest > limit {
		return rpctypes.ErrGRPCTooManyOps
	}
	for _, c := range r.Compare {
		if len(c.Key) == 0 {
			return rpctypes.ErrGRPCEmptyKey
		}
		if pb.Compare_CompareResult_name[int32(c.Result)] == "" || pb.Compare_CompareTarget_name[int32(c.Target)] == "" {
			return errCompare
		}
	}
	for _, ops := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range ops {
			if err := checkOp(op, limit-longest); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, limit int) error {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(op.RequestRange)
	case *pb.RequestOp_RequestPut:
		return checkPut(op.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return checkDelete(op.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkNested(op.RequestTxn, limit)
	}
	return rpctypes.ErrGRPCKeyNotFound // etcd returns this error for an empty operation
}

// A write is a key, or the range [key, end), that an operation may modify.
type write struct {
	key, end string
	put      bool
}

// clashes reports whether two writes conflict. etcd forbids conflicting writes in one
// transaction.
func (w write) clashes(o write) bool {
	switch {
	case w.put && o.put:
		return w.key == o.key
	case w.put:
		return o.end == "" && w.key == o.key || o.end != "" && w.key >= o.key && (o.end == "\x00" || w.key < o.end)
	case o.put:
		return o.clashes(w)
	}
	return false
}

// writesOf returns the writes of ops, including both branches of nested transactions.
// It fails if a key may be written twice.
func writesOf(ops []*pb.RequestOp) (all []write, err error) {
	for _, op := range ops {
		var writes []write
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			writes = []write{{key: string(op.RequestPut.Key), put: true}}
		case *pb.RequestOp_RequestDeleteRange:
			writes = []write{{key: string(op.RequestDeleteRange.Key), end: string(op.RequestDeleteRange.RangeEnd)}}
		case *pb.RequestOp_RequestTxn: // only one branch runs, so the two cannot conflict
			for _, branch := range [...][]*pb.RequestOp{op.RequestTxn.Success, op.RequestTxn.Failure} {
				of, err := writesOf(branch)
				if err != nil {
					return nil, err
				}
				writes = append(writes, of...)
			}
		}
		if len(all)+len(writes) > client.MaxTxnOps {
			return nil, rpctypes.ErrGRPCTooManyOps
		}
		for _, w := range writes {
			if slices.ContainsFunc(all, w.clashes) {
				return nil, rpctypes.ErrGRPCDuplicateKey
			}
		}
		all = append(all, writes...)
	}
	return all, nil
}
