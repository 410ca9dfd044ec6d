package reconcile

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// overhead returns the bytes that s sent and received, excluding the cells themselves.
func overhead(s *Session) int {
	st := s.Stats()
	return int(st.SentBytes + st.ReceivedBytes - st.SentCellBytes - st.ReceivedCellBytes)
}

// An outcome is the result of one side of a round.
type outcome struct {
	provided []*crdt.Cell
	lacks    []crdt.Dot
	known    crdt.Known
	largest  int // size of the largest payload sent
}

// exchange runs a complete round between two snapshots, without applying the results to
// any replica.
func exchange(t fatal, a, b Snapshot, limit int) (sides [2]outcome, rounds [2]*Session) {
	t.Helper()
	rounds = [2]*Session{Open(1, testSeed, a), Accept(1, testSeed, b)}
	for moved := true; moved; {
		moved = false
		for i, s := range rounds {
			for {
				m, ok := s.NextMessage(nil, limit)
				if !ok {
					break
				}
				moved = true
				sides[i].largest = max(sides[i].largest, len(m))
				if err := rounds[1-i].Step(m); err != nil {
					t.Fatalf("side %d: %v", 1-i, err)
				}
				sides[1-i].provided = append(sides[1-i].provided, rounds[1-i].TakeProvided()...)
			}
			for j, s := range rounds {
				if known, lacks, ok := s.Concluded(); ok {
					sides[j].known, sides[j].lacks = known, lacks
				}
			}
		}
	}
	if !rounds[0].Done() || !rounds[1].Done() {
		t.Fatalf("stuck")
	}
	return sides, rounds
}

var testIncs = func() (incs [5]crdt.Inc) {
	for i := range incs {
		incs[i] = crdt.NewInc(1_700_000_000_000+int64(i)*12345, uint64(i)*999983)
	}
	return incs
}()

// shared returns n cells written by five incarnations, and the clock that contains
// their dots.
func shared(n int) ([]*crdt.Cell, *crdt.Clock) {
	cells, clock := make([]*crdt.Cell, n), crdt.NewClock()
	for i := range cells {
		cells[i] = &crdt.Cell{
			Key: fmt.Sprintf("keyspace/some/key/%08d", i), Kind: crdt.KindRegister, HLC: crdt.HLCAt(1_700_000_000_000),
			Dot: crdt.Dot{Inc: testIncs[i%5], Seq: uint64(i/5) + 1}, Value: make([]byte, 100),
		}
		clock.Add(crdt.Span{Inc: cells[i].Dot.Inc, Lo: 1, Hi: cells[i].Dot.Seq})
	}
	return cells, clock
}

func TestByteBudget(t *testing.T) {
	sizes := tier.Size([]int{100_000}, []int{100_000, 1_000_000})
	for _, n := range sizes {
		cells, clock := shared(n)
		trie := trieOf(cells)
		old := Snapshot{Data: trie.Snapshot(), Clock: clock.Clone()}
		changed := 0
		for _, test := range []struct{ differences, budget int }{
			{0, 160}, {1, 1 << 10}, {100, 60_000}, {1000, 400_000},
		} {
			for ; changed < test.differences; changed++ {
				was := cells[changed*997%n]
				is := *was
				is.Dot = crdt.Dot{Inc: testIncs[0], Seq: uint64(n + changed)}
				clock.Add(crdt.Span{Inc: is.Dot.Inc, Lo: 1, Hi: is.Dot.Seq})
				trie.Remove(was)
				trie.Insert(&is)
			}
			now := Snapshot{Data: trie.Snapshot(), Clock: clock.Clone()}
			for _, order := range [][2]Snapshot{{now, old}, {old, now}} {
				sides, rounds := exchange(t, order[0], order[1], 64<<10)
				stale := 0
				if order[0].Data == now.Data {
					stale = 1
				}
				if got := len(sides[stale].provided); got != test.differences {
					t.Errorf("%d cells provided, want %d", got, test.differences)
				}
				if got := len(sides[stale].lacks); got != test.differences {
					t.Errorf("%d cells to drop, want %d", got, test.differences)
				}
				if other := sides[1-stale]; len(other.provided)+len(other.lacks) > 0 {
					t.Errorf("the newer side changes")
				}
				got := overhead(rounds[0])
				t.Logf("%d keys, %d differences: %d B, %d payloads", n, test.differences, got,
					rounds[0].Stats().SentPayloads+rounds[1].Stats().SentPayloads)
				if got > test.budget {
					t.Errorf("%d keys, %d differences: %d B, budget %d", n, test.differences, got, test.budget)
				}
			}
		}
	}
}

// A bootstrap sends every cell once, with little overhead and within the payload limit,
// whichever side initiates.
func TestBootstrapBudget(t *testing.T) {
	const limit = 64 << 10
	n := tier.Size(20_000, 100_000)
	cells, clock := shared(n)
	trie := trieOf(cells)
	own := NewTrie(testSeed)
	ownClock := crdt.NewClock()
	ownClock.Add(crdt.Span{Inc: 9, Lo: 1, Hi: 3})
	for i := range 3 {
		own.Insert(cellAt(fmt.Sprint("own", i), 9, uint64(i+1)))
	}
	all := Snapshot{Data: trie.Snapshot(), Clock: clock}
	for name, empty := range map[string]Snapshot{
		"empty": {Data: NewTrie(testSeed), Clock: crdt.NewClock()},
		"a few": {Data: own.Snapshot(), Clock: ownClock},
	} {
		for bootstrapped, order := range [][2]Snapshot{{empty, all}, {all, empty}} {
			sides, rounds := exchange(t, order[0], order[1], limit)
			got := sides[bootstrapped]
			if len(got.provided) != n || len(sides[1-bootstrapped].provided) != empty.Data.Len() || len(got.lacks) != 0 {
				t.Fatalf("%s: %d cells provided, %d back, %d dropped", name, len(got.provided), len(sides[1-bootstrapped].provided), len(got.lacks))
			}
			if !got.known.Clock.Equal(clock) {
				t.Fatalf("%s: clock", name)
			}
			if over := overhead(rounds[0]); over > 2*n {
				t.Errorf("%s: %d B of overhead", name, over)
			}
			if sides[0].largest > limit || sides[1].largest > limit {
				t.Errorf("%s: payloads of %d and %d B", name, sides[0].largest, sides[1].largest)
			}
		}
	}
}

// BenchmarkBootstrap measures both sides of a round that fills an empty replica with
// 100,000 cells of 100 B.
func BenchmarkBootstrap(b *testing.B) {
	const n = 100_000
	cells, clock := shared(n)
	trie := NewTrie(testSeed)
	for _, c := range cells {
		trie.Insert(c)
	}
	all := Snapshot{Data: trie.Snapshot(), Clock: clock}
	b.ResetTimer()
	defer reportCPU(b, cputime.Used())
	for range b.N {
		sides, rounds := exchange(b, Snapshot{Data: NewTrie(testSeed), Clock: crdt.NewClock()}, all, 64<<10)
		if len(sides[0].provided) != n {
			b.Fatal("incomplete")
		}
		b.SetBytes(int64(rounds[0].Stats().ReceivedBytes))
	}
}

// A trie that has grown and shrunk again finds a difference as cheaply as a freshly
// built one, and does not keep many more nodes.
func TestBudgetAfterResizing(t *testing.T) {
	const most, least = 60_000, 3_000
	cells, _ := shared(most)
	grown, fresh := NewTrie(testSeed), NewTrie(testSeed)
	for _, c := range cells {
		grown.Insert(c)
	}
	for i, c := range cells {
		if i%(most/least) == 0 {
			fresh.Insert(c)
		} else if !grown.Remove(c) {
			t.Fatal("Remove did not find the cell")
		}
	}
	if grown.Root() != fresh.Root() {
		t.Fatal("sums depend on the history")
	}
	var leaves func(n *node) (count int)
	leaves = func(n *node) (count int) {
		if n.kids == nil {
			return 1
		}
		for i := range n.kids.nodes {
			count += leaves(&n.kids.nodes[i])
		}
		return count
	}
	if a, b := leaves(&grown.root), leaves(&fresh.root); a > 5*b { // an inner node keeps its 16 children until it has at most 16 items
		t.Errorf("%d and %d leaves for %d cells", a, b, least)
	}
	_, clock := shared(most)
	cost := func(trie *Trie) int {
		old := Snapshot{Data: trie.Snapshot(), Clock: clock.Clone()}
		was := cells[0]
		is := *was
		is.Dot = crdt.Dot{Inc: testIncs[0], Seq: most + 1}
		later := clock.Clone()
		later.Add(crdt.Span{Inc: is.Dot.Inc, Lo: is.Dot.Seq, Hi: is.Dot.Seq})
		trie.Remove(was)
		trie.Insert(&is)
		_, rounds := exchange(t, old, Snapshot{Data: trie.Snapshot(), Clock: later}, 64<<10)
		return overhead(rounds[0])
	}
	if a, b := cost(grown), cost(fresh); a != b || a > 1<<10 {
		t.Errorf("one difference costs %d B after shrinking, %d B in a trie of that size", a, b)
	}
}
