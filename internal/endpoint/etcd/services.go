package etcd

import (
	"context"

	"google.golang.org/grpc"
)

// This package compiles with version 3.6 or 3.7 of etcd's API module, because a program that
// embeds meshkv must select the version of its own etcd client. The generated code of 3.6
// lacks RangeStream, and does not export the service descriptions that the JSON gateway
// needs, so this file describes the services itself.

// registerServices serves etcd's core services over both gRPC and JSON.
func (s *Server) registerServices(g *gateway) {
	kv := &kvService{s}
	g.registerAnnotated("KV", []method{
		unary("Range", kv.serveRange), unary("Put", kv.Put), unary("DeleteRange", kv.DeleteRange),
		unary("Txn", kv.Txn), unary("Compact", kv.Compact),
	}, serverStream("RangeStream", kv.RangeStream))

	g.registerAnnotated("Watch", nil, bidiStream("Watch", newWatchService(s).Watch))

	lease := &leaseService{s}
	g.registerAnnotated("Lease", []method{
		unary("LeaseGrant", lease.LeaseGrant), unary("LeaseRevoke", lease.LeaseRevoke),
		unary("LeaseTimeToLive", lease.LeaseTimeToLive), unary("LeaseLeases", lease.LeaseLeases),
	}, bidiStream("LeaseKeepAlive", lease.LeaseKeepAlive))

	cluster := &clusterService{s}
	g.registerAnnotated("Cluster", append([]method{
		unary("MemberList", cluster.MemberList),
	}, unimplemented("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote")...))

	auth := &authService{s}
	g.registerAnnotated("Auth", append([]method{
		unary("AuthStatus", auth.AuthStatus), unary("AuthEnable", auth.AuthEnable), unary("Authenticate", auth.Authenticate),
		unary("UserList", auth.UserList), unary("UserGet", auth.UserGet),
		unary("RoleList", auth.RoleList), unary("RoleGet", auth.RoleGet),
	}, unimplemented("AuthDisable", "UserAdd", "UserDelete", "UserChangePassword", "UserGrantRole", "UserRevokeRole",
		"RoleAdd", "RoleDelete", "RoleGrantPermission", "RoleRevokePermission")...))

	maintenance := &maintenanceService{s}
	g.registerAnnotated("Maintenance", append([]method{
		unary("Status", maintenance.Status), unary("Alarm", maintenance.Alarm), unary("Defragment", maintenance.Defragment),
		unary("Hash", maintenance.Hash), unary("HashKV", maintenance.HashKV),
	}, unimplemented("MoveLeader", "Downgrade")...), serverStream("Snapshot", maintenance.Snapshot))
}

// A method is a unary gRPC method.
type method struct {
	name       string
	newRequest func() any
	call       grpc.UnaryHandler
}

func unary[Request, Response any](name string, call func(context.Context, *Request) (*Response, error)) method {
	return method{
		name:       name,
		newRequest: func() any { return new(Request) },
		call:       func(ctx context.Context, in any) (any, error) { return call(ctx, in.(*Request)) },
	}
}

// describeService returns the gRPC description of a service.
func describeService(service string, methods []method, streams ...grpc.StreamDesc) *grpc.ServiceDesc {
	d := &grpc.ServiceDesc{ServiceName: service, Streams: streams}
	for _, m := range methods {
		info := &grpc.UnaryServerInfo{FullMethod: "/" + service + "/" + m.name}
		handler := func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			in := m.newRequest()
			if err := decode(in); err != nil {
				return nil, err
			}
			return intercept(ctx, in, info, m.call)
		}
		d.Methods = append(d.Methods, grpc.MethodDesc{MethodName: m.name, Handler: handler})
	}
	return d
}

// serverStream describes a method with one request and a stream of responses.
func serverStream[Request, Response any](name string, call func(*Request, grpc.ServerStreamingServer[Response]) error) grpc.StreamDesc {
	return grpc.StreamDesc{StreamName: name, ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
		in := new(Request)
		if err := stream.RecvMsg(in); err != nil {
			return err
		}
		return call(in, &grpc.GenericServerStream[Request, Response]{ServerStream: stream})
	}}
}

// bidiStream describes a method with a stream in each direction.
func bidiStream[Request, Response any](name string, call func(grpc.BidiStreamingServer[Request, Response]) error) grpc.StreamDesc {
	return grpc.StreamDesc{StreamName: name, ServerStreams: true, ClientStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
		return call(&grpc.GenericServerStream[Request, Response]{ServerStream: stream})
	}}
}
