package cells

import (
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// Load adds the cells of the given full blocks to an index that has never had any cells and
// has no readers yet. It is several times faster than calling Add for each cell: the index
// shares the blocks, and builds each of its structures at the final size.
func (x *Index) Load(blocks []*cellblock.Block) {
	if len(blocks) == 0 {
		return
	}
	keys := make([]sortKey, 0, len(blocks)*slabCells)
	first := make([]ref, len(blocks))
	for n, b := range blocks {
		first[n] = x.cells.putBlock(b)
		for i := range ref(slabCells) {
			keys = append(keys, sortKey(first[n]+i))
		}
	}
	var sorting sync.WaitGroup
	sorting.Go(func() { x.keys.sort(keys, 0) })
	x.newest.reserve(len(keys))
	var repeated []ref
	for n, b := range blocks {
		repeated = append(repeated, x.indexBlock(b, first[n])...)
	}
	sorting.Wait()

	// A key with several cells must not have any in a block, so Add takes over.
	siblings := make([]*crdt.Cell, len(repeated))
	for i, r := range repeated {
		siblings[i] = x.cells.get(r)
		x.cells.drop(r)
	}
	if len(repeated) > 0 {
		keys = slices.DeleteFunc(keys, func(k sortKey) bool { return x.cells.locate(ref(k)) == location{} })
	}
	x.keys.load(keys)
	for _, c := range siblings {
		x.Add(c)
	}
}

// indexBlock adds the cells of b, whose refs start at first, to the indexes by key and by dot.
// It skips the cells whose key is already present, and returns their refs.
func (x *Index) indexBlock(b *cellblock.Block, first ref) (repeated []ref) {
	x.Warm(slabCells, b.Key)
	var c crdt.Cell
	var bytes int64
	for i := range slabCells {
		r := first + ref(i)
		if b.View(i, &c); x.newest.Find(c.Key) != 0 {
			repeated = append(repeated, r)
			continue
		}
		x.newest.insertReserved(c.Key, r)
		x.dots.add(c.Dot, r)
		bytes += Bytes(&c)
		x.updateOverhead(&c)
	}
	x.len.Add(int64(slabCells - len(repeated)))
	x.bytes.Add(bytes)
	return repeated
}

// A sortKey holds a ref in its lower half, and a hint of the ref's key in its upper half.
// Sorting these numbers is much faster than comparing keys that are scattered in memory.
type sortKey uint64

// load fills the empty index o with the given refs, whose keys must be distinct and sorted.
func (o *ordered) load(keys []sortKey) {
	o.n = len(keys)
	var prev *orderedLeaf
	for part := range slices.Chunk(keys, leafCells) {
		l := newLeaf("", nil)
		for _, k := range part {
			l.refs = append(l.refs, ref(k))
		}
		if prev != nil {
			l.fence = fenceBetween(o.key(prev.refs[leafCells-1]), o.key(l.refs[0]))
		}
		o.rebuildHints(l, nil, 0)
		fencesOf(o).Set(l.fence, l)
		prev = l
	}
}

// sort sorts refs whose keys are equal in their first skip bytes, if padded with zeros. It is
// a radix sort with hints as its digits. It only reads the slab.
func (o *ordered) sort(keys []sortKey, skip int) {
	longest := 0
	for i, k := range keys {
		key := o.key(ref(k))
		keys[i], longest = sortKey(hint(key, skip))<<32|sortKey(ref(k)), max(longest, len(key))
	}
	if longest <= skip { // the keys differ only in their number of trailing zeros
		slices.SortFunc(keys, func(a, b sortKey) int { return strings.Compare(o.key(ref(a)), o.key(ref(b))) })
		return
	}
	slices.Sort(keys)
	for len(keys) > 0 {
		n := 1
		for n < len(keys) && keys[n]>>32 == keys[0]>>32 {
			n++
		}
		if n > 1 {
			o.sort(keys[:n], skip+4)
		}
		keys = keys[n:]
	}
}
