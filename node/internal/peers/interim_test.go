package peers

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A growingCluster models nodes that all know the same members, and whose dials succeed.
type growingCluster struct {
	members    []Member
	topologies []*Topology
	opened     map[[2]string]bool // in both directions; links are never closed
}

func (c *growingCluster) join(name string, bornMs int64) {
	c.members = append(c.members, Member{Name: name, Inc: crdt.NewInc(bornMs, 1), Status: mesh.StatusAlive})
	c.topologies = append(c.topologies, NewTopology(name, ""))
}

func (c *growingCluster) view(self string) *View {
	v := &View{level: protocol.Latest}
	for _, m := range c.members {
		if m.Self = m.Name == self; c.opened[[2]string{self, m.Name}] {
			m.link.inc = m.Inc
		}
		v.All = append(v.All, &m)
	}
	v.Monitored = v.All
	return v
}

// step lets each node compute its topology, newest first, and open the links that it wants. The
// argument quiet is the time since the members last changed.
func (c *growingCluster) step(quiet time.Duration) {
	for _, t := range slices.Backward(c.topologies) {
		old, self, view := t.current.Load(), t.self.Name, c.view(t.self.Name)
		s := &snapshot{layout: old.update(self, view), view: view}
		s.cluster.since = time.Now().Add(-quiet)
		for _, peer := range s.useInterim(old, self, neighbors(s.cluster.links), false) {
			c.opened[[2]string{self, peer}], c.opened[[2]string{peer, self}] = true, true
		}
		t.current.Store(s)
	}
}

// reach returns how many nodes receive an op of the first node.
func (c *growingCluster) reach() int {
	reached := []*Topology{c.topologies[0]}
	for i := 0; i < len(reached); i++ {
		for _, to := range c.topologies {
			from := reached[i]
			if c.opened[[2]string{from.self.Name, to.self.Name}] && from.Role("", to.self.Name) != gossip.RoleQuiet && !slices.Contains(reached, to) {
				reached = append(reached, to)
			}
		}
	}
	return len(reached)
}

const midnightMs = 1_800_000_000_000

func TestMassStartOpensFewLinksAndStaysConnected(t *testing.T) {
	const size, slow = 64, -time.Hour // however slow the test runs, the joins have not paused
	c := &growingCluster{opened: make(map[[2]string]bool)}
	for i, m := range numberedMembers(size, func() string { return "" }) {
		c.join(m.Name, midnightMs+int64(i))
		if c.step(slow); c.reach() != i+1 {
			t.Fatalf("an op reaches %d of %d nodes", c.reach(), i+1)
		}
	}
	fullMesh := overlay.MaxComplete * (overlay.MaxComplete - 1) / 2
	if links, want := len(c.opened)/2, fullMesh+minInterim*size; links > want {
		t.Errorf("the joins opened %d links, want at most %d", links, want)
	}
	c.step(joinPause)
	c.step(joinPause)
	for _, node := range c.topologies {
		s := node.current.Load()
		if missing := len(s.cluster.links.Tree) - len(linkedAmong(s.view, s.cluster.links.Tree)); missing > 0 || len(s.interim) > 0 {
			t.Errorf("after the joins, %s lacks %d links, and has the interim neighbors %v", node.self.Name, missing, s.interim)
		}
	}
}

func TestMassStartLinksZonesAtOnce(t *testing.T) {
	c := &growingCluster{opened: make(map[[2]string]bool)}
	for i, m := range numberedMembers(60, func() string { return "" }) {
		c.join(m.Name, midnightMs+int64(i))
		c.members[i].Zone = []string{"large", "large", "vast", "vast", "small"}[i%5]
	}
	c.step(-time.Hour)
	for _, node := range c.topologies {
		links := node.current.Load().cluster.links
		for _, peer := range slices.Concat(links.Direct, links.Bridge) {
			if !c.opened[[2]string{node.self.Name, peer}] {
				t.Fatalf("%s has no link to %s, although its links are %+v", node.self.Name, peer, links)
			}
		}
	}
}

// Each link must carry writes in both directions, whichever of the two nodes has chosen the other.
func TestMassStartPushesToPeersThatKnowOtherMembers(t *testing.T) {
	c := &growingCluster{opened: make(map[[2]string]bool)}
	for i, m := range numberedMembers(40, func() string { return "" }) {
		c.join(m.Name, midnightMs+int64(i))
	}
	c.step(-time.Hour)
	c.step(-time.Hour)
	if role := c.topologies[0].Role("", "unknown"); role != gossip.RoleTree {
		t.Errorf("the link has the role %v, want tree", role)
	}
}

func TestMassStartDoesNotRelyOnOldMembers(t *testing.T) {
	c := &growingCluster{opened: map[[2]string]bool{{"new0", "a"}: true, {"new0", "b"}: true}}
	c.join("a", midnightMs)
	c.join("b", midnightMs)
	for _, name := range []string{"new0", "new1", "new2"} {
		c.join(name, midnightMs+startPeriod.Milliseconds())
	}
	current := []string{"new1", "new2"}
	if got := interimNeighbors(c.view("new0"), []string{"a", "b"}, current); !slices.Equal(got, current) {
		t.Errorf("got %v, want %v", got, current)
	}
}

func TestNodeThatJoinsAloneLinksAtOnce(t *testing.T) {
	c := &growingCluster{opened: make(map[[2]string]bool)}
	for _, m := range numberedMembers(40, func() string { return "" }) {
		c.join(m.Name, midnightMs)
	}
	c.join("new", midnightMs+startPeriod.Milliseconds())
	c.topologies = c.topologies[40:]
	c.step(-time.Hour)
	if got, want := len(c.opened)/2, len(c.topologies[0].current.Load().cluster.links.Tree); got != want {
		t.Errorf("opened %d links, want %d", got, want)
	}
	if role := c.topologies[0].Role("", "seed"); role != gossip.RoleTree {
		t.Errorf("until a neighbor has a link, that to the seed has the role %v, want tree", role)
	}
}

func TestKeyspaceKeepsClusterLinksWhileRecordsArrive(t *testing.T) {
	c := &growingCluster{}
	for _, m := range numberedMembers(40, func() string { return "" }) {
		c.join(m.Name, midnightMs)
	}
	view, self := c.view("n000"), overlay.Member{Name: "n000"}
	l := new(layout).update(self.Name, view)
	holders, rest := view.All[1:10], view.All[10:]
	n := l.among(self, slices.Clone(holders), rest, neighborhood{})
	if !slices.Equal(neighbors(n.links), neighbors(l.cluster.links)) || len(n.members) != 10 {
		t.Errorf("before the other records: links %+v among %v, want those of the cluster among 10 members", n.links, n.members)
	}
	if n = l.among(self, slices.Clone(holders), nil, n); len(n.links.Direct) != len(holders) {
		t.Errorf("after the other records: links %+v, want a full mesh", n.links)
	}
}
