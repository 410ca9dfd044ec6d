// Package minimize reduces a failing list of test inputs by delta debugging.
package minimize

import "slices"

// List returns a subset of items for which fails is still true, and from which no
// single item can be removed (Zeller and Hildebrandt, "Simplifying and Isolating
// Failure-Inducing Input", 2002, §3.2). The full list must fail. If both halves fail,
// the later one is kept, because the latest events usually explain a failure best.
func List[T any](items []T, fails func([]T) bool) []T {
	for parts := 2; len(items) > 0; {
		parts = min(parts, len(items))
		smaller := false
		for i := range parts {
			from, to := len(items)*i/parts, len(items)*(i+1)/parts
			if rest := slices.Concat(items[:from], items[to:]); fails(rest) {
				items, smaller = rest, true
				break
			}
		}
		switch {
		case smaller:
			parts = max(parts-1, 2)
		case parts == len(items):
			return items
		default:
			parts *= 2
		}
	}
	return items
}
