package machine

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestCountAgreesWithScan(t *testing.T) {
	keys := rapid.SampledFrom(strings.Fields("a b c d e f g h"))
	rapid.Check(t, func(t *rapid.T) {
		r := newReplicaPair(t)
		r.must(puts("a", "b", "c", "d", "e", "f"))
		for range rapid.IntRange(0, 12).Draw(t, "commands") {
			if key := keys.Draw(t, "key"); rapid.Bool().Draw(t, "put") {
				r.must(puts(key))
			} else {
				r.must(&Txn{Then: []Op{&Delete{Span: Span{Key: key}}}})
			}
		}
		v := r.m.View()
		get := Get{Span: Span{Key: keys.Draw(t, "first"), End: rapid.OneOf(keys, rapid.Just(unbounded)).Draw(t, "end")}}
		for get.Revision = range v.revision + 1 {
			get.NoEntries = false
			listed, _ := v.Range(&get)
			get.NoEntries = true
			if counted, err := v.Range(&get); err != nil || int(counted.Count) != len(listed.Entries) {
				t.Fatalf("revision %d: got %d and error %v, want %d", get.Revision, counted.Count, err, len(listed.Entries))
			}
		}
	})
}
