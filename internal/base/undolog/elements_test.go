package undolog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// commit applies one op without recording it.
func (n *testNode) commit(change func(d *crdt.Draft) error) {
	d := n.replica.Draft(crdt.HLCAt(n.now), func(*crdt.Cell) bool { return true })
	if err := change(d); err != nil {
		n.t.Fatal(err)
	}
	n.replica.Commit(d)
}

// The timeline of each element has the steps that the timeline of the key has for it, also if the
// elements are read in several pages.
func TestSplitEqualsWholeTimeline(t *testing.T) {
	first := tier.Seed(t)
	for seed := range tier.Size[uint64](20, 500) {
		rng := rand.New(rand.NewPCG(first+seed, 0))
		n := newTestNode(t, 1)
		q := Query{AtMs: n.now + rng.Int64N(20), Prefix: "k0"}
		for range 60 {
			n.now++
			for range 1 + rng.IntN(3) { // a record may add and remove the same cell
				n.commit(func(d *crdt.Draft) (err error) {
					switch element := fmt.Sprint(rng.IntN(12)); rng.IntN(12) {
					case 0:
						return d.Delete("k0")
					case 1:
						return d.Expire("k0", 1<<40)
					case 2, 3, 4:
						_, err = d.SetRemove("k0", element)
						return err
					default:
						return d.SetAdd("k0", element, crdt.Lifetime{})
					}
				})
			}
			n.record(false)
		}
		_, _, err := n.log.Keys(t.Context(), q, "k0", true, n, func(whole *Timeline) (bool, error) {
			want := stepsByElement(whole)
			elements, err := whole.Split(t.Context(), func(Step) {})
			if err != nil {
				return false, err
			}
			var got []string
			for more := true; more; {
				more = false
				for element := range elements.Rest() {
					got = append(got, stepsByElement(element)...)
					if more = rng.IntN(3) == 0; more {
						break
					}
				}
				ticket := elements.Suspend()
				if elements = n.log.Resume(q, "k0", ticket); elements == nil || n.log.Resume(q, "k0", ticket) != nil {
					t.Fatal("a ticket must be valid exactly once")
				}
			}
			defer elements.Close()
			if !slices.Equal(got, want) || len(want) == 0 {
				t.Errorf("seed %d: got\n%s\nwant\n%s", first+seed, strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
			return true, elements.Err()
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// stepsByElement rewinds t, and lists when each cell of an element has appeared or vanished.
func stepsByElement(t *Timeline) (events []string) {
	note := func(cells, others []*crdt.Cell, event string) {
		for _, c := range cells {
			if isElement(c) && !slices.ContainsFunc(others, func(o *crdt.Cell) bool { return o.Dot == c.Dot }) {
				events = append(events, fmt.Sprint(c.Path, " ", c.Dot, event))
			}
		}
	}
	after := t.Cells()
	note(after, nil, " is live")
	for s, ok := t.Back(); ok; s, ok = t.Back() {
		before := t.Cells()
		note(after, before, fmt.Sprint(" added at ", s.AtMs))
		note(before, after, fmt.Sprint(" removed at ", s.AtMs))
		after = before
	}
	slices.Sort(events)
	return events
}

// The list of changes holds only some cells of a large set, but has all of them for the time when
// the set was small.
func TestChangesOfSetThatHasGrown(t *testing.T) {
	n := newTestNode(t, 1)
	q := Query{AtMs: n.now, Prefix: "k0"}
	var cells []*crdt.Cell
	const size = 300 * MaxCells
	for i := range size {
		n.now++
		cells = append(cells, &crdt.Cell{Key: "k0", Kind: crdt.KindSet, Path: fmt.Sprint(i), Dot: crdt.Dot{Inc: 1, Seq: uint64(i + 1)}, HLC: crdt.HLCAt(n.now)})
		n.log.Append(&crdt.Changes{Added: cells[i:]}, Source{NowMs: n.now})
	}
	slices.Reverse(cells) // the oldest cells return first on the way back
	n.log.Append(&crdt.Changes{Removed: cells}, Source{NowMs: n.now + 1})
	sizeAfter := size
	_, _, err := n.log.Changes(t.Context(), q, nil, 2*size, n, func(c Change) bool {
		if c.AtMs > n.now {
			return true
		}
		if c.LargeAfter != (sizeAfter > MaxCells) || !c.LargeAfter && len(c.After) != sizeAfter {
			t.Fatalf("got %d of %d cells, large: %v", len(c.After), sizeAfter, c.LargeAfter)
		}
		sizeAfter--
		return true
	})
	if err != nil || sizeAfter != 0 {
		t.Errorf("%d changes are missing: %v", sizeAfter, err)
	}
}

// oneKey is a Live with the cells of a single key.
type oneKey []*crdt.Cell

func (k oneKey) Cells(string) []*crdt.Cell { return k }

func (k oneKey) AppendCells(cells []*crdt.Cell, _, _ string) ([]*crdt.Cell, string) {
	return append(cells, k...), ""
}

// BenchmarkSplit reads a set that was deleted and then written again. The time per element should
// hardly depend on the size.
func BenchmarkSplit(b *testing.B) {
	for _, size := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			n := newTestNode(b, 1)
			q := Query{AtMs: n.now, Prefix: "k0"}
			var cells oneKey
			for i := range 2 * size {
				cells = append(cells, crdt.Cell{Key: "k0", Kind: crdt.KindSet, Path: fmt.Sprint("member-", i%size), Dot: crdt.Dot{Inc: 1, Seq: uint64(i + 1)}}.Pack())
			}
			for part := range slices.Chunk(cells[:size], 1000) {
				n.log.Append(&crdt.Changes{Removed: part}, Source{NowMs: n.now + 1})
				n.log.Flush()
			}
			live := slices.Clone(cells[size:])
			for part := range slices.Chunk(live, 1000) {
				n.log.Append(&crdt.Changes{Added: part}, Source{NowMs: n.now + 2})
				n.log.Flush()
			}
			for b.Loop() {
				_, _, err := n.log.Keys(b.Context(), q, "k0", true, live, func(t *Timeline) (bool, error) {
					elements, err := t.Split(b.Context(), func(Step) {})
					if err != nil {
						return false, err
					}
					defer elements.Close()
					for element := range elements.All() {
						element.Rewind()
					}
					return true, elements.Err()
				})
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*size), "ns/element")
		})
	}
}
