package gossip

import (
	"testing"
	"time"
)

// A summary's cut excludes the last few seconds of writes, so the cut of a new keyspace
// matches an empty replica. That must not complete the initial sync, because writes
// made before the link came up are not in flight.
func TestMatchingCutDoesNotCompleteNewLink(t *testing.T) {
	peer, r := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	mustPut(t, peer, start, "young")
	r.SetJoining(true)
	r.LinkUp(start, "a", RoleDirect)
	s := summaryMessage{root: peer.root(), cut: peer.lastCut(), wallMs: uint64(start.UnixMilli())}
	r.handleSummary(r.links["a"], s)
	r.beginCall(start.Add(time.Second))
	r.handleSummary(r.links["a"], s)
	if r.JoinProgress().CaughtUp {
		t.Error("an empty replica has caught up with a peer that has a key")
	}

	// On an older link, what the cut leaves out was written since, and is in flight.
	later := start.Add(time.Duration(bucketTTL))
	r.beginCall(later)
	r.handleSummary(r.links["a"], s)
	if !r.JoinProgress().CaughtUp {
		t.Error("a replica never catches up under steady writes")
	}
}

// Two replicas that missed the same writes match each other, which makes neither current.
func TestStalePeerDoesNotMakeCurrent(t *testing.T) {
	r := newReplicator("b", 2, Limits{})
	r.SetStale(true)
	r.LinkUp(start, "a", RoleDirect)
	s := summaryMessage{root: r.root(), wallMs: uint64(start.UnixMilli()), stale: true}
	r.handleSummary(r.links["a"], s)
	if p := r.JoinProgress(); p.Current || !p.Exhausted || !p.CaughtUp {
		t.Errorf("after a match with a stale peer: %+v, want Exhausted and CaughtUp, but not Current", p)
	}
	s.stale = false
	r.handleSummary(r.links["a"], s)
	if p := r.JoinProgress(); !p.Current || p.Exhausted {
		t.Errorf("after a match with a current peer: %+v, want Current", p)
	}
	if r.SetStale(true); r.JoinProgress().Current {
		t.Error("a replica that was marked as stale is still current")
	}
}

func TestUnverifiedPeerDoesNotVerify(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	a.SetUnverified(true)
	a.LinkUp(start, "b", RoleDirect)
	b.LinkUp(start, "a", RoleDirect)
	exchange := func() JoinProgress {
		for range 3 {
			for _, dir := range [][2]*Replicator{{a, b}, {b, a}} {
				from, to := dir[0], dir[1]
				if frame, ok := from.NextFrame(start, to.cfg.Self, nil, 1<<20); ok {
					if err := to.Step(start, from.cfg.Self, frame); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		return b.JoinProgress()
	}
	if p := exchange(); !p.Matched || !p.Current || p.Verified || !p.Pooled {
		t.Errorf("after a match with an unverified peer: %+v, want Current and Pooled, but not Verified", p)
	}
	a.SetUnverified(false)
	if p := exchange(); !p.Verified || p.Pooled {
		t.Errorf("after a match with a verified peer: %+v, want Verified", p)
	}
}
