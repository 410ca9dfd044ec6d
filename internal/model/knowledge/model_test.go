package knowledge

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const tick = 250 * time.Millisecond

// A modelNode has one system keyspace and one user keyspace. Data and member lists are bit sets
// that linked nodes exchange whole at each tick. Node 0 has the only copy of the history.
type modelNode struct {
	side     int  // nodes on the same side of the partition are linked
	seed     int  // the node that a new node joins through; -1 once it has answered
	members  uint // bit i: node i is a known member
	history  bool // the node has the data of node 0
	node     Node
	replicas [2]*Replica
	links    [2]Links
}

type model struct {
	now   time.Time
	nodes []*modelNode
}

// newModel returns a cluster in which node 0 and some stale nodes know each other, and each new
// node has an earlier node as its seed.
func newModel(r *rand.Rand) *model {
	m := &model{now: time.Unix(1_800_000_000, 0)}
	size := 2 + r.IntN(4)
	old := 1 + r.IntN(size)
	for i := range size {
		n := &modelNode{seed: -1, members: 1<<old - 1, history: i == 0}
		n.replicas = [2]*Replica{Existing(System, NotSynced), Existing(User, NotSynced)}
		if i >= old {
			n.seed, n.members, n.replicas[1] = r.IntN(i), 1<<i, Joining(User, false)
		}
		m.nodes = append(m.nodes, n)
	}
	return m
}

func (m *model) peers(n *modelNode) (peers []*modelNode) {
	for _, p := range m.nodes {
		if p != n && p.side == n.side {
			peers = append(peers, p)
		}
	}
	return peers
}

// exchange runs anti-entropy on all links.
func (m *model) exchange() {
	for _, n := range m.nodes {
		peers := m.peers(n)
		for _, p := range peers {
			n.members, n.history = n.members|p.members, n.history || p.history
		}
		if n.seed >= 0 && m.nodes[n.seed].side == n.side {
			n.seed = -1
		}
		for k := range n.links {
			l := &n.links[k]
			l.Count, l.Stalled, l.Exhausted, l.Pooled, l.HasSource = len(peers), true, true, true, false
			for _, p := range peers {
				s := p.replicas[k].Status()
				complete := s.Copy == Complete
				current := complete && s.State == Synced
				verified := current && s.Verified
				l.Matched, l.CaughtUp, l.Current, l.Verified = true, l.CaughtUp || complete, l.Current || current, l.Verified || verified
				l.Stalled, l.Exhausted, l.Pooled = l.Stalled && !complete, l.Exhausted && !current, l.Pooled && !verified
				l.HasSource = l.HasSource || complete
			}
		}
	}
}

func (m *model) census(n *modelNode) Census {
	c := Census{Complete: n.links[0].Matched || n.seed < 0 && n.members&(n.members-1) == 0, SeedPending: n.seed >= 0}
	for i, p := range m.nodes {
		c.Seeking = c.Seeking || p.side == n.side && p.seed >= 0
		switch {
		case p == n:
		case p.side == n.side:
			c.Linked, c.NodeLinked = c.Linked+1, true
		case n.members&(1<<i) != 0:
			c.Failed = append(c.Failed, fmt.Sprint(i))
		}
	}
	return c
}

func (m *model) step() {
	m.now = m.now.Add(tick)
	m.exchange()
	for _, n := range m.nodes {
		c := m.census(n)
		sole := c.Complete && c.Linked+len(c.Failed) == 0
		if n.node.Step(m.now, c.NodeLinked || sole) {
			for k, r := range n.replicas {
				r.Reset(n.node.State())
				if n.node.State() == CutOff {
					n.links[k].Current, n.links[k].Verified = false, false
				}
			}
		}
		o := Observation{Sole: sole, Census: func() Census { return c }}
		if c.NodeLinked || sole {
			o.Members = Known
		}
		for k, r := range n.replicas {
			o.Links = n.links[k]
			r.Step(m.now, o)
		}
		if o.Members == Known && n.replicas[0].Status().State == Synced && n.replicas[1].Status().State != NotSynced {
			n.node.CaughtUp()
		}
	}
}

// Under any sequence of partitions, no node claims a history that it lacks, and no claim about the
// initial sync is withdrawn. Once the network has healed, every status becomes final.
func TestReplicasAgainstModel(t *testing.T) {
	for seed := range tier.Size(500, 20_000) {
		r := rand.New(rand.NewPCG(uint64(seed), 1))
		m := newModel(r)
		run := func(d time.Duration) {
			for range d / tick {
				var before []Status
				for _, n := range m.nodes {
					before = append(before, n.replicas[1].Status())
				}
				m.step()
				for i, n := range m.nodes {
					system, user := n.replicas[0].Status(), n.replicas[1].Status()
					switch {
					case system.Verified && !n.history:
						t.Fatalf("seed %d: node %d is verified without the history", seed, i)
					case system.Evidence != None != n.links[0].Matched:
						t.Fatalf("seed %d: node %d has evidence %d, matched: %t", seed, i, system.Evidence, n.links[0].Matched)
					case before[i].Copy == Complete && user.Copy != Complete, before[i].Serves && !user.Serves:
						t.Fatalf("seed %d: node %d went from %+v back to %+v", seed, i, before[i], user)
					case user.State == Synced && user.Copy != Complete:
						t.Fatalf("seed %d: node %d is synced, but incomplete", seed, i)
					}
				}
			}
		}
		for range 4 {
			for _, n := range m.nodes {
				n.side = r.IntN(3)
			}
			run([]time.Duration{tick, time.Second, 10 * time.Second, 40 * time.Second}[r.IntN(4)])
		}
		for _, n := range m.nodes {
			n.side = 0
		}
		run(5 * time.Second)
		for i, n := range m.nodes {
			for _, replica := range n.replicas {
				if s := replica.Status(); !s.Final() || n.node.State() != Synced {
					t.Fatalf("seed %d: after healing, node %d is %v, with a replica that is %+v", seed, i, n.node.State(), s)
				}
			}
		}
	}
}
