package replicas

import (
	"context"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// census counts the other replicas of r's keyspace, given the peers with which r replicates. It
// counts a node if the member list, the directory or the links say so, because each of them
// learns of a new replica at a different time.
func (s *Set) census(r *Replica, linked []gossip.PeerID) (c knowledge.Census) {
	registered, complete := s.cfg.Directory.Registered(r.ID.Name)
	view := s.cfg.Directory.View()
	c.Complete = complete
	c.NodeLinked = s.cfg.Links.Len() > 0
	alive := make(map[string]bool)
	for _, name := range registered {
		_, alive[name] = s.cfg.Links.LinkedTo(name)
	}
	for _, m := range view.Others() {
		if _, listed := alive[m.Name]; m.Alive() && (listed || m.MayHold(r.ID.Name)) {
			alive[m.Name] = true
		}
	}
	delete(alive, s.cfg.Name)
	for name, isAlive := range alive {
		switch {
		case slices.ContainsFunc(linked, func(p gossip.PeerID) bool { return keyspace.PeerName(p) == name }):
			c.Linked++
		case isAlive:
			c.Unlinked = append(c.Unlinked, name)
		default:
			c.Failed = append(c.Failed, name)
		}
	}
	if !holdings.IsSystem(r.ID.Name) {
		c.New = len(c.Failed) > 0 && !r.Complete() && s.isNewKeyspace(r)
		return c
	}
	c.SeedPending = slices.ContainsFunc(s.cfg.Seeds.Statuses(), func(seed client.SeedStatus) bool { return !seed.Reached })
	c.Seeking = s.Seeking() && s.cfg.Seeds.Pending()
	for name, isAlive := range alive {
		if record := view.Member(name).Record; isAlive && (record == nil || record.Seeking) {
			c.Seeking = true
		}
	}
	return c
}

// isNewKeyspace implements [knowledge.Census.New]. The answer depends on the keyspace's entry in
// the keyspace registry.
//
// If the node learned of the keyspace while it had the cluster's history, the keyspace is new
// unless the entry is old, as it is after a partition.
//
// If the node created the keyspace before it reached its cluster, the keyspace is new if only
// this node wrote the entry, or if several nodes did so concurrently and all are still running.
func (s *Set) isNewKeyspace(r *Replica) bool {
	if s.IsProvisional(r.ID.Name) {
		return false
	}
	e, err := s.cfg.System.Registry.Get(context.Background(), r.ID.Name, &client.GetOptions{Siblings: true})
	switch {
	case err != nil:
		return false
	case !r.witnessed.IsZero():
		return r.witnessed.Sub(e.Modified) < knowledge.MaxIsolation
	case !r.Serves():
		return false
	case len(e.Siblings) == 0:
		return e.Origin == s.cfg.Name
	}
	ended := func(c client.Sibling) bool {
		return s.cfg.Env.Owners.Get(crdt.Inc(c.Version.Inc)).State != crdt.OwnerAlive
	}
	return !ended(client.Sibling{Version: e.Version}) && !slices.ContainsFunc(e.Siblings, ended)
}

// newcomerMarker is the ID of the join marker that a node has from its first start until its
// member directory is first verified.
var newcomerMarker = holdings.ID{Name: holdings.Members}

// Seeking reports whether this node has never had its cluster's history, and has yet to reach one
// of its seeds. It publishes that in the member directory, so that nodes that reach only this
// node do not take themselves for the whole cluster. It takes no lock.
//
// A node that has had the history knows the members, and so does not depend on its seeds, which
// may name machines that were retired long ago.
func (s *Set) Seeking() bool { return s.view.seeking.Load() }

// updateSeeking ends the search once all seeds have answered. The node's record is rewritten only
// if peers depend on it: a verified node passes on the history itself.
func (s *Set) updateSeeking(ctx context.Context) {
	if !s.Seeking() {
		return
	}
	switch {
	case s.Status(holdings.Members).Verified:
		s.view.seeking.Store(false)
	case s.MemberList() == knowledge.Synced && !s.cfg.Seeds.Pending() && !s.cfg.Lifecycle.Draining():
		s.view.seeking.Store(false)
		if err := s.cfg.Directory.Register(ctx); err != nil {
			s.view.seeking.Store(true)
			s.log.Debug("failed to publish that all seeds have answered; will retry", "err", err)
		}
	}
}
