package cells

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A dotIndex matches a map, with both dense and sparse pages, and frees all pages once
// it is empty.
func TestDotIndexEqualsMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	x, model := newDotIndex(), make(map[crdt.Dot]ref)
	var all []crdt.Dot
	check := func() {
		t.Helper()
		for _, d := range all {
			if x.get(d) != model[d] {
				t.Fatalf("%v: got %v, want %v", d, x.get(d), model[d])
			}
		}
	}
	last := ref(0)
	add := func(d crdt.Dot) {
		last++
		x.add(d, last)
		if last%3 == 0 {
			last++
			x.move(d, last)
		}
		model[d] = last
	}
	for i := range 4 * pageDots {
		d := crdt.Dot{Inc: crdt.Inc(1 + i%2), Seq: uint64(1 + i/2)}
		add(d)
		all = append(all, d)
	}
	check()
	rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for i, d := range all {
		x.remove(d)
		delete(model, d)
		if i%97 == 0 || len(model) < 100 {
			check()
		}
		for _, pages := range x.incs {
			for p := range shrink.Values(pages) {
				if len(p.refs) >= minCompactSlots && len(p.refs) > 2*p.live {
					t.Fatalf("got a page of %d slots for %d cells, want at most twice as many", len(p.refs), p.live)
				}
			}
		}
		if i%5 == 0 { // add some dots again, out of order
			add(d)
			if back := all[rng.IntN(i+1)]; model[back] != 0 {
				x.remove(back)
				delete(model, back)
			}
		}
	}
	for d := range model {
		x.remove(d)
		delete(model, d)
	}
	check()
	if len(x.incs) != 0 || x.lastPage != nil {
		t.Errorf("got %d incarnations without cells, want none", len(x.incs))
	}
}

// A slab returns each cell by its ref, also to concurrent readers, and reuses free refs
// before assigning new ones.
func TestSlabEqualsMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	x, model := newSlab(), make(map[ref]*crdt.Cell)
	var wg sync.WaitGroup
	done := make(chan struct{})
	always := x.put(&crdt.Cell{Key: "always"})
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
			}
			if c := x.get(always); c.Key != "always" {
				t.Errorf("got %q, want always", c.Key)
				return
			}
		}
	})
	most := 0
	for i := range 20 * slabCells {
		grow := i < 8*slabCells || i > 16*slabCells
		if c := (&crdt.Cell{}); grow == (rng.IntN(4) > 0) {
			r := x.put(c)
			if model[r] != nil || r == 0 || r == always {
				t.Fatalf("got number %d, want one that is free", r)
			}
			model[r] = c
		} else {
			for r := range model {
				if rng.IntN(3) == 0 {
					x.set(r, c)
					model[r] = c
				} else {
					x.drop(r)
					delete(model, r)
					if x.get(r) != nil {
						t.Fatalf("number %d: got %v, want nothing after drop", r, x.get(r))
					}
				}
				break
			}
		}
		most = max(most, len(model)+1)
		if got, want := len(x.changes), most/slabCells+1; got != want {
			t.Fatalf("got %d chunks for at most %d cells, want %d", got, most, want)
		}
	}
	close(done)
	wg.Wait()
	for r, c := range model {
		if x.get(r) != c {
			t.Fatalf("%d: got %p, want %p", r, x.get(r), c)
		}
	}
	if x.get(0) != nil {
		t.Errorf("number 0: got %v, want nothing", x.get(0))
	}
}

// mapTable wraps a table and its slab in a map-like API.
type mapTable struct{ *table }

func newMapTable() mapTable { return mapTable{newTable(newSlab())} }

func (x mapTable) Store(c *crdt.Cell) {
	if r := x.Find(c.Key); r != 0 {
		x.cells.set(r, c)
		return
	}
	x.Insert(c.Key, x.cells.put(c))
}

func (x mapTable) Delete(key string) {
	r := x.Find(key)
	x.table.Delete(key)
	if r != 0 {
		x.cells.drop(r)
	}
}

// A table matches a map through growth and deletions, and its size stays proportional
// to its contents.
func TestTableEqualsMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	x, model := newMapTable(), make(map[string]*crdt.Cell)
	rebuilds, last := 0, x.slots.Load()
	for i := range 60_000 {
		// Alternate between phases of mostly inserts and mostly deletes.
		key := fmt.Sprint(rng.IntN(3_000))
		if rng.IntN(3) == 0 || i/5_000%2 == 1 && rng.IntN(4) > 0 {
			x.Delete(key)
			delete(model, key)
		} else {
			c := &crdt.Cell{Key: key}
			x.Store(c)
			model[key] = c
		}
		if s := x.slots.Load(); s != last {
			rebuilds, last = rebuilds+1, s
			if 2*x.used > int(s.n) {
				t.Fatalf("step %d: %d of %d slots taken after a rebuild", i, x.used, s.n)
			}
			refs := 0
			for j := range s.n {
				if _, r := s.at(j).load(); r != 0 {
					refs++
				}
			}
			if refs != x.live {
				t.Fatalf("step %d: %d slots with a ref after a rebuild, want %d", i, refs, x.live)
			}
		}
		if n := int(last.n); 4*x.used > 3*n {
			t.Fatalf("step %d: %d of %d slots taken", i, x.used, n)
		}
		if x.live != len(model) {
			t.Fatalf("step %d: %d live, want %d", i, x.live, len(model))
		}
		if got := x.Load(key); got != model[key] {
			t.Fatalf("step %d: %s: got %v, want %v", i, key, got, model[key])
		}
	}
	for i := range 3_000 {
		if key := fmt.Sprint(i); x.Load(key) != model[key] {
			t.Fatalf("%s: got %v, want %v", key, x.Load(key), model[key])
		}
	}
	if rebuilds < 5 {
		t.Errorf("got %d rebuilds, want at least 5", rebuilds)
	}
	for key := range model {
		x.Delete(key)
		if slots := int(x.slots.Load().n); slots > 16*x.live+2*minTableSlots {
			t.Fatalf("got %d slots for %d cells, want at most about 16 times as many", slots, x.live)
		}
	}
}

// During a rebuild, concurrent readers find every key and never see a value go
// backwards.
func TestTableReadersDuringRebuilds(t *testing.T) {
	const stable, writes = 50, 12_000
	x := newMapTable()
	for i := range stable {
		x.Store(&crdt.Cell{Key: fmt.Sprint("stable", i)})
	}
	var wg sync.WaitGroup
	done := make(chan struct{})
	for range 2 {
		wg.Go(func() {
			var seen [stable]uint64
			for i := 0; ; i = (i + 1) % stable {
				select {
				case <-done:
					return
				default:
				}
				c := x.Load(fmt.Sprint("stable", i))
				if c == nil || c.Dot.Seq < seen[i] {
					t.Errorf("stable%d: %+v after %d", i, c, seen[i])
					return
				}
				seen[i] = c.Dot.Seq
			}
		})
	}
	for i := range writes {
		x.Store(&crdt.Cell{Key: fmt.Sprint("key", i%7000)})
		x.Store(&crdt.Cell{Key: fmt.Sprint("stable", i%stable), Dot: crdt.Dot{Inc: 1, Seq: uint64(i) + 1}})
		if i >= 3000 {
			x.Delete(fmt.Sprint("key", (i-3000)%7000))
		}
	}
	close(done)
	wg.Wait()
}

// A rebuild fills the new array from the start, whether it grows, shrinks or keeps its
// size. It touches only the pages that it has reached, plus one at the boundary and one
// for entries that wrapped around.
func TestTableRebuildsInOrder(t *testing.T) {
	const page = 4096 / 8 // slots per memory page
	x := newMapTable()
	kinds := make(map[int]bool) // kinds of rebuild seen, by the sign of new size - old size
	look := func() {
		if x.next == nil {
			return
		}
		pages := make(map[int]bool)
		parts := 0
		for i, part := range x.next.slots.parts {
			if part != nil {
				parts++
			}
			for j := range part {
				if part[j].Load() != 0 {
					pages[(i<<partShift+j)/page] = true
				}
			}
		}
		n, old := int(x.next.slots.n), int(x.slots.Load().n)
		if due := x.next.at*n/old>>partShift + 1; parts > due+2 {
			t.Fatalf("%d parts are made after %d of %d slots, want at most %d", parts, x.next.at, old, due+2)
		}
		if due := x.next.at*n/old/page + 1; len(pages) > due+2 {
			t.Fatalf("%d pages are touched after %d of %d slots, want at most %d of %d", len(pages), x.next.at, old, due+2, n/page)
		}
	}
	oldest := 0
	for i := range 180_000 { // the table grows, churns, and then shrinks
		x.Store(&crdt.Cell{Key: fmt.Sprint(i)})
		keep := 30_000
		if i > 90_000 {
			keep = 1_000
		}
		for range min(2, max(0, i-oldest-keep)) {
			x.Delete(fmt.Sprint(oldest))
			oldest++
		}
		if x.next != nil { // checked on every step: some rebuilds last only a few hundred
			kinds[cmp.Compare(x.next.slots.n, x.slots.Load().n)] = true
		}
		if i%1024 == 0 { // checked rarely: it scans every slot
			look()
		}
	}
	if len(kinds) != 3 {
		t.Errorf("rebuilds of kinds %v, want larger, smaller and as large", kinds)
	}
}
