package strong

import (
	"context"
	"errors"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/keysession"
)

// This file serves the session IDs that keys with a TTL report; see package keysession. It
// uses only commands that servers of version 0.3.0 support.

// keyOfSession returns the key with a TTL that reports the session id. It returns nil if there
// is none, or if the key is already attached to that session. The search scans the keyspace,
// which is needed once for each key that a client renews.
//
// As in version 0.2, no client owns such a session, so c must come from a client that may write
// the whole keyspace.
func (s *Space) keyOfSession(ctx context.Context, c *client.StrongCall, id client.SessionID) (*machine.Entry, error) {
	if !keysession.Is(uint64(id)) || len(s.r.View().Attached(machine.LeaseID(id))) > 0 {
		return nil, nil
	}
	view, err := s.view(ctx, false)
	if err != nil {
		return nil, err
	}
	for e := range view.All() {
		if e.Deadline != 0 && e.Lease == 0 && keysession.ID(e.Key, uint64(e.Mod)) == uint64(id) {
			if c.Client != "" && !c.Any {
				return nil, clientError(machine.ErrLeaseOwner)
			}
			return e, nil
		}
	}
	return nil, nil
}

// unchanged returns a transaction that runs op if e is still the key's current version.
func unchanged(e *machine.Entry, op machine.Op) *machine.Txn {
	same := machine.Compare{Span: machine.Span{Key: e.Key}, Target: machine.TargetMod, Relation: machine.Equal, Number: uint64(e.Mod)}
	return &machine.Txn{Compares: []machine.Compare{same}, Then: []machine.Op{op}}
}

// createKeySession creates the session id if a key with a TTL reports it, and replaces the key's
// TTL with that session.
func (s *Space) createKeySession(ctx context.Context, c *client.StrongCall, id client.SessionID) error {
	e, err := s.keyOfSession(ctx, c, id)
	if e == nil {
		return err
	}
	lease := machine.LeaseID(id)
	ttl := min(max(e.Expires-e.Modified.WallMs(), machine.MinTTL), machine.MaxLongTTL)
	_, err = s.do(ctx, &machine.Grant{ID: lease, TTL: uint64(ttl)}, machine.Request{})
	if err != nil && !errors.Is(err, machine.ErrLeaseExists) { // a concurrent or interrupted call may have created it
		return err
	}
	d, err := s.do(ctx, unchanged(e, &machine.Put{Key: e.Key, KeepValue: true, Lease: lease}), machine.Request{})
	if err != nil || d.Txn.Succeeded {
		return err
	}
	view, err := s.r.ViewAt(ctx, d.Index)
	if err != nil || len(view.Attached(lease)) > 0 {
		return clientError(err)
	}
	// The key has just expired or changed. The caller must find the session lost.
	_, err = s.do(ctx, &machine.Revoke{ID: lease}, machine.Request{})
	return err
}

// createKeySessions calls createKeySession for each session to which t attaches a key.
func (s *Space) createKeySessions(ctx context.Context, c *client.StrongCall, t *client.Txn) (err error) {
	for _, ops := range [...][]client.TxnOp{t.Then, t.Else} {
		for _, op := range ops {
			if op.Put != nil {
				err = s.createKeySession(ctx, c, op.Put.Session)
			} else if op.Txn != nil {
				err = s.createKeySessions(ctx, c, op.Txn)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// revoke executes client.CallRevoke.
func (s *Space) revoke(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	e, err := s.keyOfSession(ctx, c, c.Session)
	if err != nil {
		return client.StrongReply{}, err
	}
	if e != nil {
		d, err := s.do(ctx, unchanged(e, &machine.Delete{Span: machine.Span{Key: e.Key}}), q)
		if err != nil || d.Txn.Succeeded {
			return client.StrongReply{Revision: uint64(d.Revision)}, err
		}
		q = machine.Request{} // the request ID is used up; a concurrent keep-alive may have created the session
	}
	return s.simpleCommand(ctx, owned(c, &machine.Revoke{ID: machine.LeaseID(c.Session)}), q)
}
