package etcd

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

// alternatives maps prefixes of unsupported gRPC methods to advice for the user. The
// first match wins.
var alternatives = [...]struct{ method, use string }{
	{"/etcdserverpb.Auth/", "clients and their permissions are managed with 'meshkv token'"},
	{"/etcdserverpb.Cluster/", "members join with 'meshkv agent --join', and 'meshkv voters' lists the voters"},
	{"/etcdserverpb.Maintenance/MoveLeader", "the servers choose the leader themselves, and it cannot be moved"},
	{"/etcdserverpb.Maintenance/", "etcd upgrades and downgrades do not apply to meshkv"},
}

// explainUnimplemented adds advice to err if it says that the method is unimplemented.
func explainUnimplemented(method string, err error) error {
	if status.Code(err) != codes.Unimplemented {
		return err
	}
	for _, i := range alternatives {
		if strings.HasPrefix(method, i.method) {
			return status.Error(codes.Unimplemented, "meshkv does not serve this etcd method: "+i.use)
		}
	}
	return err
}

func explainUnary(ctx context.Context, r any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	out, err := next(ctx, r)
	if err != nil {
		return nil, explainUnimplemented(info.FullMethod, err)
	}
	return out, nil
}

func explainStream(s any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return explainUnimplemented(info.FullMethod, next(s, stream))
}

// unimplemented describes methods that fail with the code Unimplemented. Unlike unknown
// methods, they pass through the interceptors, and have a path in the JSON gateway.
func unimplemented(names ...string) (methods []method) {
	for _, name := range names {
		methods = append(methods, unary(name, func(context.Context, *emptypb.Empty) (*emptypb.Empty, error) {
			return nil, status.Errorf(codes.Unimplemented, "method %s not implemented", name)
		}))
	}
	return methods
}
