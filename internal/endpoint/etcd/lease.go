package etcd

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/meshkv/meshkv/client"
)

// Limits of a requested lease TTL, in seconds. As in etcd, a TTL below minTTL is raised
// and one above maxTTL is rejected.
const (
	minTTL = 2
	maxTTL = 9_000_000_000
)

// A leaseService implements etcd's leases as lease sessions.
type leaseService struct {
	*Server
}

// LeaseGrant implements etcdserverpb.LeaseServer.
func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if r.TTL > maxTTL {
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	}
	if r.ID < 0 {
		return nil, errLeaseID
	}
	ttl := max(r.TTL, minTTL)
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallGrant, TTL: ttl * 1000, Session: client.SessionID(r.ID)})
	if errors.Is(err, client.ErrConflict) {
		return nil, rpctypes.ErrGRPCLeaseExist
	}
	if err != nil {
		return nil, grpcError(err)
	}
	return &pb.LeaseGrantResponse{Header: s.latest(s.store(ctx).revision(ctx)), ID: int64(reply.Session), TTL: reply.TTL / 1000}, nil
}

// LeaseRevoke implements etcdserverpb.LeaseServer.
func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallRevoke, Session: client.SessionID(r.ID)})
	if err != nil {
		return nil, grpcError(err)
	}
	return &pb.LeaseRevokeResponse{Header: s.header(reply.Revision)}, nil
}

// LeaseKeepAlive implements etcdserverpb.LeaseServer.
func (s *leaseService) LeaseKeepAlive(stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]) error {
	ctx, cancel := s.untilStop(stream.Context())
	defer cancel()
	ids, end := make(chan int64), make(chan error, 1)
	go func() { // exits when the stream ends, which may be after this function returns
		for {
			r, err := stream.Recv()
			if err != nil {
				end <- err
				return
			}
			select {
			case ids <- r.ID:
			case <-ctx.Done():
				return
			}
		}
	}()
	for {
		select {
		case id := <-ids:
			if err := s.keepAlive(ctx, stream, id); err != nil {
				return err
			}
		case err := <-end:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-s.lifetime.Done():
			return errStopped
		}
	}
}

func (s *leaseService) keepAlive(ctx context.Context, stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse], id int64) error {
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallKeepAlive, Session: client.SessionID(id)})
	switch {
	case s.lifetime.Err() != nil:
		return errStopped
	case err != nil && !errors.Is(err, client.ErrSessionLost): // a lost lease is reported with TTL 0
		return grpcError(err)
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{Header: s.latest(reply.Revision), ID: id, TTL: reply.TTL / 1000})
}

// LeaseTimeToLive implements etcdserverpb.LeaseServer.
func (s *leaseService) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallSession, Session: client.SessionID(r.ID)})
	if errors.Is(err, client.ErrSessionLost) {
		return &pb.LeaseTimeToLiveResponse{Header: s.latest(s.store(ctx).revision(ctx)), ID: r.ID, TTL: -1}, nil
	}
	if err != nil {
		return nil, grpcError(err)
	}
	out := &pb.LeaseTimeToLiveResponse{Header: s.header(reply.Revision), ID: r.ID, TTL: reply.Left / 1000, GrantedTTL: reply.TTL / 1000}
	if r.Keys {
		for _, key := range reply.Keys {
			out.Keys = append(out.Keys, []byte(key))
		}
	}
	return out, nil
}

// LeaseLeases implements etcdserverpb.LeaseServer.
func (s *leaseService) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	reply, err := s.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallSessions})
	if err != nil {
		return nil, grpcError(err)
	}
	out := &pb.LeaseLeasesResponse{Header: s.header(reply.Revision)}
	for _, id := range reply.Sessions {
		out.Leases = append(out.Leases, &pb.LeaseStatus{ID: int64(id)})
	}
	return out, nil
}
