package cells

import (
	"maps"
	"math/bits"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

const (
	pageDots        = 512 // sequence numbers covered by one page
	minCompactSlots = 16  // a page with fewer slots is never compacted
)

// A dotIndex finds a live cell by its dot (writer and sequence number), and returns the
// cell's index in the slab (its ref). It is not safe for concurrent use.
//
// A writer issues sequence numbers in order, so the refs are stored in pages of
// consecutive numbers. The newest page stays in the CPU cache, whereas a hash map would
// touch random memory for every new dot. A page has at most about twice as many slots
// as live cells, so old, sparse pages are cheap.
type dotIndex struct {
	incs map[crdt.Inc]*dotPages // no element is empty
	// These fields cache the page of the most recently added dot, which usually holds
	// the next dot too.
	lastInc  crdt.Inc
	lastNum  uint64
	lastPage *dotPage
}

// dotPages holds the pages of one incarnation by seq / pageDots. In a fleet, most have only one.
type dotPages = shrink.Map[uint64, *dotPage]

// A dotPage is a sparse array: refs has one slot for each bit set in mask, in order.
// Removing a cell leaves its slot empty, and the page is compacted when more than half
// of the slots are empty.
type dotPage struct {
	mask [pageDots / 64]uint64
	refs []ref // 0 marks a removed cell
	live int
}

func newDotIndex() *dotIndex { return &dotIndex{incs: make(map[crdt.Inc]*dotPages)} }

func (x *dotIndex) page(d crdt.Dot) *dotPage {
	num := d.Seq / pageDots
	if x.lastPage != nil && x.lastInc == d.Inc && x.lastNum == num {
		return x.lastPage
	}
	if pages := x.incs[d.Inc]; pages != nil {
		return pages.Get(num)
	}
	return nil
}

// slot returns the index in p.refs for seq. If seq has no slot, has is false and i is
// where to insert one.
func (p *dotPage) slot(seq uint64) (i int, has bool) {
	bit := seq % pageDots
	word, rest := bit/64, bit%64
	for _, w := range p.mask[:word] {
		i += bits.OnesCount64(w)
	}
	w := p.mask[word]
	return i + bits.OnesCount64(w&(1<<rest-1)), w>>rest&1 != 0
}

// get returns the ref of the live cell with dot d, or 0.
func (x *dotIndex) get(d crdt.Dot) ref {
	p := x.page(d)
	if p == nil {
		return 0
	}
	if i, has := p.slot(d.Seq); has {
		return p.refs[i]
	}
	return 0
}

// add maps d, which must not be in the index, to r.
func (x *dotIndex) add(d crdt.Dot, r ref) {
	p := x.page(d)
	if p == nil {
		pages := x.incs[d.Inc]
		if pages == nil {
			pages = new(dotPages)
			x.incs[d.Inc] = pages
		}
		p = &dotPage{}
		pages.Set(d.Seq/pageDots, p)
	}
	x.lastInc, x.lastNum, x.lastPage = d.Inc, d.Seq/pageDots, p
	p.live++
	i, has := p.slot(d.Seq)
	if has {
		p.refs[i] = r
		return
	}
	p.set(d.Seq)
	p.refs = slices.Insert(p.refs, i, r)
}

// move changes the ref of d, which must be in the index, to r.
func (x *dotIndex) move(d crdt.Dot, r ref) {
	p := x.page(d)
	i, _ := p.slot(d.Seq)
	p.refs[i] = r
}

func (p *dotPage) set(seq uint64) {
	bit := seq % pageDots
	p.mask[bit/64] |= 1 << (bit % 64)
}

// remove deletes d, which must be in the index.
func (x *dotIndex) remove(d crdt.Dot) {
	p := x.page(d)
	p.live--
	i, _ := p.slot(d.Seq)
	p.refs[i] = 0
	switch {
	case p.live == 0:
		x.drop(d)
	case len(p.refs) >= minCompactSlots && 2*p.live < len(p.refs):
		p.compact()
	}
}

// compact removes the empty slots.
func (p *dotPage) compact() {
	refs := make([]ref, 0, p.live)
	old := p.mask
	p.mask = [pageDots / 64]uint64{}
	i := 0
	for word, w := range old {
		for ; w != 0; w &= w - 1 {
			if r := p.refs[i]; r != 0 {
				refs = append(refs, r)
				p.set(uint64(64*word + bits.TrailingZeros64(w)))
			}
			i++
		}
	}
	p.refs = refs
}

func (x *dotIndex) drop(d crdt.Dot) {
	num := d.Seq / pageDots
	if x.lastInc == d.Inc && x.lastNum == num {
		x.lastPage = nil
	}
	pages := x.incs[d.Inc]
	pages.Delete(num)
	if pages.Len() == 0 {
		delete(x.incs, d.Inc)
	}
}

// Authors implements crdt.Authors.
func (x *Index) Authors() []crdt.Inc { return slices.Collect(maps.Keys(x.dots.incs)) }

// HasCells implements crdt.Authors.
func (x *Index) HasCells(inc crdt.Inc) bool { return x.dots.incs[inc] != nil }

// DotsOf implements crdt.Authors.
func (x *Index) DotsOf(inc crdt.Inc) []crdt.Dot {
	if !x.HasCells(inc) {
		return nil
	}
	var dots []crdt.Dot
	for page := range shrink.Values(x.dots.incs[inc]) {
		for _, r := range page.refs {
			if r != 0 {
				dots = append(dots, x.cells.locate(r).dot())
			}
		}
	}
	return dots
}
