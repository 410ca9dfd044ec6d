package replicas

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/system"
)

// maxIsolation is how long a node that has lost all its links stays ready.
const maxIsolation = 30 * time.Second

// NotReady returns the reasons why the replicas may be too stale or incomplete to serve
// clients, or nothing if they are not.
func (s *Set) NotReady() (reasons []string) {
	if s.cfg.Links.Len() == 0 {
		if since := s.isolatedSince.Load(); since != 0 {
			if d := time.Since(time.Unix(0, since)); d > maxIsolation {
				reasons = append(reasons, fmt.Sprintf("this node has had no link to any known node for %s: the view may be stale", d.Round(time.Second)))
			}
		}
		return reasons
	}
	all := s.All()
	for _, r := range all {
		if r.blocksReadiness() {
			reasons = append(reasons, "keyspace "+r.ID.Name+": "+describeProgress(r.Keyspace.Bootstrap()))
		}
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

// CheckIsolation records for NotReady whether the node is isolated: it knows other nodes,
// but has no link to any of them. It must be called periodically.
func (s *Set) CheckIsolation(now time.Time) {
	switch isolated := s.cfg.Links.Len() == 0 && len(s.cfg.Directory.Others()) > 0; {
	case !isolated:
		s.isolatedSince.Store(0)
	case s.isolatedSince.Load() == 0:
		s.isolatedSince.Store(now.UnixNano())
	}
}

// ready reports whether the node has reached its cluster and no replica blocks its
// readiness. The caller holds s.mu.
func (s *Set) ready() bool {
	if !s.restored || !s.cfg.Seeds.None() && !s.cfg.Links.EverLinked() {
		return false
	}
	ready := true
	s.replicas.Range(func(_ string, r *Replica) bool {
		ready = !r.blocksReadiness()
		return ready
	})
	return ready
}

// blocksReadiness reports whether the replica keeps the node from being ready. It does
// so if it has links but has not synced with a peer yet, or if it is still receiving
// its initial data.
func (r *Replica) blocksReadiness() bool {
	if r.openedAfterReady {
		return false
	}
	p := r.Keyspace.JoinProgress()
	return len(p.Peers) > 0 && (!r.Keyspace.Synced() || !r.Complete() && !system.IsMirror(r.ID.Name) && !p.CaughtUp && !p.Stalled)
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
