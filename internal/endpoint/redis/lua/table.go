package lua

import (
	"hash/maphash"
	"math"
	"math/bits"
)

// A table has an array part for the keys from 1 to len(array), and a hash part: a chained
// scatter table with Brent's variation (Ierusalimschy et al. 2005, "The implementation of
// Lua 5.0", §4).
//
// A script can observe the layout, through the order of pairs and the length of a table with
// holes. The hash functions, the choice of a free node and the sizes therefore all have to
// be those of Redis.
type table struct {
	array    []value
	nodes    []node // the length is 0 or a power of two
	meta     *table
	free     int32 // the nodes from this index on have keys
	readOnly bool
}

// A node is an entry of the hash part. A removed entry keeps its key until the next resize,
// so that a traversal can continue from it.
type node struct {
	key, value value
	hash       uint32
	next       int32 // 1 + the index of the next node in the chain, or 0
}

// addressSeed is never modified.
var addressSeed = maphash.MakeSeed()

func hashOf(key value) (hash uint32) {
	switch k := key.(type) {
	case string:
		hash = uint32(len(k))
		for i := len(k) - 1; i >= 0; i-- {
			hash ^= hash<<5 + hash>>2 + uint32(k[i])
		}
	case float64:
		if b := math.Float64bits(k); k != 0 { // 0 and -0 are the same key
			hash = uint32(b) + uint32(b>>32)
		}
	case bool:
		if k {
			hash = 1
		}
	case *table, *function:
		hash = uint32(maphash.Comparable(addressSeed, key))
	}
	return hash
}

// home returns the index of the node at which the chain of a key starts.
func (t *table) home(key value, hash uint32) int32 {
	mask := uint32(len(t.nodes) - 1)
	if _, ok := key.(float64); ok {
		return int32(hash % (mask | 1))
	}
	return int32(hash & mask)
}

// find returns the index of the node that has key, or -1.
func (t *table) find(key value, hash uint32) int32 {
	if len(t.nodes) == 0 {
		return -1
	}
	i := t.home(key, hash)
	for i >= 0 && (t.nodes[i].hash != hash || t.nodes[i].key != key) {
		i = t.nodes[i].next - 1
	}
	return i
}

// arrayIndex returns key if it is an integer from 1 to limit, and otherwise 0.
func arrayIndex(key value, limit int) int {
	if n, ok := key.(float64); ok && n >= 1 && n <= float64(limit) && n == float64(int(n)) {
		return int(n)
	}
	return 0
}

// lookup returns the location of a key's value, or nil if the table has none.
func (t *table) lookup(key value) *value {
	if i := arrayIndex(key, len(t.array)); i > 0 {
		return &t.array[i-1]
	}
	if i := t.find(key, hashOf(key)); i >= 0 {
		return &t.nodes[i].value
	}
	return nil
}

func (t *table) get(key value) value {
	if slot := t.lookup(key); slot != nil {
		return *slot
	}
	return nil
}

func (t *table) at(i int) value {
	if i >= 1 && i <= len(t.array) {
		return t.array[i-1]
	}
	return t.get(float64(i))
}

// length returns a border: 0 or the index of an element that is followed by nil.
func (t *table) length() int {
	low, high := 0, len(t.array)
	if high == 0 || t.array[high-1] != nil {
		for low, high = high, high+1; t.at(high) != nil; low, high = high, 2*high {
			if high > math.MaxInt32/2 { // only a contrived table gets here
				for low = 0; t.at(low+1) != nil; {
					low++
				}
				return low
			}
		}
	}
	for high-low > 1 {
		if middle := low + (high-low)/2; t.at(middle) == nil {
			high = middle
		} else {
			low = middle
		}
	}
	return low
}

// next returns the entry that follows key, or the first entry if key is nil. After the last
// entry, it returns a nil key.
func (s *sandbox) next(t *table, key value) (value, value) {
	s.work(1)
	i := arrayIndex(key, len(t.array))
	if i == 0 && key != nil {
		at := t.find(key, hashOf(key))
		if at < 0 {
			s.runtimeError("invalid key to 'next'")
		}
		i = len(t.array) + int(at) + 1
	}
	for ; i < len(t.array); i++ {
		if t.array[i] != nil {
			return float64(i + 1), t.array[i]
		}
	}
	for i -= len(t.array); i < len(t.nodes); i++ {
		if n := &t.nodes[i]; n.value != nil {
			return n.key, n.value
		}
	}
	return nil, nil
}

// insert adds a key that the table lacks, and returns the location of its value. It returns
// nil if the hash part is full.
func (t *table) insert(key value, hash uint32) *value {
	if len(t.nodes) == 0 {
		return nil
	}
	home := t.home(key, hash)
	n := &t.nodes[home]
	if n.value != nil {
		for t.free > 0 && t.nodes[t.free-1].key != nil {
			t.free--
		}
		if t.free == 0 {
			return nil
		}
		spare := &t.nodes[t.free-1]
		if previous := t.home(n.key, n.hash); previous == home {
			spare.next, n.next, n = n.next, t.free, spare
		} else { // the occupant belongs to another chain, and has to move
			for t.nodes[previous].next-1 != home {
				previous = t.nodes[previous].next - 1
			}
			t.nodes[previous].next, *spare, *n = t.free, *n, node{}
		}
	}
	n.key, n.hash = key, hash
	return &n.value
}

// slot returns the location of a key's value for writing, and adds the key if necessary.
func (s *sandbox) slot(t *table, key value) *value {
	if t.readOnly {
		s.runtimeError(textReadOnly)
	}
	if key == nil {
		s.runtimeError("table index is nil")
	} else if n, ok := key.(float64); ok && math.IsNaN(n) {
		s.runtimeError("table index is NaN")
	}
	for {
		if slot := t.lookup(key); slot != nil {
			return slot
		}
		if slot := t.insert(key, hashOf(key)); slot != nil {
			return slot
		}
		s.rehash(t, key) // makes room, so the next iteration is the last
	}
}

const textReadOnly = "Attempt to modify a readonly table"

// set stores a value without metamethods.
func (s *sandbox) set(t *table, key, v value) { *s.slot(t, key) = v }

// rehash resizes t for its entries and one more key. The array part gets the largest power
// of two that is more than half full.
func (s *sandbox) rehash(t *table, extra value) {
	const maxArrayBits = 26
	var integers [maxArrayBits + 1]int // integers[b] counts the keys in (2^(b-1), 2^b]
	total := 0
	count := func(index int) {
		if total++; index > 0 {
			integers[bits.Len(uint(index-1))]++
		}
	}
	count(arrayIndex(extra, 1<<maxArrayBits))
	for i, v := range t.array {
		if v != nil {
			count(i + 1)
		}
	}
	for i := range t.nodes {
		if n := &t.nodes[i]; n.value != nil {
			count(arrayIndex(n.key, 1<<maxArrayBits))
		}
	}
	size, inArray, sum := 0, 0, 0
	for b, n := range integers {
		if sum += n; n > 0 && sum > 1<<b/2 {
			size, inArray = 1<<b, sum
		}
	}
	s.resize(t, size, total-inArray)
}

// resize gives t an array part of the given size, and room for keyed other entries. It
// charges only for growth, because the old parts become garbage at once.
func (s *sandbox) resize(t *table, size, keyed int) {
	array, nodes := t.array, t.nodes
	if keyed > 0 {
		keyed = 1 << bits.Len(uint(keyed-1))
	}
	if size > len(array) {
		s.allocEach(size-len(array), slotCost)
	}
	if keyed > len(nodes) {
		s.allocEach(keyed-len(nodes), nodeCost)
	}
	if t.nodes, t.free = make([]node, keyed), int32(keyed); size != len(array) {
		t.array = make([]value, size)
		copy(t.array, array)
	}
	for i := size; i < len(array); i++ {
		if array[i] != nil {
			s.work(0) // keys that collide make insertions slow
			s.set(t, float64(i+1), array[i])
		}
	}
	for i := len(nodes) - 1; i >= 0; i-- {
		n := &nodes[i]
		if index := arrayIndex(n.key, size); n.value != nil && index > 0 {
			t.array[index-1] = n.value
		} else if n.value != nil {
			s.work(0)
			*t.insert(n.key, n.hash) = n.value
		}
	}
}

// newTable returns an empty table; see resize for the arguments.
func (s *sandbox) newTable(size, keyed int) *table {
	s.alloc(tableCost)
	t := new(table)
	s.resize(t, size, keyed)
	return t
}
