// Package shrink releases the memory of maps and slices that were once much larger than
// they are now. Go's own maps and slices keep the memory of their peak size.
//
// The contents are copied when less than a quarter of the peak size remains, so the
// amortized cost of a removal is constant.
package shrink

import (
	"iter"
	"maps"
)

// minPeak is the size below which the unused memory is not worth a copy.
const minPeak = 256

func oversized(size, peak int) bool { return peak >= minPeak && size < peak/4 }

// Slice returns s, or a copy with a smaller capacity if most of the capacity of s is
// unused. Call it after removing elements.
func Slice[S ~[]E, E any](s S) S {
	if !oversized(len(s), cap(s)) {
		return s
	}
	return append(make(S, 0, 2*len(s)), s...)
}

// A Map is a map that releases memory as its entries are deleted. The zero value is an
// empty map. It is not safe for concurrent use.
type Map[K comparable, V any] struct {
	entries map[K]V
	peak    int // highest length since entries was allocated
}

// Len returns the number of entries.
func (m *Map[K, V]) Len() int { return len(m.entries) }

// Get returns the value of key, or the zero value if key is absent.
func (m *Map[K, V]) Get(key K) V { return m.entries[key] }

// Has reports whether key is present.
func (m *Map[K, V]) Has(key K) bool {
	_, ok := m.entries[key]
	return ok
}

// Set sets the value of key.
func (m *Map[K, V]) Set(key K, value V) {
	if m.entries == nil {
		m.entries = make(map[K]V)
	}
	m.entries[key] = value
	m.peak = max(m.peak, len(m.entries))
}

// Delete removes key if it is present.
func (m *Map[K, V]) Delete(key K) {
	delete(m.entries, key)
	if n := len(m.entries); oversized(n, m.peak) {
		entries := make(map[K]V, n) // maps.Clone would keep the size of the table
		maps.Copy(entries, m.entries)
		m.entries, m.peak = entries, n
	}
}

// Keys yields the keys in no particular order. The map must not be modified during the
// iteration.
func (m *Map[K, V]) Keys() iter.Seq[K] { return maps.Keys(m.entries) }

// Values is like Keys, but yields the values.
func (m *Map[K, V]) Values() iter.Seq[V] { return maps.Values(m.entries) }
