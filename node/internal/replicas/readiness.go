package replicas

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/participation"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// NotReady returns the reasons why the replicas may be too stale or incomplete to serve
// clients, or nothing if they are not. The argument returns the state of the service catalog, which is
// derived from a replica.
func (s *Set) NotReady(catalog func() knowledge.State) (reasons []string) {
	s.view.mu.Lock()
	defer s.view.mu.Unlock()
	now := time.Now()
	obstacle := s.reassess(now).Obstacle
	all := s.All()
	switch obstacle {
	case participation.Stopping:
		return []string{"stopping"}
	case participation.NoSeed:
		return s.describeSeeds()
	case participation.Isolated:
		return append([]string{s.describeIsolation(now)}, s.readyAloneHint()...)
	case participation.None:
		synced := s.view.node.load() == knowledge.Synced // otherwise the node is ready because of ReadyAlone
		if synced && catalog() == knowledge.NotSynced && !s.lacksSource(client.ServicesKeyspace) {
			reasons = append(reasons, "the service catalog is not yet synced")
		}
	case participation.Syncing:
		for _, r := range all {
			if r.State() == knowledge.NotSynced {
				reasons = append(reasons, "keyspace "+r.ID.Name+": "+describeProgress(r.Keyspace.Bootstrap()))
			}
		}
		if len(reasons) == 0 {
			reasons = append(reasons, "the member list is not synced with a peer yet")
		}
	}
	if s.pausedByDisk(all) {
		reasons = append(reasons, "the disk is full or does not respond, so replication is paused; free some disk space, or repair the disk")
	}
	for _, r := range all {
		// Report large deletes that a peer has made and this replica has not applied
		// yet. Only peers with a link count, so a network partition never makes the
		// node unready for this reason.
		if cells := r.Keyspace.UnappliedDeletes(); cells > 0 {
			reasons = append(reasons, fmt.Sprintf("keyspace %s: still holds %d values that a peer has deleted; waiting to confirm the bulk delete", r.ID.Name, cells))
		}
	}
	return reasons
}

// maxDiskLag is how far the disk must be behind before a pause of replication makes the node
// unready. A disk that is merely slow causes shorter pauses.
const maxDiskLag = 10 * time.Second

// pausedByDisk reports whether one of the replicas cannot follow its peers until the disk recovers.
func (s *Set) pausedByDisk(all []*Replica) bool {
	w := s.cfg.Env.Writer
	if w == nil || !w.Stalled() || s.cfg.Links.Len() == 0 {
		return false
	}
	if _, lag := w.Backlog(); lag < maxDiskLag {
		return false
	}
	return w.Saturated() || slices.ContainsFunc(all, func(r *Replica) bool { return s.IsProvisional(r.ID.Name) })
}

// lacksSource reports whether the replica of the named keyspace cannot get its initial data,
// because no other replica is reachable. That must not take the whole node out of service.
func (s *Set) lacksSource(name string) bool {
	r := s.Get(name)
	return r != nil && !r.Complete() && r.State() == knowledge.CutOff
}

// describeSeeds explains why a node that has reached none of its seeds is not ready.
func (s *Set) describeSeeds() []string {
	reasons := []string{"no seed reached yet: " + strings.Join(s.cfg.Seeds.Addrs(), ", ")}
	for _, w := range s.cfg.Seeds.Warnings() {
		reasons = append(reasons, w.String())
	}
	return append(reasons, s.readyAloneHint()...)
}

// readyAloneHint names the setting that would make the node ready, once the node has given up
// waiting for its first link.
func (s *Set) readyAloneHint() []string {
	if s.cfg.Links.EverLinked() || s.MemberList() != knowledge.CutOff {
		return nil
	}
	return []string{"a node that must be ready before the others start needs --ready-alone"}
}

// describeIsolation explains why a node that has no link is not ready. The caller holds s.view.mu.
func (s *Set) describeIsolation(now time.Time) string {
	var d time.Duration
	if since, isolated := s.view.machine.Isolated(now); isolated { // the last link may have just closed
		d = since
	}
	names, _ := s.cfg.Directory.Registered(holdings.Members)
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == s.cfg.Name })
	switch {
	case len(names) == 0:
		return "the link to the cluster was lost before this node had synced"
	case s.view.machine.State() == knowledge.NotSynced:
		return "no member reached yet: " + health.List(names)
	}
	return fmt.Sprintf("cut off: this node has had no link to any known node (%s) for %s, so its data may be stale; start one of them or repair the network. %s",
		health.List(names), d.Round(time.Second), problem.RemovalAdvice("NAME"))
}

// describeProgress formats the progress of a replica's initial sync for operators.
func describeProgress(b gossip.Bootstrap) string {
	switch {
	case !b.Running:
		return "not synced with a peer yet"
	case b.Peer == "":
		return fmt.Sprintf("%d cells expected, no peer has started sending yet", b.Total)
	}
	return fmt.Sprintf("%d of %d cells from %s", b.Done, b.Total, keyspace.PeerName(b.Peer))
}
