package reconcile

import (
	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/crdt"
)

// A Sum is a digest of a set: the sum of the items' hashes modulo 2⁶⁴, and the
// number of items. Equal sets have equal sums, and different sets collide with
// probability 2⁻⁶⁴.
type Sum struct{ Hash, Count uint64 }

func (s *Sum) add(hash uint64)    { s.Hash += hash; s.Count++ }
func (s *Sum) remove(hash uint64) { s.Hash -= hash; s.Count-- }

// A Root holds the digests of a replica's live cells and of its clock. Replicas with
// equal roots are in sync. Pending removals need no digest, because equal clocks imply
// equal pending removals.
type Root struct{ Data, Clock Sum }

// mix is a bijection of 64 bits in which every input bit affects every output
// bit (the finalizer of SplitMix64, Steele et al. 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// keyHash hashes the key and path of c. They are hashed separately, so that ("ab", "c")
// and ("a", "bc") do not collide.
func keyHash(seed uint64, c *crdt.Cell) uint64 {
	h := mix(xxhash.Sum64String(c.Key) ^ seed)
	if c.Path != "" {
		h = mix(h + xxhash.Sum64String(c.Path))
	}
	return h
}

// DataHash returns the position of c in the [Trie], and the hash of c.
//
// The upper half of the position depends only on the key and path, so the old and new
// cell of an overwrite fall in the same leaf. The lower half comes from the cell's
// hash, so a key with many cells can still be split across leaves. The value is not
// hashed, because the dot already identifies the write.
func DataHash(seed uint64, c *crdt.Cell) (pos, hash uint64) {
	return dataHash(keyHash(seed, c), c.Dot)
}

// dataHash is like DataHash, but takes the cell's keyHash and dot.
func dataHash(key uint64, d crdt.Dot) (pos, hash uint64) {
	hash = mix(mix(mix(key+0x9e3779b97f4a7c15)+uint64(d.Inc)) + d.Seq)
	return positionOf(key, hash), hash
}

// positionOf returns the position of the cell with the given keyHash and hash.
func positionOf(key, hash uint64) uint64 { return key&^(1<<32-1) | hash>>32 }

// EntryHash returns the hash of e, the clock entry for the incarnation inc.
func EntryHash(seed uint64, inc crdt.Inc, e crdt.Entry) uint64 {
	h := mix(mix(seed+0xd1b54a32d192ed03)+uint64(inc)) + e.Prefix
	if e.Closed {
		h = ^h
	}
	if e.Sealed {
		h += 0x9e3779b97f4a7c15
	}
	h = mix(h)
	for _, iv := range e.Islands {
		h = mix(mix(h+iv.Lo) + iv.Hi)
	}
	return h
}

// ClockRoot returns the digest of all entries of c. It scans the whole clock, so use a
// [ClockSum] if the digest is needed often.
func ClockRoot(seed uint64, c *crdt.Clock) Sum {
	var s Sum
	for inc, e := range c.All() {
		s.add(EntryHash(seed, inc, e))
	}
	return s
}

// A ClockSum maintains the [ClockRoot] of a clock incrementally, as its entries change.
type ClockSum struct {
	seed   uint64
	hashes map[crdt.Inc]uint64
	sum    Sum
}

// NewClockSum returns a ClockSum initialized with the current entries of c.
func NewClockSum(seed uint64, c *crdt.Clock) *ClockSum {
	s := &ClockSum{seed: seed, hashes: make(map[crdt.Inc]uint64, c.Len())}
	for inc, e := range c.All() {
		s.Update(inc, e)
	}
	return s
}

// Update sets the entry for inc to e. The zero Entry removes it.
func (s *ClockSum) Update(inc crdt.Inc, e crdt.Entry) {
	if old, ok := s.hashes[inc]; ok {
		s.sum.remove(old)
	}
	if isEmptyEntry(e) {
		delete(s.hashes, inc)
		return
	}
	h := EntryHash(s.seed, inc, e)
	s.hashes[inc] = h
	s.sum.add(h)
}

// Root returns the current digest of the clock.
func (s *ClockSum) Root() Sum { return s.sum }

// Swap returns what the clock digest sum would be if the entry for inc changed from was
// to now. It does not modify s.
func (s *ClockSum) Swap(sum Sum, inc crdt.Inc, was, now crdt.Entry) Sum {
	if !isEmptyEntry(was) {
		sum.remove(EntryHash(s.seed, inc, was))
	}
	if !isEmptyEntry(now) {
		sum.add(EntryHash(s.seed, inc, now))
	}
	return sum
}

func isEmptyEntry(e crdt.Entry) bool {
	return e.Prefix == 0 && len(e.Islands) == 0 && !e.Closed && !e.Sealed
}
