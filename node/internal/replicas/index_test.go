package replicas

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/node/holdings"
)

func TestIndexMatchesAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x, model := NewIndex(), make(map[string]*Replica)
		for _, name := range rapid.SliceOf(rapid.SampledFrom([]string{"a", "b", "c", "d"})).Draw(t, "names") {
			if rapid.Bool().Draw(t, "delete") {
				x.Delete(name)
				delete(model, name)
			} else {
				model[name] = &Replica{ID: holdings.ID{Name: name}}
				x.Store(name, model[name])
			}
			var want []*Replica
			for _, name := range slices.Sorted(maps.Keys(model)) {
				want = append(want, model[name])
			}
			if got, _ := x.Load(name); got != model[name] || !slices.Equal(x.All(), want) || x.Size() != len(want) {
				t.Fatalf("after a change of %s: got %v, want %v", name, x.All(), want)
			}
			clear(x.All()) // callers may modify the result
		}
	})
}
