package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/placement"
)

// fetchObservation asks the leader of e's Raft group for the state of its members.
func (h *Host) fetchObservation(ctx context.Context, e Entry) (placement.Observation, error) {
	return atLeader[placement.Observation](ctx, h, e, callObserve, e.Keyspace.Group())
}

// A leaderReply is the response to a call that only a group's leader can serve. It is
// either a value or a redirect.
type leaderReply[T any] struct {
	Leader string `json:"leader,omitempty"` // if set, the server to ask instead; Value is then unset
	Value  T      `json:"value"`
}

// atLeader sends a call to the leader of e's Raft group. It tries each live member at
// most once, and follows redirects. It also tries a leader that gossip reports as failed,
// because that one may still lead.
func atLeader[T any](ctx context.Context, h *Host, e Entry, kind calls.Kind, body any) (value T, err error) {
	err = fmt.Errorf("%w: keyspace %s has no members that are alive", ErrNoQuorum, e.Keyspace.Name)
	asked := make(map[string]bool)
	var nodes []string
	var leader string // according to the local replica or the latest redirect
	if r, ok := h.Replica(e.Keyspace.Name); ok {
		if l := r.Group().Leader(); l.ID != "" {
			leader = placement.NodeOf(l.ID)
			nodes = append(nodes, leader)
		}
	}
	for _, m := range e.Keyspace.Members {
		nodes = append(nodes, m.Server)
	}
	for len(nodes) > 0 {
		node := nodes[0]
		nodes = nodes[1:]
		alive, _ := h.cfg.Alive(node)
		if asked[node] || !alive && node != leader {
			continue
		}
		asked[node] = true
		timeout := memberTimeout
		if !alive {
			timeout = deadServerTimeout
		}
		attempt, cancel := context.WithTimeout(ctx, timeout)
		var a leaderReply[T]
		a, err = ask[leaderReply[T]](attempt, h, node, kind, body)
		cancel()
		switch {
		case err == nil && a.Leader == "":
			return a.Value, nil
		case err == nil:
			leader = a.Leader
			nodes = append([]string{leader}, nodes...)
			err = fmt.Errorf("%w: keyspace %s: the Raft leader has just changed; try again", ErrNoQuorum, e.Keyspace.Name)
		case ctx.Err() != nil:
			return value, err
		}
	}
	if !errors.Is(err, ErrNoQuorum) {
		err = fmt.Errorf("%w: keyspace %s: %w", ErrNoQuorum, e.Keyspace.Name, err)
	}
	return value, err
}

// groupOf returns the local Raft group with the given ID, or nil. For a keyspace that
// shares a group, name may also be the keyspace's ID within that group
// (placement.InLog).
func (h *Host) groupOf(name string) *group.Group {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.serving[name]; r != nil {
		return r.Group()
	}
	if run := h.running[name]; run != nil {
		return run.raft()
	}
	return nil
}

// confirmLeadership returns the named group if a read index confirms that this server
// leads it. Otherwise it returns the leader's name, or an error if no leader is known.
func (h *Host) confirmLeadership(ctx context.Context, name string) (g *group.Group, leader string, err error) {
	g = h.groupOf(name)
	if g == nil {
		return nil, "", fmt.Errorf("%w: server %s has no replica of Raft group %s", ErrNoQuorum, h.cfg.Name, name)
	}
	if _, err := g.ReadIndex(ctx); err != nil {
		var nl *group.NotLeaderError
		if errors.As(err, &nl) && nl.Leader.ID != "" && placement.NodeOf(nl.Leader.ID) != h.cfg.Name {
			return nil, placement.NodeOf(nl.Leader.ID), nil
		}
		return nil, "", fmt.Errorf("%w: %w", ErrNoQuorum, err)
	}
	return g, "", nil
}

// observe serves callObserve. It returns the state of the group's members if this
// server leads it, and otherwise redirects to the leader.
func (h *Host) observe(ctx context.Context, name string) (leaderReply[placement.Observation], error) {
	g, leader, err := h.confirmLeadership(ctx, name)
	if err != nil || leader != "" {
		return leaderReply[placement.Observation]{Leader: leader}, err
	}
	return leaderReply[placement.Observation]{Value: h.observationOf(g)}, nil
}

// A step asks a group's leader to execute one step of a membership change.
type step struct {
	Group   string            `json:"group"`
	Do      placement.Step    `json:"do"`
	Replica placement.Replica `json:"replica"`
	Index   uint64            `json:"index"` // log index of the configuration that the step applies to
}

// executeStep serves callStep. It executes s if this server leads the group, and
// otherwise redirects to the leader.
func (h *Host) executeStep(ctx context.Context, s step) (leaderReply[bool], error) {
	g, leader, err := h.confirmLeadership(ctx, s.Group)
	if err != nil || leader != "" {
		return leaderReply[bool]{Leader: leader}, err
	}
	member := group.Server{ID: s.Replica.ID, Addr: s.Replica.ID}
	switch s.Do {
	case placement.AddLearner:
		err = g.AddLearner(ctx, member, s.Index)
	case placement.Promote:
		err = g.Promote(ctx, member.ID, s.Index)
	case placement.Remove:
		err = g.Remove(ctx, member.ID, s.Index)
	case placement.TransferLeader:
		err = g.TransferTo(ctx, member.ID)
	default:
		err = fmt.Errorf("%w: unknown membership change step %s; the caller may run a newer version of meshkv", ErrInvalid, s.Do)
	}
	return leaderReply[bool]{Value: err == nil}, err
}
