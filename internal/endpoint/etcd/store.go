package etcd

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/api"
)

// A store gives access to the keyspace with one client's permissions.
type store struct {
	*Server
	api *api.Server
}

// quorumTimeout is how long a call waits for a quorum, as in etcd. Failing after this
// time lets a client with a longer deadline try another endpoint, which may be able to
// reach a quorum.
var quorumTimeout = 7 * time.Second

// errQuorumTimeout means that quorumTimeout has elapsed. The call's outcome is unknown.
var errQuorumTimeout = errors.New("no majority of the keyspace's voters has answered in time; the request may or may not have been applied")

// call executes one call on the strong keyspace, creating the keyspace if it does not exist. It
// returns errQuorumTimeout or an error of package client.
func (st *store) call(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := st.attempt(ctx, c)
	if errors.Is(err, client.ErrNoKeyspace) {
		if err = withTimeout(ctx, quorumTimeout, st.create); err == nil {
			reply, err = st.attempt(ctx, c)
		}
	}
	if c.Local && errors.Is(err, client.ErrFutureRevision) { // the local replica has not reached the revision yet, so repeat the read linearizably
		current := *c
		current.Local = false
		return st.call(ctx, &current)
	}
	return reply, err
}

// attempt makes one attempt of call.
func (st *store) attempt(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	err = withTimeout(ctx, quorumTimeout+time.Duration(c.Wait)*time.Millisecond, func(ctx context.Context) error {
		reply, err = st.api.StrongCall(ctx, st.opts.Keyspace, c)
		return err
	})
	st.ids.observeTerm(reply.Term)
	return reply, err
}

// withTimeout runs the given function with the timeout d, and returns errQuorumTimeout
// if the timeout expires.
func withTimeout(ctx context.Context, d time.Duration, do func(context.Context) error) error {
	limited, cancel := context.WithTimeoutCause(ctx, d, errQuorumTimeout)
	defer cancel()
	err := do(limited)
	if err != nil && context.Cause(limited) == errQuorumTimeout && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrTimeout)) {
		return errQuorumTimeout
	}
	return err
}

// do executes one operation as a transaction.
func (st *store) do(ctx context.Context, op client.TxnOp) (client.StrongReply, error) {
	return st.call(ctx, &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{op}}})
}

// revision returns the keyspace's current revision, or 0 on failure. It is used for the
// response header of calls whose reply has no revision.
func (st *store) revision(ctx context.Context) uint64 {
	reply, _ := st.call(ctx, &client.StrongCall{Kind: client.CallStatus})
	return reply.Revision
}

// create creates the keyspace. It does not check the client's permissions, because the
// operator already asked for this keyspace by configuring the etcd endpoint.
func (s *Server) create(ctx context.Context) error {
	return s.opts.Cluster.CreateKeyspace(ctx, client.KeyspaceSpec{Name: s.opts.Keyspace, Mode: string(client.ModeStrong)})
}

// headerState holds the fields of response headers: the cluster and member IDs, and the
// term and revision, which never decrease.
type headerState struct {
	member         uint64
	cluster        atomic.Uint64 // 0 until it is known; see Server.clusterID
	term, revision atomic.Uint64
	used           atomic.Bool // a header was sent since followTerm last refreshed the term
}

// memberID derives an etcd member ID from a node name.
func memberID(name string) uint64 { return xxhash.Sum64String(name) | 1 }

// observeTerm records term if it is higher than the current one.
func (i *headerState) observeTerm(term uint64) { raise(&i.term, term) }

// raise atomically sets v to the maximum of v and n, and returns that.
func raise(v *atomic.Uint64, n uint64) uint64 {
	for {
		have := v.Load()
		if have >= n {
			return have
		}
		if v.CompareAndSwap(have, n) {
			return n
		}
	}
}

// header returns the header of a response at the given revision.
func (s *Server) header(revision uint64) *pb.ResponseHeader {
	raise(&s.ids.revision, revision)
	if !s.ids.used.Load() {
		s.ids.used.Store(true)
	}
	return &pb.ResponseHeader{ClusterId: s.clusterID(), MemberId: s.ids.member, Revision: int64(revision), RaftTerm: s.ids.term.Load()}
}

// latest returns the header for a response that has no revision of its own. The header
// carries the highest revision that this server has reported so far, or the given
// revision if that is higher.
func (s *Server) latest(revision uint64) *pb.ResponseHeader {
	return s.header(raise(&s.ids.revision, max(revision, 1)))
}
