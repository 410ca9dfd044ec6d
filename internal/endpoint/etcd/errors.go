package etcd

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

var (
	errCompare    = status.Error(codes.InvalidArgument, "etcdserver: a compare has an unknown result or target; check the transaction's compare list")
	errNotSecured = status.Error(codes.FailedPrecondition, "etcdserver: cannot enable authentication, because this cluster is not secured: create a secured one with 'meshkv init'")
	errLeaseID    = status.Error(codes.InvalidArgument, "etcdserver: a lease ID must not be negative")
)

// errorMap maps client errors to etcd's errors. etcd clients match on their texts.
var errorMap = [...]struct{ err, as error }{
	{strongkv.ErrQuorumTimeout, rpctypes.ErrGRPCTimeout}, // first, because it wraps another error
	{client.ErrUnknownOutcome, rpctypes.ErrGRPCTimeout},  // may wrap its cause
	{client.ErrCompacted, rpctypes.ErrGRPCCompacted},
	{client.ErrFutureRevision, rpctypes.ErrGRPCFutureRev},
	{client.ErrNoKeyspace, rpctypes.ErrGRPCNoLeader}, // the keyspace is being removed or created
	{client.ErrNotFound, rpctypes.ErrGRPCKeyNotFound},
	{client.ErrSessionLost, rpctypes.ErrGRPCLeaseNotFound},
	{client.ErrFull, rpctypes.ErrGRPCNoSpace},
	{client.ErrTooLarge, rpctypes.ErrGRPCRequestTooLarge},
	{client.ErrDenied, rpctypes.ErrGRPCPermissionDenied},
	{client.ErrOverloaded, rpctypes.ErrGRPCRequestTooManyRequests},
	{client.ErrNoQuorum, rpctypes.ErrGRPCNoLeader},
}

// grpcError converts err to the gRPC error that etcd would return.
func grpcError(err error) error {
	if err == nil {
		return nil
	}
	for _, f := range errorMap {
		if errors.Is(err, f.err) {
			return f.as
		}
	}
	switch {
	case errors.Is(err, context.Canceled):
		return status.Error(codes.Canceled, err.Error())
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, client.ErrTimeout):
		return status.Error(codes.DeadlineExceeded, err.Error())
	case errors.Is(err, unread.ErrLargeRead):
		return status.Error(codes.ResourceExhausted, err.Error())
	case errors.Is(err, client.ErrBadRequest):
		return status.Error(codes.InvalidArgument, err.Error())
	case errors.Is(err, client.ErrNeedsStrong):
		return status.Error(codes.FailedPrecondition, err.Error()+". To serve etcd clients, give --etcd-keyspace the same value on all agents: the name of a strong or unused keyspace. "+
			"To convert this keyspace instead, export it first, because removing it deletes its keys on all nodes; then remove it, create it as a strong keyspace, and import the file")
	}
	return status.Error(codes.Unavailable, err.Error())
}
