package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// A node in the middle of a star misses a write that all its neighbors have.
func TestWitnessesRepairMissedWrite(t *testing.T) {
	for name, disable := range map[string]func(r *Replicator, witness PeerID){
		"both work":          nil,
		"links are lost":     (*Replicator).LinkDown,
		"no longer neighbor": func(r *Replicator, witness PeerID) { r.SetRole(witness, RoleQuiet) },
	} {
		t.Run(name, func(t *testing.T) {
			middle := newReplicator("m", 1, Limits{})
			all := []*Replicator{middle}
			for i := range 6 {
				r := newReplicator(PeerID(fmt.Sprint("n", i)), crdt.Inc(2+i), Limits{})
				r.LinkUp(start, "m", RoleTree)
				middle.LinkUp(start, r.cfg.Self, RoleTree)
				all = append(all, r)
			}
			now := run(t, start, 3*time.Second, all...)
			op := newWriter(99).put(t, "k", "")
			for _, r := range all[1:] {
				r.tree.touch(99).set(r.links["m"], 0, pruned)
				r.LinkUp(now, "writer", RoleQuiet)
				mustStep(t, r, now, "writer", encoded(op))
			}
			isWitness := func(r *Replicator) bool { return r != middle && middle.links[r.cfg.Self].witness }
			if disable != nil {
				others := slices.DeleteFunc(slices.Clone(all), isWitness)
				for _, r := range all {
					if !slices.Contains(others, r) {
						disable(middle, r.cfg.Self)
					}
				}
				all = others
			}
			run(t, now, 400*time.Millisecond, all...)
			if announced := middle.Stats().IHavesReceived; !live(middle, op.Dot) || announced != witnesses {
				t.Errorf("the write has arrived: %v, after %d announcements", live(middle, op.Dot), announced)
			}
		})
	}
}

// If some nodes had only each other and a hung node as witnesses, a write could miss them until a link times out.
func TestWitnessesConnectTheNodesAroundAnyFailure(t *testing.T) {
	for _, n := range []int{18, 30, 60} {
		f := newTestCluster(t, n, 1, Limits{})
		for hung := range n {
			for node := range n {
				reached := []int{hung, node}
				for i := 1; i < len(reached); i++ {
					for _, peer := range f.peers[reached[i]] {
						if f.nodes[reached[i]].links[f.nodes[peer].cfg.Self].witness && !slices.Contains(reached, peer) {
							reached = append(reached, peer)
						}
					}
				}
				if node != hung && len(reached) < n {
					t.Fatalf("among %d nodes, %v have no other witness than node %d", n, reached[1:], hung)
				}
			}
		}
	}
}

// The other zones may depend on this node for the write.
func TestBridgeOfMirrorIsNoWitness(t *testing.T) {
	a, b := newMirror("a", 1), newMirror("b", 2)
	a.LinkUp(start, "b", RoleBridge)
	b.LinkUp(start, "a", RoleBridge)
	run(t, start, time.Second, a, b)
	for _, role := range []Role{RoleBridge, RoleTree, RoleBridge} {
		a.SetRole("b", role)
		if got := a.links["b"].witness; got != (role == RoleTree) {
			t.Errorf("role %v: witness = %t", role, got)
		}
	}
	a.witnesses = witnesses // as if it had neighbors in its own zone
	if mode := a.modeOf(a.links["b"]); mode != 0 {
		t.Errorf("the bridge has the mode %v, want prompt announcements and summaries", mode)
	}
}
