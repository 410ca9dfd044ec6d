package cells

import (
	"slices"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

// The paths of two cells that count toward crdt.RepairOverhead.
const (
	baselinePath   = "b"
	checkpointPath = "t\xff\xff\xff\xff\xff\xff\xff\xff\x80\x00\x00\x00\x00\x00\x00\x00"
)

// Index returns the same results as crdt.MapCells, with the newest cell first.
func TestIndexEqualsMapCells(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x, model := New(), crdt.NewMapCells()
		var live []*crdt.Cell
		seq := uint64(0)
		cell := func() *crdt.Cell {
			seq++
			return &crdt.Cell{
				Key:   rapid.SampledFrom([]string{"a", "a", "b", "c"}).Draw(t, "key"),
				Path:  rapid.SampledFrom([]string{"", "p", "pq", "r", baselinePath, checkpointPath}).Draw(t, "path"),
				Kind:  rapid.SampledFrom([]crdt.Kind{crdt.KindSet, crdt.KindCounter}).Draw(t, "kind"),
				Dot:   crdt.Dot{Inc: 1, Seq: seq},
				HLC:   crdt.HLC(rapid.IntRange(0, 3).Draw(t, "hlc")),
				Value: make([]byte, rapid.IntRange(0, 3).Draw(t, "size")),
			}
		}
		take := func() *crdt.Cell {
			i := rapid.IntRange(0, len(live)-1).Draw(t, "which")
			c := live[i]
			live = slices.Delete(live, i, i+1)
			return c
		}
		for range rapid.IntRange(1, 120).Draw(t, "steps") {
			switch what := rapid.SampledFrom([]int{0, 0, 0, 1, 2}).Draw(t, "what"); {
			case what == 0 || len(live) == 0:
				c := cell()
				x.Add(c)
				model.Add(c)
				live = append(live, c)
			case what == 1:
				c := take()
				x.Remove(c)
				model.Remove(c)
			default:
				old, c := take(), cell()
				c.Key = old.Key
				x.Replace(old, c)
				model.Replace(old, c)
				live = append(live, c)
			}
			x.Warm(2*warmBatch+3, func(i int) string { return string(rune('a' + i%5)) })
			bytes := int64(0)
			for _, key := range []string{"a", "b", "c"} {
				overhead, _ := crdt.RepairOverhead(model, key, func(*crdt.Cell) bool { return true })
				bytes -= overhead
			}
			for c := range model.All() {
				bytes += Bytes(c)
				if x.ByDot(c.Dot) != c {
					t.Fatalf("ByDot(%v): got %v, want %v", c.Dot, x.ByDot(c.Dot), c)
				}
			}
			if x.Len() != model.Len() || x.bytes.Load() != bytes {
				t.Fatalf("%d cells of %d bytes, want %d of %d", x.Len(), x.bytes.Load(), model.Len(), bytes)
			}
			if n := len(slices.Collect(x.All())); n != model.Len() {
				t.Fatalf("%d cells in all, want %d", n, model.Len())
			}
			for _, key := range []string{"a", "b", "c"} {
				want := slices.SortedFunc(slices.Values(model.ByKey(key)), func(a, b *crdt.Cell) int { return b.Compare(a) })
				if got := x.ByKey(key); !slices.Equal(got, want) {
					t.Fatalf("%s: got %v, want %v", key, got, want)
				}
				if f, want := x.Family(key), sumAll(want); f.Sum() != want {
					t.Fatalf("%s: the sum is %x, want %x", key, f.Sum(), want)
				}
				for _, path := range []string{"", "p", "pq", "r", "s"} {
					got, want := x.ByPath(nil, key, path), model.ByPath(nil, key, path)
					slices.SortFunc(got, crdt.ComparePaths)
					if slices.SortFunc(want, crdt.ComparePaths); !slices.Equal(got, want) {
						t.Fatalf("%s at %q: got %v, want %v", key, path, got, want)
					}
					if got, want := x.Last(key, path, crdt.KindCounter), model.Last(key, path, crdt.KindCounter); got != want {
						t.Fatalf("%s: the last counter up to %q is %v, want %v", key, path, got, want)
					}
					if got, want := slices.Collect(x.Ascend(key, path)), slices.Collect(model.Ascend(key, path)); !slices.Equal(got, want) {
						t.Fatalf("%s from %q: got %v, want %v", key, path, got, want)
					}
				}
				var top *crdt.Cell
				if len(want) > 0 {
					top = want[0]
				}
				var got *crdt.Cell
				x.AscendKeys(key, func(c *crdt.Cell) bool {
					if c.Key == key {
						got = c
					}
					return false
				})
				if got != top {
					t.Fatalf("%s in the ordered index: %v, want %v", key, got, top)
				}
			}
		}
	})
}

func sumAll(cells []*crdt.Cell) (s Sum) {
	for _, c := range cells {
		s = s.Plus(SumOf(c.Dot))
	}
	return s
}

// A concurrent reader always sees a cell that stays live while other cells of its key
// are added and removed, whether the key uses a slice or a cellTree or is switching
// between them.
func TestDescendMissesNoCell(t *testing.T) {
	x := New()
	cell := func(seq uint64, hlc crdt.HLC) *crdt.Cell {
		return &crdt.Cell{Key: "k", Dot: crdt.Dot{Inc: 1, Seq: seq}, HLC: hlc}
	}
	stays := cell(1, 1)
	x.Add(stays)
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				found := false
				x.Descend("k", func(c *crdt.Cell) bool {
					found = found || c == stays
					return !found
				})
				if !found {
					t.Error("Descend missed a cell that was live the whole time")
					return
				}
			}
		})
	}
	seq := uint64(1)
	for round := range 20_000 {
		var cells []*crdt.Cell
		for range 1 + round%(maxSiblingSlice+3) {
			seq++
			c := cell(seq, crdt.HLC(2+seq%5))
			x.Add(c)
			cells = append(cells, c)
		}
		for _, c := range cells {
			x.Remove(c)
		}
	}
	close(stop)
	readers.Wait()
}
