package gossip

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func TestFirstOpsNeedNoRoundBeyondFirstPeer(t *testing.T) {
	seed, other, newcomer := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newReplicator("c", 3, Limits{})
	seed.LinkUp(start, "b", RoleTree)
	other.LinkUp(start, "a", RoleTree)
	mustPut(t, seed, start, "old")
	now := run(t, start, 5*time.Second, seed, other)
	before := other.Stats().SessionsConcluded

	dot := mustPut(t, newcomer, now, "new")
	seed.LinkUp(now, "c", RoleQuiet)
	newcomer.LinkUp(now, "a", RoleDirect)
	run(t, now, 10*time.Second, seed, other, newcomer)
	if rounds := other.Stats().SessionsConcluded - before; !live(other, dot) || rounds > 0 {
		t.Errorf("the write has arrived: %v, after %d rounds", live(other, dot), rounds)
	}
}

func TestStaleReplicaCatchesUpFromOnePeer(t *testing.T) {
	for _, name := range []PeerID{"a", "m", "z"} { // the lower ID starts the rounds
		peers := []*Replicator{newReplicator("f", 1, Limits{}), newReplicator("g", 2, Limits{}), newReplicator("s", 3, Limits{})}
		linkUp(start, peers...)
		dot := mustPut(t, peers[0], start, "missed")
		now := run(t, start, 5*time.Second, peers...)

		stale := newReplicator(name, 4, Limits{})
		stale.SetStale(true)
		mustPut(t, stale, now, "own")
		for _, p := range peers {
			p.LinkUp(now, name, RoleDirect)
			stale.LinkUp(now, p.cfg.Self, RoleDirect)
		}
		all := append(peers, stale)
		now = run(t, now, 200*time.Millisecond, all...)
		if !live(stale, dot) || !stale.JoinProgress().Current {
			t.Errorf("%s has not caught up", name)
		}
		run(t, now, 10*time.Second, all...)
		if s := stale.Stats(); s.SessionsOpened+s.SessionsAccepted != 1 {
			t.Errorf("%s has opened %d rounds and accepted %d, want one in all", name, s.SessionsOpened, s.SessionsAccepted)
		}
	}
}

func TestOpFromOutsideTheTreeCrossesEveryLink(t *testing.T) {
	leaf, other := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	leaf.cfg.Plan = planFunc(func(crdt.Inc) ([]string, bool) { return nil, true })
	leaf.LinkUp(start, "b", RoleTree)
	other.LinkUp(start, "a", RoleTree)
	pump(t, start, leaf, other)
	leaf.LinkUp(start, "writer", RoleQuiet)
	op := newWriter(9).put(t, "k", "")
	mustStep(t, leaf, start, "writer", encoded(op))
	pump(t, start, leaf, other)
	if !live(other, op.Dot) {
		t.Error("the op was not pushed")
	}
}

// Each would wait for the other to choose its source.
func TestEmptyReplicaDoesNotWaitForStalePeer(t *testing.T) {
	for _, name := range []PeerID{"a", "z"} {
		empty, stale := newReplicator("m", 1, Limits{}), newReplicator(name, 2, Limits{})
		stale.SetStale(true)
		dot := mustPut(t, stale, start, "k")
		linkUp(start, empty, stale)
		pump(t, start, empty, stale)
		if !live(empty, dot) || !stale.JoinProgress().Current {
			t.Errorf("no round with %s has run", name)
		}
	}
}

// A restarted node syncs with the members that it remembers, and may write before it has links to its neighbors.
func TestFirstOpsNeedNoRoundBeyondNewNeighbor(t *testing.T) {
	neighbor, other, writer, seed := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newReplicator("c", 3, Limits{}), newReplicator("d", 4, Limits{})
	neighbor.LinkUp(start, "b", RoleTree)
	other.LinkUp(start, "a", RoleTree)
	writer.LinkUp(start, "d", RoleQuiet)
	seed.LinkUp(start, "c", RoleQuiet)
	mustPut(t, neighbor, start, "old")
	now := run(t, start, 5*time.Second, neighbor, other, writer, seed)
	before := other.Stats().SessionsConcluded

	dot := mustPut(t, writer, now, "new")
	neighbor.LinkUp(now, "c", RoleTree)
	writer.LinkUp(now, "a", RoleTree)
	run(t, now, 10*time.Second, neighbor, other, writer, seed)
	if rounds := other.Stats().SessionsConcluded - before; !live(other, dot) || rounds > 0 {
		t.Errorf("the write has arrived: %v, after %d rounds", live(other, dot), rounds)
	}
}
