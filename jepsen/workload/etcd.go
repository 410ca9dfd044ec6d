//go:build linux

package workload

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// etcdRegisters returns the cas workload, run through the etcd API.
func etcdRegisters() Workload {
	return Workload{
		Name:   "etcd",
		About:  "reads, writes, swaps and deletes of a key through the etcd API are linearizable",
		Strong: true,
		Etcd:   true,
		Run: func(ctx context.Context, s *Site) error {
			runRegisterClients(ctx, s, (*registerClient).invokeEtcd)
			return nil
		},
		Check: check.Registers,
	}
}

// invokeEtcd performs and records one register operation through the etcd API.
func (c *registerClient) invokeEtcd(ctx context.Context, s *Site, id int, at Node, name string, in check.RegisterArgs) (out check.RegisterResult, version client.Version, outcome history.Outcome) {
	outcome = s.record(ctx, history.Op{Client: id, Node: at.String(), Name: name, Key: c.key}, in, func() (any, history.Outcome, error) {
		ctx, conn, err := inLab(at).Etcd(ctx)
		if err != nil {
			return nil, history.Failed, err
		}
		out, version, err = c.callEtcd(ctx, pb.NewKVClient(conn), name, in)
		switch code := status.Code(err); {
		case err == nil:
			return out, history.OK, nil
		case code == codes.Unavailable && strings.Contains(err.Error(), "while dialing"):
			return nil, history.Failed, fmt.Errorf("%w: %w", client.ErrUnavailable, err)
		case name == check.Get, code == codes.InvalidArgument, code == codes.FailedPrecondition:
			return nil, history.Failed, err
		}
		return nil, history.Unknown, err
	})
	return out, version, outcome
}

func (c *registerClient) callEtcd(ctx context.Context, kv pb.KVClient, name string, in check.RegisterArgs) (out check.RegisterResult, v client.Version, err error) {
	key, value := []byte(c.key), []byte(in.Value)
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
	same := &pb.Compare{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(c.version.Seq)}}
	swap := func(cond *pb.Compare, then *pb.RequestOp) {
		var r *pb.TxnResponse
		if r, err = kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{cond}, Success: []*pb.RequestOp{then}}); err == nil {
			v.Seq, out.Conflict = uint64(r.Header.Revision), !r.Succeeded
		}
	}
	switch name {
	case check.Get:
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		r, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
		if err != nil || len(r.Kvs) == 0 {
			return out, v, err
		}
		v.Seq, out.Value = uint64(r.Kvs[0].ModRevision), string(r.Kvs[0].Value)
	case check.Put:
		r, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: value})
		if err != nil {
			return out, v, err
		}
		v.Seq = uint64(r.Header.Revision)
	case check.Create:
		swap(&pb.Compare{Key: key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}, put)
	case check.Swap:
		swap(same, put)
	case check.SwapTxn:
		swap(&pb.Compare{Key: key, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte(in.Expect)}}, put)
	case check.DeleteIfSame:
		if swap(same, remove); err == nil && !out.Conflict {
			out.Removed = true
		}
	default:
		r, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
		if err != nil || r.Deleted == 0 {
			return out, v, err
		}
		v.Seq, out.Removed = uint64(r.Header.Revision), true
	}
	if out.Conflict {
		return out, v, err
	}
	out.Revision = v.Seq
	return out, v, err
}
