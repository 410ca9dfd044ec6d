// Package coldsort sorts slices of structs outside hot paths.
//
// The compiler instantiates [slices.SortFunc] once for each struct type, which adds about
// 20 KB to every program that embeds a node. The functions here share the single
// implementation in package sort instead. They are slower, and they allocate. Slices of
// pointers share one instance anyway, so use package slices for those.
package coldsort

import (
	"iter"
	"slices"
	"sort"
)

// SortFunc is like [slices.SortFunc].
func SortFunc[E any](s []E, cmp func(a, b E) int) {
	sort.Slice(s, func(i, j int) bool { return cmp(s[i], s[j]) < 0 })
}

// SortStableFunc is like [slices.SortStableFunc].
func SortStableFunc[E any](s []E, cmp func(a, b E) int) {
	sort.SliceStable(s, func(i, j int) bool { return cmp(s[i], s[j]) < 0 })
}

// SortedFunc is like [slices.SortedFunc].
func SortedFunc[E any](seq iter.Seq[E], cmp func(a, b E) int) []E {
	s := slices.Collect(seq)
	SortFunc(s, cmp)
	return s
}
