package cells

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

func TestConflictsFollowTheCells(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := New()
		var live []*crdt.Cell
		for seq := range uint64(60) {
			c := &crdt.Cell{
				Key: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "key"), Dot: crdt.Dot{Inc: 1, Seq: seq + 1},
				HLC:   crdt.HLC(rapid.IntRange(1, 3).Draw(t, "time")),
				Kind:  rapid.SampledFrom([]crdt.Kind{crdt.KindRegister, crdt.KindSet}).Draw(t, "kind"),
				Flags: rapid.SampledFrom([]crdt.Flags{0, 0, crdt.FlagAnnotation}).Draw(t, "flags"),
			}
			switch i, step := rapid.IntRange(0, len(live)).Draw(t, "cell"), rapid.IntRange(0, 3).Draw(t, "step"); {
			case i == len(live) || step > 1:
				x.Add(c)
				live = append(live, c)
			case step == 0:
				x.Remove(live[i])
				live = slices.Delete(live, i, i+1)
			default:
				c.Key = live[i].Key
				x.Replace(live[i], c)
				live[i] = c
			}
			for _, key := range []string{"a", "b"} {
				values := slices.DeleteFunc(slices.Clone(live), func(c *crdt.Cell) bool { return c.Key != key || !isValue(c) })
				if x.HasConflict(key) != (len(values) > 1) {
					t.Fatalf("key %s has %d values, but HasConflict is %t", key, len(values), x.HasConflict(key))
				}
			}
		}
	})
}
