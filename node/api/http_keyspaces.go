package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A KeyspaceAdmin changes which keyspaces a node replicates. Except for RemoveKeyspace,
// its methods configure only that node. They are available only over HTTP, and have no
// client.Operation.
type KeyspaceAdmin interface {
	// JoinKeyspace makes the node replicate the keyspace.
	JoinKeyspace(ctx context.Context, name string) error
	// LeaveKeyspace drops the node's replica once another member has all of its writes,
	// or immediately if force is set.
	LeaveKeyspace(ctx context.Context, name string, force bool) error
	// RemoveKeyspace removes the keyspace at every node.
	RemoveKeyspace(ctx context.Context, name string) error
	// AllowDrops lets anti-entropy delete any number of the keyspace's values on this
	// node for the duration d. It disables the circuit breaker that normally holds back
	// mass deletions.
	AllowDrops(ctx context.Context, name string, d time.Duration) error
}

// admin runs change, an administrative action that has no client.Operation of its own.
// The caller needs the same permission as for op. The audit log records the action,
// or its denial, under the name what.
func (s *Server) admin(ctx context.Context, op client.Operation, keyspace, what string, change func(KeyspaceAdmin) error) error {
	if s.guard != nil {
		call := &client.Call{Op: op, Keyspace: keyspace}
		if err := s.guard.evaluate(func(p *permissions) error { return s.guard.decide(ctx, p, call) }); err != nil {
			s.opts.Audit.Deny(s.guard.event(what, keyspace))
			return err
		}
	}
	if s.opts.Keyspaces == nil {
		return fmt.Errorf("%w: this node does not support joining or leaving keyspaces", client.ErrBadRequest)
	}
	err := change(s.opts.Keyspaces)
	if s.guard != nil {
		s.guard.auditAction(what, keyspace, err)
	}
	return err
}

// postKeyspace does one of four things, depending on the body:
//   - {"mode":"strong","voters":3,"quota":bytes} creates a keyspace;
//   - {"join":true} makes this node replicate the keyspace;
//   - {"leave":true,"force":bool} drops this node's replica;
//   - {"allow_drops":"1m"} suspends the circuit breaker against mass deletions.
func (s *Server) postKeyspace(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var body keyspaceBody
	if err := s.readJSON(w, r, c, q, &body, `{"mode":"strong","voters":3}, {"join":true} or {"leave":true}`); err != nil {
		return err
	}
	if body.Mode != "" {
		if body.Join || body.Leave || body.Force || body.AllowDrops != "" {
			return fmt.Errorf("%w: in the request body, the field mode cannot be combined with join, leave, force or allow_drops", client.ErrBadRequest)
		}
		return s.createKeyspace(ctx, w, client.KeyspaceSpec{Name: c.keyspace, Mode: body.Mode, Voters: body.Voters, Quota: body.Quota, OwnLog: body.OwnLog})
	}
	op, what := client.OpRemoveKeyspace, "leave keyspace"
	switch {
	case body.Join:
		op, what = client.OpCreateKeyspace, "join keyspace"
	case body.AllowDrops != "":
		what = "allow drops"
	}
	var answer any = keyspaceJoinedJSON{Name: c.keyspace, Joined: body.Join, Left: body.Leave}
	err := s.admin(ctx, op, c.keyspace, what, func(a KeyspaceAdmin) error {
		switch {
		case body.AllowDrops != "":
			d, err := time.ParseDuration(body.AllowDrops)
			if err != nil || body.Join || body.Leave || body.Force {
				return fmt.Errorf("%w: the body must be {\"allow_drops\":\"1m\"}, without other fields", client.ErrBadRequest)
			}
			answer = dropsAllowedJSON{d.Seconds(), c.keyspace}
			return a.AllowDrops(ctx, c.keyspace, d)
		case body.Join && !body.Leave && !body.Force:
			return a.JoinKeyspace(ctx, c.keyspace)
		case body.Leave && !body.Join:
			return a.LeaveKeyspace(ctx, c.keyspace, body.Force)
		}
		return fmt.Errorf("%w: the body must be {\"mode\":\"strong\",\"voters\":3}, {\"join\":true} or {\"leave\":true}; an eventual keyspace is created on first use", client.ErrBadRequest)
	})
	if err != nil {
		return err
	}
	return writeJSON(w, answer)
}

func (s *Server) deleteKeyspace(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	if _, err := s.Call(ctx, &client.Call{Op: client.OpRemoveKeyspace, Keyspace: c.keyspace}); err != nil {
		return writeFailure(err)
	}
	return writeJSON(w, removedJSON{c.keyspace, true})
}

func (s *Server) createKeyspace(ctx context.Context, w http.ResponseWriter, spec client.KeyspaceSpec) error {
	if spec.Voters < 0 {
		return fmt.Errorf("%w: invalid number of voters: a keyspace has 1, 3 or 5 voters", client.ErrBadRequest)
	}
	if _, err := s.Call(ctx, &client.Call{Op: client.OpCreateKeyspace, Keyspace: spec.Name, Spec: &spec}); err != nil {
		return err
	}
	return writeJSON(w, keyspaceCreatedJSON{Name: spec.Name, Mode: spec.Mode})
}

// postRecover restarts a keyspace's Raft group from the replica of one server.
func (s *Server) postRecover(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var body survivorBody
	if err := s.readJSON(w, r, c, q, &body, `{"survivor":"SERVER"}`); err != nil {
		return err
	}
	if body.Survivor == "" {
		return fmt.Errorf("%w: set the field \"survivor\" to the name of the server to recover the keyspace from; writes that only other servers had are lost", client.ErrBadRequest)
	}
	return s.respond(ctx, w, q, &client.Call{Op: client.OpRecoverKeyspace, Keyspace: c.keyspace, Key: body.Survivor})
}
