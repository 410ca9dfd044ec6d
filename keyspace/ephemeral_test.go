package keyspace

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// collectField makes r remember a map field that another node has removed, and returns its path.
func collectField(r *ownEphemerals, seq int, fields ...string) string {
	path, _ := crdt.FieldPath(fields...)
	c := &crdt.Cell{Dot: crdt.Dot{Inc: incA, Seq: uint64(1 + seq)}, Key: "k", Path: path, Kind: crdt.KindMap, Flags: crdt.FlagEphemeral}
	r.add(c)
	r.remove(c, false, 0)
	return path
}

// A change to a map field keeps exactly that field and its nested fields from being restored.
func TestRestorableFields(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r ownEphemerals
		want := make(map[string]bool)
		for seq := range 20 {
			fields := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "ab"}), 1, 3).Draw(t, "fields")
			if rapid.Bool().Draw(t, "collected") {
				want[collectField(&r, seq, fields...)] = true
				continue
			}
			r.noteChange(&client.Change{Verb: client.VerbMapRemove, Key: "k", Path: fields})
			field, _ := crdt.FieldPath(fields...)
			maps.DeleteFunc(want, func(path string, _ bool) bool { return strings.HasPrefix(path, field) })
		}
		if len(want) == 0 && len(r.restorable) > 0 {
			t.Fatalf("the index has leaked %v", r.restorable)
		}
		var got []string
		for _, c := range r.take(true) {
			got = append(got, c.Path)
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
			t.Fatalf("restores %q, want %v", got, want)
		}
	})
}

// The owner of a map with 10,000 collected fields writes each of them again.
func BenchmarkRewriteCollectedMap(b *testing.B) {
	const fields = 10_000
	for b.Loop() {
		var r ownEphemerals
		for i := range fields {
			collectField(&r, i, "outer", fmt.Sprint(i))
		}
		for i := range fields {
			r.noteChange(&client.Change{Verb: client.VerbMapPut, Key: "k", Path: []string{"outer", fmt.Sprint(i)}})
		}
	}
}
