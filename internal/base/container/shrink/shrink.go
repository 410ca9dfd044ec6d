// Package shrink releases the memory of maps and slices that were once much larger than
// they are now. Go's own maps and slices keep the memory of their peak size.
//
// The contents are copied when less than a quarter of the peak size remains, so the
// amortized cost of a removal is constant.
package shrink

import (
	"iter"
	"maps"
	"slices"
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

// A Map is a map that releases memory as its entries are deleted. It allocates nothing for a
// single entry, where Go's map takes about 200 bytes. The zero value is an empty map. It is not
// safe for concurrent use.
type Map[K comparable, V any] struct {
	// The only entry is stored in these fields until a second one is added.
	single bool
	key    K
	value  V

	entries map[K]V // nil while single is set
	peak    int     // highest length since entries was allocated
}

// Len returns the number of entries.
func (m *Map[K, V]) Len() int {
	if m.single {
		return 1
	}
	return len(m.entries)
}

// Get returns the value of key, or the zero value if key is absent.
func (m *Map[K, V]) Get(key K) V {
	if m.single && key == m.key {
		return m.value
	}
	return m.entries[key]
}

// Has reports whether key is present.
func (m *Map[K, V]) Has(key K) bool {
	_, ok := m.entries[key]
	return ok || m.single && key == m.key
}

// Set sets the value of key.
func (m *Map[K, V]) Set(key K, value V) {
	if m.entries == nil {
		if !m.single || key == m.key {
			m.single, m.key, m.value = true, key, value
			return
		}
		*m = Map[K, V]{entries: map[K]V{m.key: m.value}}
	}
	m.entries[key] = value
	m.peak = max(m.peak, len(m.entries))
}

// Delete removes key if it is present.
func (m *Map[K, V]) Delete(key K) {
	if m.single && key == m.key {
		*m = Map[K, V]{}
	}
	delete(m.entries, key)
	if n := len(m.entries); oversized(n, m.peak) {
		entries := make(map[K]V, n) // maps.Clone would keep the size of the table
		maps.Copy(entries, m.entries)
		m.entries, m.peak = entries, n
	}
}

// Keys yields the keys in no particular order. The map must not be modified during the
// iteration.
//
// It is not a method, because every package that imports a type with a Map in it compiles all methods.
func Keys[K comparable, V any](m *Map[K, V]) iter.Seq[K] {
	if m.single {
		return slices.Values([]K{m.key})
	}
	return maps.Keys(m.entries)
}

// Values is like Keys, but yields the values.
func Values[K comparable, V any](m *Map[K, V]) iter.Seq[V] {
	if m.single {
		return slices.Values([]V{m.value})
	}
	return maps.Values(m.entries)
}
