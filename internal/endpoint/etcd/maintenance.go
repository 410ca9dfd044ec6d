package etcd

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

// The etcd versions that the server reports. Clients use them to decide which features
// are available.
const (
	serverVersion  = "3.6.0"
	clusterVersion = "3.6.0"
)

type maintenanceService struct {
	*Server
}

// Status implements etcdserverpb.MaintenanceServer.
func (s *maintenanceService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	info, err := s.describe(ctx)
	if err != nil {
		return nil, err
	}
	out := &pb.StatusResponse{
		Header: s.header(info.Revision), Version: serverVersion, StorageVersion: clusterVersion,
		DbSize: int64(max(info.Bytes, 1)), DbSizeInUse: int64(max(info.Bytes, 1)), DbSizeQuota: int64(info.Quota),
		RaftIndex: info.Commit, RaftAppliedIndex: info.Applied, RaftTerm: s.ids.term.Load(),
	}
	if info.Leader != "" {
		out.Leader = memberID(info.Leader)
	} else {
		out.Errors = append(out.Errors, rpctypes.ErrNoLeader.Error())
	}
	if isFull(&info) {
		out.Errors = append(out.Errors, s.noSpaceAlarm().String())
	}
	return out, nil
}

// describe returns the keyspace's Raft status. Without a leader, it returns the last known
// status with the revision of the local replica. Any client that has at least one
// permission may call it.
func (s *Server) describe(ctx context.Context) (info client.StrongInfo, err error) {
	if err := s.store(ctx).requireAnyPermission(ctx); err != nil {
		return info, grpcError(err)
	}
	if !s.hasLeader() {
		local, err := (&store{s, s.opts.API}).call(ctx, &client.StrongCall{Kind: client.CallStatus, Local: true})
		info = *s.lastInfo.Load()
		info.Leader, info.Revision = "", local.Revision
		return info, grpcError(err)
	}
	info, err = s.groupInfo(ctx)
	if errors.Is(err, client.ErrNotFound) {
		if err = s.keyspace.Create(ctx); err == nil {
			info, err = s.groupInfo(ctx)
		}
	}
	return info, grpcError(err)
}

func isFull(info *client.StrongInfo) bool { return info.Quota > 0 && info.Bytes >= info.Quota }

func (s *Server) noSpaceAlarm() *pb.AlarmMember {
	return &pb.AlarmMember{MemberID: s.ids.member, Alarm: pb.AlarmType_NOSPACE}
}

// Alarm implements etcdserverpb.MaintenanceServer. It reports NOSPACE while the
// keyspace is full; the alarm clears itself.
func (s *maintenanceService) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	info, err := s.describe(ctx)
	if err != nil {
		return nil, err
	}
	out := &pb.AlarmResponse{Header: s.header(info.Revision)}
	if r.Action == pb.AlarmRequest_GET && r.Alarm != pb.AlarmType_CORRUPT && isFull(&info) {
		out.Alarms = []*pb.AlarmMember{s.noSpaceAlarm()}
	}
	return out, nil
}

// Defragment implements etcdserverpb.MaintenanceServer. It does nothing.
func (s *maintenanceService) Defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	return &pb.DefragmentResponse{Header: s.latest(0)}, nil
}

// Hash implements etcdserverpb.MaintenanceServer.
func (s *maintenanceService) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	reply, err := s.HashKV(ctx, &pb.HashKVRequest{})
	if err != nil {
		return nil, err
	}
	return &pb.HashResponse{Header: reply.Header, Hash: reply.Hash}, nil
}

// HashKV implements etcdserverpb.MaintenanceServer. It returns a checksum of this
// node's keys at a revision, which must be equal on all nodes.
func (s *maintenanceService) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	st := s.store(ctx)
	status, err := st.call(ctx, &client.StrongCall{Kind: client.CallStatus})
	if err != nil {
		return nil, grpcError(err)
	}
	at := status.Revision
	if r.Revision > 0 {
		at = uint64(r.Revision)
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err = strongkv.Scan(ctx, st.call, allKeysAt(at), true, func(page []client.StrongEntry) error {
		for i := range page {
			e := &page[i]
			var b []byte
			for _, n := range [...]uint64{uint64(len(e.Key)), uint64(len(e.Value)), e.Create, e.Mod, e.Version, uint64(e.Session)} {
				b = binary.BigEndian.AppendUint64(b, n)
			}
			sum.Write(append(b, e.Key...))
			sum.Write(e.Value)
		}
		return nil
	})
	if err != nil {
		return nil, grpcError(err)
	}
	// As in etcd, neither field is 0, which JSON would omit.
	hash, compacted := cmp.Or(sum.Sum32(), 1), cmp.Or(int64(status.Compacted), -1)
	return &pb.HashKVResponse{Header: s.header(status.Revision), Hash: hash, CompactRevision: compacted, HashRevision: int64(at)}, nil
}
