package cells

import "github.com/meshkv/meshkv/crdt"

// warmBatch is the number of keys that Warm prefetches together.
const warmBatch = 32

// Warm prefetches the memory that updating n keys will touch. It has no visible effect.
//
// The steps of one lookup depend on each other, and each is usually a cache miss. Warm
// performs the same step for many keys in a row so that the CPU overlaps the misses.
// This is why a batch is cheaper than the same number of single updates.
func (x *Index) Warm(n int, key func(i int) string) {
	for at := 0; at < n; at += warmBatch {
		x.warm(min(n-at, warmBatch), func(i int) string { return key(at + i) })
	}
}

// warm prefetches at most warmBatch keys, with one loop per lookup step.
func (x *Index) warm(n int, key func(i int) string) {
	var hashes [warmBatch]uint32
	var refs [warmBatch]ref
	var cells [warmBatch]location
	var dots [warmBatch]crdt.Dot
	var pages [warmBatch]*dotPage
	slots := x.newest.slots.Load()
	for i := range n {
		hashes[i] = x.newest.hashOf(key(i))
		slots.at(slots.homeSlot(hashes[i])).load()
	}
	for i := range n {
		refs[i] = slots.first(hashes[i])
	}
	for i := range n {
		cells[i] = x.cells.locate(refs[i])
	}
	sum := 0
	for i := range n {
		if l := cells[i]; l != (location{}) {
			dots[i] = l.dot()
			sum += int(l.key()[0])
		}
	}
	for i := range n {
		pages[i] = x.dots.page(dots[i])
	}
	for i := range n {
		if p := pages[i]; p != nil {
			if at, has := p.slot(dots[i].Seq); has {
				sum += int(p.refs[at])
			}
		}
	}
	x.warmed = sum
}

// first returns the ref in the first slot with hash h, or 0.
func (a *slotArray) first(h uint32) ref {
	for i := a.homeSlot(h); ; i = a.after(i) {
		if hash, r := a.at(i).load(); hash == h || hash == 0 {
			return r
		}
	}
}
