// Package shrink minimizes failures by delta debugging. [Minimal] reduces any list of
// inputs, and [History] reduces a history to the fewest operations that its checker
// still rejects.
package shrink

import "github.com/meshkv/meshkv/internal/testutil/minimize"

// Minimal returns a subset of items for which fails is still true, and from which no
// single item can be removed. The full list must fail.
func Minimal[T any](items []T, fails func([]T) bool) []T { return minimize.List(items, fails) }
