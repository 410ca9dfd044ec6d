package replicas

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// unverifiedWarningDelay is how long a synced node may lack the cluster's history before it warns.
const unverifiedWarningDelay = time.Minute

// A headcount is the part of a census whose cost grows with the cluster.
type headcount struct {
	view  *peers.View // the inputs
	links []gossip.PeerID

	linked                    int
	unlinked, failed, seeking []string
}

// count counts the other replicas of a keyspace, given the peers with which it replicates. It
// counts a node if the member list, the directory or the links say so, because each of them
// learns of a new replica at a different time.
func (s *Set) count(name string, view *peers.View, links []gossip.PeerID) headcount {
	h := headcount{view: view, links: links}
	alive := make(map[string]bool)
	for _, member := range view.Registered(name) {
		_, alive[member] = s.cfg.Links.LinkedTo(member)
	}
	for _, m := range view.Others() {
		if _, listed := alive[m.Name]; m.Alive() && (listed || m.MayHold(name)) {
			alive[m.Name] = true
		}
	}
	delete(alive, s.cfg.Name)
	for member, isAlive := range alive {
		switch {
		case slices.ContainsFunc(links, func(p gossip.PeerID) bool { return keyspace.PeerName(p) == member }):
			h.linked++
		case isAlive:
			h.unlinked = append(h.unlinked, member)
		default:
			h.failed = append(h.failed, member)
		}
		if record := view.Member(member).Record; isAlive && (record == nil || record.Seeking) {
			h.seeking = append(h.seeking, member)
		}
	}
	return h
}

// census describes the other replicas of r's keyspace. The caller holds s.view.mu.
func (s *Set) census(r *Replica, links []gossip.PeerID) knowledge.Census {
	_, complete := s.cfg.Directory.Registered(r.ID.Name) // read first, so that the view is at least as new
	h := &r.counted
	if view := s.cfg.Directory.View(); view != h.view || !slices.Equal(links, h.links) {
		*h = s.count(r.ID.Name, view, links)
	}
	c := knowledge.Census{Complete: complete, Linked: h.linked, Unlinked: h.unlinked, Failed: h.failed, NodeLinked: s.cfg.Links.Len() > 0}
	if !holdings.IsSystem(r.ID.Name) {
		c.New = len(c.Failed) > 0 && !r.Complete() && s.isNewKeyspace(r)
		return c
	}
	c.SeedPending = slices.ContainsFunc(s.cfg.Seeds.Statuses(), func(seed client.SeedStatus) bool { return !seed.Reached })
	c.Seeking = len(h.seeking) > 0 || len(s.pendingSeeds()) > 0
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

// Newcomer reports whether this node has never had its cluster's history, which includes the list
// of strong keyspaces. It takes no lock.
func (s *Set) Newcomer() bool { return s.view.newcomer.Load() }

// Seeking reports whether this node has never had its cluster's history, and has yet to reach one
// of its seeds. It publishes that in the member directory, so that nodes that reach only this
// node do not take themselves for the whole cluster. It takes no lock.
//
// A node that has had the history knows the members, and so does not depend on its seeds, which
// may name machines that were retired long ago.
func (s *Set) Seeking() bool { return s.view.seeking.Load() }

// pendingSeeds returns the seeds behind which this node may yet find its cluster.
func (s *Set) pendingSeeds() (addrs []string) {
	if !s.Seeking() || s.Status(holdings.Members).Verified || !s.cfg.Seeds.Pending() {
		return nil
	}
	for _, seed := range s.cfg.Seeds.Unanswered() {
		addrs = append(addrs, seed.Addr)
	}
	return addrs
}

// updateSeeking ends the search once the node is verified or all seeds have answered. A verified
// node passes on the history itself, so its record is rewritten only when it has lost the history.
// That saves a write for each node that joins a cluster.
func (s *Set) updateSeeking(ctx context.Context) {
	v := &s.view
	switch {
	case !v.seekingInRecord:
	case s.Status(holdings.Members).Verified:
		v.seeking.Store(false)
	case s.MemberList() != knowledge.Synced || s.cfg.Lifecycle.Draining():
	case !s.Seeking() || !s.cfg.Seeds.Pending():
		v.seeking.Store(false)
		if err := s.cfg.Directory.Register(ctx); err != nil {
			s.log.Debug("failed to publish that all seeds have answered; will retry", "err", err)
			return
		}
		v.seekingInRecord = false
	}
}

// warnUnverified logs what the node is waiting for, if it has lacked the cluster's history for long
// and either writes or a seed are outstanding. It adds no problem to the status, which reports the causes already.
func (s *Set) warnUnverified(now time.Time) {
	v := &s.view
	if s.MemberList() != knowledge.Synced || s.Status(holdings.Catalog).Verified {
		v.unverifiedSince, v.warned = time.Time{}, false
		return
	}
	if v.unverifiedSince.IsZero() {
		v.unverifiedSince = now
	}
	if v.warned || now.Sub(v.unverifiedSince) < unverifiedWarningDelay {
		return
	}
	v.mu.Lock()
	registry := s.Get(holdings.Catalog)
	seeking := s.census(registry, registry.Keyspace.JoinProgress().Peers).Seeking
	v.mu.Unlock()
	if !seeking && !slices.ContainsFunc(s.All(), func(r *Replica) bool { return r.claimed.Load() }) {
		return
	}
	v.warned = true
	h := s.count(holdings.Catalog, s.cfg.Directory.View(), nil)
	slices.Sort(h.failed)
	slices.Sort(h.seeking)
	s.log.Warn("part of the cluster is unaccounted for, so reads may miss its data, and a write can create a removed keyspace again; "+
		"start the missing nodes. "+problem.RemovalAdvice("NAME")+" and from --join",
		"failed_members", health.List(h.failed), "pending_seeds", health.List(s.pendingSeeds()), "members_with_pending_seeds", health.List(h.seeking))
}
