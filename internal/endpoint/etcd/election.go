package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
)

// defaultLockLeaseTTL is the TTL, in seconds, of the lease that is created for a lock
// or campaign without one.
var defaultLockLeaseTTL int64 = 60

var (
	errNotLeader   = status.Error(codes.Unknown, "election: not leader")
	errNoLeader    = status.Error(codes.Unknown, "election: no leader")
	errNoLeaderKey = status.Error(codes.Unknown, `"leader" field must be provided`)
)

// An election implements etcd's lock and election services. Each candidate creates the
// key NAME/LEASE, and the oldest key wins. etcd's Go client (clientv3/concurrency) uses
// the same keys, so a lock also excludes the clients that do not use these services.
type election struct {
	*Server
	kv *kvService
}

// A candidate is etcd's LeaderKey: a candidate's key, and the revision at which it was
// created.
type candidate struct {
	Name, Key  []byte
	Rev, Lease int64
}

// register adds both services to the gateway, and thereby to the gRPC server.
func (e *election) register(g *gateway) {
	locks := describeService("v3lockpb.Lock", []method{
		e.method("Lock", "LockRequest", e.serveLock),
		e.method("Unlock", "UnlockRequest", e.serveUnlock),
	})
	elections := describeService("v3electionpb.Election", []method{
		e.method("Campaign", "CampaignRequest", e.serveCampaign),
		e.method("Proclaim", "ProclaimRequest", e.serveProclaim),
		e.method("Leader", "LeaderRequest", e.serveLeader),
		e.method("Resign", "ResignRequest", e.serveResign),
	})
	elections.Streams = []grpc.StreamDesc{{StreamName: "Observe", Handler: e.serveObserve, ServerStreams: true}}
	g.register(locks, func(method string) []string { return []string{"/v3/lock/" + strings.ToLower(method)} })
	g.register(elections, func(method string) []string { return []string{"/v3/election/" + strings.ToLower(method)} })
}

func (e *election) serveLock(ctx context.Context, in message) (out message, err error) {
	won, h, err := e.campaign(ctx, in.field("name").Bytes(), in.field("lease").Int(), nil)
	if err != nil {
		return out, err
	}
	return newMessage("LockResponse", h, won.Key), nil
}

func (e *election) serveUnlock(ctx context.Context, in message) (out message, err error) {
	deleted, err := e.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: in.field("key").Bytes()})
	if err != nil {
		return out, err
	}
	return newMessage("HeaderResponse", deleted.Header), nil
}

func (e *election) serveCampaign(ctx context.Context, in message) (out message, err error) {
	won, h, err := e.campaign(ctx, in.field("name").Bytes(), in.field("lease").Int(), in.field("value").Bytes())
	if err != nil {
		return out, err
	}
	return newMessage("CampaignResponse", h, newMessage("LeaderKey", won.Name, won.Key, won.Rev, won.Lease).Interface()), nil
}

// leaderKeyOf returns the field "leader" of a request.
func leaderKeyOf(in message) (candidate, error) {
	m := message{in.field("leader").Message()}
	if !m.IsValid() {
		return candidate{}, errNoLeaderKey
	}
	return candidate{m.field("name").Bytes(), m.field("key").Bytes(), m.field("rev").Int(), m.field("lease").Int()}, nil
}

func (e *election) serveProclaim(ctx context.Context, in message) (out message, err error) {
	c, err := leaderKeyOf(in)
	if err != nil {
		return out, err
	}
	h, err := e.asLeader(ctx, &c, c.put(in.field("value").Bytes()))
	if err != nil {
		return out, err
	}
	return newMessage("HeaderResponse", h), nil
}

func (e *election) serveResign(ctx context.Context, in message) (out message, err error) {
	c, err := leaderKeyOf(in)
	if err != nil {
		return out, err
	}
	h, err := e.asLeader(ctx, &c, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.Key}}})
	if err != nil && err != errNotLeader { // resigning succeeds if the caller is not the leader
		return out, err
	}
	return newMessage("HeaderResponse", h), nil
}

func (e *election) serveLeader(ctx context.Context, in message) (out message, err error) {
	kv, h, err := e.leader(ctx, in.field("name").Bytes(), 0)
	if err != nil {
		return out, err
	}
	if kv == nil {
		return out, errNoLeader
	}
	return newMessage("LeaderResponse", h, kv), nil
}

// put returns the operation that sets the candidate's value.
func (c *candidate) put(value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: c.Key, Value: value, Lease: c.Lease}}}
}

// campaign creates the caller's candidate key, and waits until all older candidates are
// gone.
func (e *election) campaign(ctx context.Context, name []byte, lease int64, value []byte) (c candidate, h *pb.ResponseHeader, err error) {
	if len(name) == 0 {
		return c, nil, status.Error(codes.InvalidArgument, "name is not provided")
	}
	if lease == 0 {
		granted, err := e.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallGrant, TTL: defaultLockLeaseTTL * 1000})
		if err != nil {
			return c, nil, grpcError(err)
		}
		lease = int64(granted.Session)
		waiting, won := context.WithCancel(ctx)
		defer won()
		go e.keepAlive(waiting, granted.Session)
	}
	c = candidate{Name: name, Key: fmt.Appendf(nil, "%s/%x", name, lease), Lease: lease}
	put := c.put(value)
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: c.Key}}}
	absent := &pb.Compare{Key: c.Key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}
	made, err := e.kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: []*pb.RequestOp{put}, Failure: []*pb.RequestOp{get}})
	if err != nil {
		return c, nil, err
	}
	if c.Rev = made.Header.Revision; !made.Succeeded {
		own := made.Responses[0].GetResponseRange().Kvs[0]
		if c.Rev = own.CreateRevision; !bytes.Equal(own.Value, value) {
			if _, err := e.asLeader(ctx, &c, put); err != nil {
				return c, nil, err
			}
		}
	}
	for {
		older, err := e.kv.Range(ctx, &pb.RangeRequest{
			Key: []byte(string(name) + "/"), RangeEnd: []byte(client.PrefixEnd(string(name) + "/")), Limit: 1,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_CREATE, MaxCreateRevision: c.Rev - 1,
		})
		if err == nil && len(older.Kvs) == 0 {
			return c, older.Header, e.checkCandidate(ctx, &c)
		}
		if err == nil {
			_, err = e.awaitChange(ctx, client.TxnGet{Key: string(older.Kvs[0].Key)}, older.Header.Revision+1)
		}
		if err != nil { // withdraw the candidate
			gone, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_, _ = e.kv.DeleteRange(gone, &pb.DeleteRangeRequest{Key: c.Key}) // on failure, the key expires with its lease
			return c, nil, err
		}
	}
}

// keepAlive renews a lease session until ctx is done.
func (e *election) keepAlive(ctx context.Context, id client.SessionID) {
	ticker := time.NewTicker(time.Duration(defaultLockLeaseTTL) * time.Second / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		_, _ = e.store(ctx).call(ctx, &client.StrongCall{Kind: client.CallKeepAlive, Session: id}) // if the session is lost, checkCandidate reports it later
	}
}

// checkCandidate returns an error if the candidate's key disappeared while it waited,
// because its lease expired.
func (e *election) checkCandidate(ctx context.Context, c *candidate) error {
	own, err := e.kv.Range(ctx, &pb.RangeRequest{Key: c.Key})
	if err == nil && (len(own.Kvs) == 0 || own.Kvs[0].CreateRevision != c.Rev) {
		err = grpcError(client.ErrSessionLost)
	}
	return err
}

// awaitChange blocks until a key in span changes at or after the given revision. It
// returns the revision of that change, or 0 if the history has been compacted.
func (e *election) awaitChange(ctx context.Context, span client.TxnGet, since int64) (int64, error) {
	revision, err := e.store(ctx).feed(span, uint64(since)).Await(ctx, time.Time{})
	if errors.Is(err, client.ErrCompacted) {
		return 0, nil
	}
	return int64(revision), grpcError(err)
}

// asLeader executes the given operation only if c is still a candidate, that is, if its
// key still exists with the same creation revision. Otherwise it returns errNotLeader,
// along with a header.
func (e *election) asLeader(ctx context.Context, c *candidate, do *pb.RequestOp) (*pb.ResponseHeader, error) {
	same := &pb.Compare{Key: c.Key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: c.Rev}}
	out, err := e.kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{same}, Success: []*pb.RequestOp{do}})
	if err == nil && !out.Succeeded {
		err = errNotLeader
	}
	return out.GetHeader(), err
}

// leader returns the oldest candidate at the given revision, or nil if there is none. A
// revision of 0 selects the current one.
func (e *election) leader(ctx context.Context, name []byte, revision int64) (*mvccpb.KeyValue, *pb.ResponseHeader, error) {
	out, err := e.kv.Range(ctx, &pb.RangeRequest{
		Key: []byte(string(name) + "/"), RangeEnd: []byte(client.PrefixEnd(string(name) + "/")), Limit: 1,
		SortOrder: pb.RangeRequest_ASCEND, SortTarget: pb.RangeRequest_CREATE, Revision: revision, Serializable: revision != 0,
	})
	if err != nil || len(out.Kvs) == 0 {
		return nil, out.GetHeader(), err
	}
	return out.Kvs[0], out.Header, nil
}

// serveObserve sends one response for each new leader and each proclaimed value.
func (e *election) serveObserve(_ any, stream grpc.ServerStream) error {
	in := newMessage("LeaderRequest")
	if err := stream.RecvMsg(in.Interface()); err != nil {
		return err
	}
	ctx, cancel := e.untilStop(stream.Context())
	defer cancel()
	name := in.field("name").Bytes()
	span := client.TxnGet{Key: string(name) + "/", End: client.PrefixEnd(string(name) + "/")}
	for revision, delivered := int64(0), int64(0); ; {
		kv, h, err := e.leader(ctx, name, revision)
		if err == rpctypes.ErrGRPCCompacted && revision != 0 {
			revision = 0
			continue
		}
		if err != nil {
			return e.unlessStopped(err)
		}
		if revision != 0 {
			h.Revision = revision
		}
		if kv != nil && kv.ModRevision != delivered {
			delivered = kv.ModRevision
			if err := stream.SendMsg(newMessage("LeaderResponse", h, kv).Interface()); err != nil {
				return err
			}
		}
		if revision, err = e.awaitChange(ctx, span, h.Revision+1); err != nil {
			return e.unlessStopped(err)
		}
	}
}
