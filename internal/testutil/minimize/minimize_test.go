package minimize

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// List returns exactly the required items, wherever they are in the list.
func TestListFindsWhatIsNeeded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		items := make([]int, rapid.IntRange(0, 60).Draw(t, "items"))
		for i := range items {
			items[i] = i
		}
		needed := slices.DeleteFunc(slices.Clone(items), func(int) bool { return rapid.IntRange(0, 7).Draw(t, "needed") > 0 })
		got := List(items, func(some []int) bool {
			return !slices.ContainsFunc(needed, func(n int) bool { return !slices.Contains(some, n) })
		})
		if !slices.Equal(got, needed) {
			t.Fatalf("List = %v, want %v", got, needed)
		}
	})
}

// For any predicate, the result of List fails, and passes if any one item is
// removed.
func TestListIsOneMinimal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		items := rapid.SliceOfN(rapid.IntRange(0, 9), 1, 30).Draw(t, "items")
		modulus, most := rapid.IntRange(2, 5).Draw(t, "modulus"), rapid.IntRange(0, 20).Draw(t, "most")
		fails := func(some []int) bool {
			sum := 0
			for _, n := range some {
				sum += n
			}
			return sum > most && sum%modulus != 0 || len(some) == len(items)
		}
		left := List(items, fails)
		if !fails(left) {
			t.Fatalf("%v passes", left)
		}
		for i := range left {
			if rest := slices.Delete(slices.Clone(left), i, i+1); fails(rest) {
				t.Fatalf("%v fails, and so does %v", left, rest)
			}
		}
	})
}
