package holdings

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/tier"
)

// A run drives some nodes by a random schedule: entries of the catalog come late, twice and in any order, links
// come and go, and what a peer tells is read some time later.
type run struct {
	t       *testing.T
	rand    *rand.Rand
	nodes   []*node
	entries []Entry // all that were ever entered into the catalog
	steps   []string
	calm    bool // the disks take everything
}

// A node is a driver that only takes note.
type node struct {
	*run
	name  string
	state *State
	since Changes
	met   bool
	read  int         // of run.entries, those in random order aside
	held  map[ID]bool // whether it is early
	up    map[string]map[ID]bool
	told  map[string][]*Interest // by peer, on their way
	kept  []ID
}

var names = []string{"a", "b", "c"}

func newRun(t *testing.T, seed uint64) *run {
	r := &run{t: t, rand: rand.New(rand.NewPCG(seed, 1))}
	for i := range 4 {
		n := &node{run: r, name: fmt.Sprint("n", i), met: i == 0, held: make(map[ID]bool), up: make(map[string]map[ID]bool), told: make(map[string][]*Interest)}
		n.state = New(len(names)-i%2, n.wishes(), nil)
		for _, name := range System() {
			n.step(Take{ID: ID{Name: name}})
		}
		r.nodes = append(r.nodes, n)
	}
	return r
}

func (n *node) wishes() Wishes { return NewWishes([]string{Every}, n.since) }

func (n *node) fail(format string, args ...any) {
	n.t.Helper()
	for _, s := range n.steps {
		n.t.Log(s)
	}
	n.t.Fatalf(n.name+": "+format, args...)
}

func (n *node) step(in Input) {
	text := fmt.Sprintf("%s %T%+v", n.name, in, in)
	if tell, ok := in.(Tell); ok {
		text = fmt.Sprintf("%s hears %s %+v", n.name, tell.Peer, *tell.Interest)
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
					n.fail("%v replaces %v, which runs over a link", e.ID, id)
				}
			}
		}
		maps.DeleteFunc(n.held, func(id ID, _ bool) bool { return id.Name == e.ID.Name })
		n.held[e.ID] = e.Early
	case Drop:
		if _, held := n.held[e.ID]; !held || slices.Contains(n.kept, e.ID) {
			n.fail("%v is dropped, early on disk: %v", e.ID, n.kept)
		}
		delete(n.held, e.ID)
	case Up:
		early, held := n.held[e.ID]
		if !held || early || n.up[e.Peer][e.ID] {
			n.fail("%v runs over the link to %s: held %v, early %v", e.ID, e.Peer, held, early)
		}
		n.up[e.Peer][e.ID] = true
	case Down:
		if !n.up[e.Peer][e.ID] {
			n.fail("%v does not run over the link to %s", e.ID, e.Peer)
		}
		delete(n.up[e.Peer], e.ID)
	case Announce:
		for _, p := range n.nodes {
			if _, linked := n.up[p.name]; linked && (e.Peer == "" || e.Peer == p.name) {
				i := n.state.Interest()
				p.told[n.name] = append(p.told[n.name], &i)
			}
		}
	case Keep:
		if e.Next != nil && !n.calm && n.rand.IntN(4) == 0 {
			return nil // the disk refuses
		}
		n.kept = e.Early
		return e.Next
	case Show:
		n.held[e.ID] = false
	case Move:
		if n.rand.IntN(2) == 0 {
			return Moved{From: e.ID, Nothing: true}
		}
		id := ID{e.ID.Name, e.Later.Generation}
		n.enter(id.Name, Life{Generation: id.Gen})
		return Moved{From: e.ID, To: id, Joins: !e.Later.Removed}
	}
	return nil
}

func (n *node) enter(name string, l Life) { n.entries = append(n.entries, Entry{name, l}) }

func (n *node) ask(name string) {
	_, existed := n.state.Life(name)
	n.step(Ask{Name: name, Met: n.met})
	if l, exists := n.state.Life(name); exists && !existed {
		n.enter(name, l)
	}
}

// meet has the node read the whole catalog.
func (n *node) meet() {
	for ; n.read < len(n.entries); n.read++ {
		n.step(n.entries[n.read])
	}
	n.met = true
	n.step(Meet{})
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
			end[0].fail("%v run over a link that has ended", end[0].up[end[1].name])
		}
		delete(end[0].up, end[1].name)
		delete(end[0].told, end[1].name)
	}
}

// hear reads the next thing that a peer has told.
func (n *node) hear(p *node) bool {
	told := n.told[p.name]
	if len(told) == 0 {
		return false
	}
	n.told[p.name] = told[1:]
	n.step(Tell{p.name, told[0]})
	return true
}

func (r *run) anything() {
	n, other, name := r.nodes[r.rand.IntN(len(r.nodes))], r.nodes[r.rand.IntN(len(r.nodes))], names[r.rand.IntN(len(names))]
	switch r.rand.IntN(12) {
	case 0:
		n.ask(name)
	case 1:
		if l, exists := n.state.Life(name); exists {
			n.step(Remove{name})
			n.enter(name, Life{Generation: l.Generation + 1, Removed: true})
		}
	case 2:
		n.since = n.since.Leave(name)
		n.step(Wish{n.wishes()})
		n.step(Release{name})
	case 3:
		n.since = n.since.Join(name)
		n.step(Wish{n.wishes()})
		n.ask(name)
	case 4:
		n.link(other)
	case 5:
		n.unlink(other)
	case 6:
		n.step(Part{name, r.rand.IntN(2) == 0})
	case 7:
		if len(r.entries) > 0 && n.met {
			n.step(r.entries[r.rand.IntN(len(r.entries))])
		}
	case 8:
		if r.rand.IntN(4) == 0 {
			n.meet()
		}
	case 9:
		n.step(Stop{r.rand.IntN(2) == 0})
	default:
		n.hear(other)
	}
}

// settle has everybody hear everything.
func (r *run) settle() {
	r.calm = true
	for _, n := range r.nodes {
		n.step(Stop{false})
		for _, name := range names {
			n.step(Part{name, false})
		}
		for _, p := range r.nodes {
			n.link(p)
		}
	}
	for again := true; again; {
		again = false
		for _, n := range r.nodes {
			again = again || n.read < len(r.entries)
			n.meet()
			for _, p := range r.nodes {
				for n.hear(p) {
					again = true
				}
			}
		}
	}
}

// The model is what everybody should come to, from all that was ever entered.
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
		if n.state.max < len(names) { // what it had no room for is told again some time
			if got := len(n.held) - len(System()); got > n.state.max {
				n.fail("holds %d keyspaces, and has room for %d", got, n.state.max)
			}
			maps.DeleteFunc(want, func(id ID, _ bool) bool { _, held := n.held[id]; return !held })
		}
		if !reflect.DeepEqual(n.held, want) {
			n.fail("holds %v, want %v", n.held, want)
		}
		for _, id := range n.kept { // one that was moved stays there until the next start
			if _, held := n.held[id]; held {
				n.fail("%v is early on disk", id)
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
				if _, there := p.held[id]; there || p.state.max < len(names) && p.wishes().Want(id.Name) { // it seems to hold all that it wants
					both[id] = true
				}
			}
			if got := n.up[p.name]; !reflect.DeepEqual(got, both) {
				n.fail("runs over the link to %s: %v, want %v", p.name, got, both)
			}
		}
	}
}

// Whatever happens in between: once all have heard all, each node holds the keyspaces that exist
// and are wanted there, in their newest life, and they run over every link whose ends hold them.
func TestRandomSchedules(t *testing.T) {
	for seed := range tier.Size(300, 5000) {
		r := newRun(t, uint64(seed))
		r.steps = append(r.steps, fmt.Sprint("seed ", seed))
		for range 120 {
			r.anything()
		}
		r.settle()
		r.check()
	}
}

// The same inputs have the same effects, in the same order.
func TestReplay(t *testing.T) {
	for seed := range uint64(20) {
		a, b := newRun(t, seed), newRun(t, seed)
		for range 200 {
			a.anything()
			b.anything()
		}
		if !slices.Equal(a.steps, b.steps) {
			t.Fatalf("seed %d: two runs differ", seed)
		}
	}
}
