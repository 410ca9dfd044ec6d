package holdings

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A run simulates a few nodes under a random schedule. Registry entries arrive late,
// twice and out of order, links come and go, and announcements are delayed.
type run struct {
	t            *testing.T
	rand         *rand.Rand
	nodes        []*node
	entries      []Entry // every entry that was ever written to the keyspace registry
	steps        []string
	reliableDisk bool // disk writes no longer fail
}

// A node is a fake driver that records effects and checks that they are valid.
type node struct {
	*run
	name      string
	state     *State
	changes   Changes
	synced    bool
	read      int         // how many of run.entries the node has read in order
	held      map[ID]bool // the replicas; true if provisional
	up        map[string]map[ID]bool
	inbox     map[string][]*Interest // announcements in flight to this node, by sender
	persisted []ID
}

var names = []string{"a", "b", "c"}

func newRun(t *testing.T, seed uint64) *run {
	r := &run{t: t, rand: rand.New(rand.NewPCG(seed, 1))}
	for i := range 4 {
		n := &node{run: r, name: fmt.Sprint("n", i), synced: i == 0, held: make(map[ID]bool), up: make(map[string]map[ID]bool), inbox: make(map[string][]*Interest)}
		n.state = New(len(names)-i%2, n.wishes(), nil)
		for _, name := range System() {
			n.step(Adopt{ID: ID{Name: name}})
		}
		r.nodes = append(r.nodes, n)
	}
	return r
}

func (n *node) wishes() Wishes { return NewWishes([]string{Every}, n.changes) }

func (n *node) fail(format string, args ...any) {
	n.t.Helper()
	for _, s := range n.steps {
		n.t.Log(s)
	}
	n.t.Fatalf(n.name+": "+format, args...)
}

func (n *node) step(in Input) {
	text := fmt.Sprintf("%s %T%+v", n.name, in, in)
	if tell, ok := in.(PeerInterest); ok {
		text = fmt.Sprintf("%s receives from %s %+v", n.name, tell.Peer, *tell.Interest)
	}
	n.steps = append(n.steps, text)
	for next := []Input{in}; len(next) > 0; next = next[1:] {
		for _, e := range n.state.Step(next[0]) {
			if more := n.do(e); more != nil {
				next = append(next, more)
			}
		}
	}
}

func (n *node) do(e Effect) (next Input) {
	switch e := e.(type) {
	case Open:
		for _, up := range n.up {
			for id := range up {
				if id.Name == e.ID.Name {
					n.fail("%v replaces %v, which still replicates over a link", e.ID, id)
				}
			}
		}
		maps.DeleteFunc(n.held, func(id ID, _ bool) bool { return id.Name == e.ID.Name })
		n.held[e.ID] = e.Early
	case Drop:
		if _, held := n.held[e.ID]; !held || slices.Contains(n.persisted, e.ID) {
			n.fail("%v is dropped, but is not open or is still persisted as provisional: %v", e.ID, n.persisted)
		}
		delete(n.held, e.ID)
	case Up:
		early, held := n.held[e.ID]
		if !held || early || n.up[e.Peer][e.ID] {
			n.fail("%v starts to replicate to %s: open %v, provisional %v", e.ID, e.Peer, held, early)
		}
		n.up[e.Peer][e.ID] = true
	case Down:
		if !n.up[e.Peer][e.ID] {
			n.fail("%v stops replicating to %s, but had not started", e.ID, e.Peer)
		}
		delete(n.up[e.Peer], e.ID)
	case Announce:
		for _, p := range n.nodes {
			if _, linked := n.up[p.name]; linked && (e.Peer == "" || e.Peer == p.name) {
				i := n.state.Interest()
				p.inbox[n.name] = append(p.inbox[n.name], &i)
			}
		}
	case PersistProvisional:
		if e.Next != nil && !n.reliableDisk && n.rand.IntN(4) == 0 {
			return nil // simulate a failed disk write
		}
		n.persisted = e.Early
		return e.Next
	case Confirm:
		n.held[e.ID] = false
	case Move:
		if n.rand.IntN(2) == 0 {
			return Moved{From: e.ID, Nothing: true}
		}
		id := ID{e.ID.Name, e.Later.Generation}
		n.writeEntry(id.Name, Life{Generation: id.Gen})
		return Moved{From: e.ID, To: id, Joins: !e.Later.Removed}
	}
	return nil
}

func (n *node) writeEntry(name string, l Life) { n.entries = append(n.entries, Entry{name, l}) }

func (n *node) ask(name string) {
	_, existed := n.state.Life(name)
	n.step(Ask{Name: name, Met: n.synced})
	if l, exists := n.state.Life(name); exists && !existed {
		n.writeEntry(name, l)
	}
}

// syncRegistry passes all unread registry entries to the node, followed by CatalogSynced.
func (n *node) syncRegistry() {
	for ; n.read < len(n.entries); n.read++ {
		n.step(n.entries[n.read])
	}
	n.synced = true
	n.step(CatalogSynced{})
}

func (n *node) link(p *node) {
	if _, linked := n.up[p.name]; linked || n == p {
		return
	}
	n.up[p.name], p.up[n.name] = make(map[ID]bool), make(map[ID]bool)
	n.step(Link{p.name})
	p.step(Link{n.name})
}

func (n *node) unlink(p *node) {
	if _, linked := n.up[p.name]; !linked {
		return
	}
	for _, end := range [][2]*node{{n, p}, {p, n}} {
		end[0].step(Unlink{end[1].name})
		if len(end[0].up[end[1].name]) > 0 {
			end[0].fail("%v still replicate over a closed link", end[0].up[end[1].name])
		}
		delete(end[0].up, end[1].name)
		delete(end[0].inbox, end[1].name)
	}
}

// receive delivers the next announcement from p, and reports whether there was one.
func (n *node) receive(p *node) bool {
	told := n.inbox[p.name]
	if len(told) == 0 {
		return false
	}
	n.inbox[p.name] = told[1:]
	n.step(PeerInterest{p.name, told[0]})
	return true
}

func (r *run) randomStep() {
	n, other, name := r.nodes[r.rand.IntN(len(r.nodes))], r.nodes[r.rand.IntN(len(r.nodes))], names[r.rand.IntN(len(names))]
	switch r.rand.IntN(12) {
	case 0:
		n.ask(name)
	case 1:
		if l, exists := n.state.Life(name); exists {
			n.step(Remove{name})
			n.writeEntry(name, Life{Generation: l.Generation + 1, Removed: true})
		}
	case 2:
		n.changes = n.changes.Leave(name)
		n.step(Wish{n.wishes()})
		n.step(Release{name})
	case 3:
		n.changes = n.changes.Join(name)
		n.step(Wish{n.wishes()})
		n.ask(name)
	case 4:
		n.link(other)
	case 5:
		n.unlink(other)
	case 6:
		n.step(Disconnect{name, r.rand.IntN(2) == 0})
	case 7:
		if len(r.entries) > 0 && n.synced {
			n.step(r.entries[r.rand.IntN(len(r.entries))])
		}
	case 8:
		if r.rand.IntN(4) == 0 {
			n.syncRegistry()
		}
	case 9:
		n.step(Stop{r.rand.IntN(2) == 0})
	default:
		n.receive(other)
	}
}

// settle connects all nodes and delivers entries and announcements until none are left.
func (r *run) settle() {
	r.reliableDisk = true
	for _, n := range r.nodes {
		n.step(Stop{false})
		for _, name := range names {
			n.step(Disconnect{name, false})
		}
		for _, p := range r.nodes {
			n.link(p)
		}
	}
	for again := true; again; {
		again = false
		for _, n := range r.nodes {
			again = again || n.read < len(r.entries)
			n.syncRegistry()
			for _, p := range r.nodes {
				for n.receive(p) {
					again = true
				}
			}
		}
	}
}

// model returns the keyspace registry that all nodes should converge to: the merge of all
// entries.
func (r *run) model() map[string]Life {
	lives := make(map[string]Life)
	for _, e := range r.entries {
		had, known := lives[e.Name]
		if !known {
			had = e.Life
		}
		lives[e.Name] = had.Merge(e.Life)
	}
	return lives
}

func (r *run) check() {
	lives := r.model()
	for _, n := range r.nodes {
		want := make(map[ID]bool)
		for name, l := range lives {
			if !l.Removed && n.wishes().Want(name) {
				want[ID{name, l.Generation}] = false
			}
		}
		for _, name := range System() {
			want[ID{Name: name}] = false
		}
		if n.state.max < len(names) { // a node with a lower limit may lack keyspaces until their entries are delivered again
			if got := len(n.held) - len(System()); got > n.state.max {
				n.fail("has %d replicas, but the limit is %d", got, n.state.max)
			}
			maps.DeleteFunc(want, func(id ID, _ bool) bool { _, held := n.held[id]; return !held })
		}
		if !reflect.DeepEqual(n.held, want) {
			n.fail("holds %v, want %v", n.held, want)
		}
		for _, id := range n.persisted { // the old ID of a moved keyspace stays in the list until the next start
			if _, held := n.held[id]; held {
				n.fail("%v is still persisted as provisional", id)
			}
		}
	}
	for _, n := range r.nodes {
		for _, p := range r.nodes {
			if n == p {
				continue
			}
			both := make(map[ID]bool)
			for id := range n.held {
				if _, there := p.held[id]; there || p.state.max < len(names) && p.wishes().Want(id.Name) { // a full peer still announces all the keyspaces that it wants
					both[id] = true
				}
			}
			if got := n.up[p.name]; !reflect.DeepEqual(got, both) {
				n.fail("replicates to %s: %v, want %v", p.name, got, both)
			}
		}
	}
}

// After any schedule, once everything is delivered, each node has the newest generation
// of every existing keyspace that it wants. Each keyspace replicates over every link
// whose two ends have it.
func TestRandomSchedules(t *testing.T) {
	for seed := range tier.Size(300, 5000) {
		r := newRun(t, uint64(seed))
		r.steps = append(r.steps, fmt.Sprint("seed ", seed))
		for range 120 {
			r.randomStep()
		}
		r.settle()
		r.check()
	}
}

// The same inputs produce the same effects in the same order.
func TestReplay(t *testing.T) {
	for seed := range uint64(20) {
		a, b := newRun(t, seed), newRun(t, seed)
		for range 200 {
			a.randomStep()
			b.randomStep()
		}
		if !slices.Equal(a.steps, b.steps) {
			t.Fatalf("seed %d: two runs differ", seed)
		}
	}
}
