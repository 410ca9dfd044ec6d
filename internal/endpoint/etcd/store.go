package etcd

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/node/api"
)

// hasLeader reports false if the node knows that it cannot reach a leader.
func (s *Server) hasLeader() bool { return s.keyspace.Contact().HasLeader }

// A store gives access to the keyspace with one client's permissions.
type store struct {
	*Server
	api *api.Server
}

// call executes one call on the keyspace, and records the term of its reply.
func (st *store) call(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := st.keyspace.Call(ctx, st.api, c)
	st.ids.observeTerm(reply.Term)
	return reply, err
}

// feed returns a feed of the changes to span, starting at the revision from.
func (st *store) feed(span client.TxnGet, from uint64) *strongkv.Feed {
	return st.keyspace.Feed(st.call, span, from)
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
