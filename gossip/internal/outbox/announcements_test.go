package outbox

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
)

func TestAnnouncementsMatchSet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var a Announcements
		var want crdt.Dots
		flushed := false
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			seq := rapid.Uint64Range(1, 9).Draw(t, "seq")
			sp := crdt.Span{Inc: crdt.Inc(rapid.IntRange(1, 3).Draw(t, "writer")), Lo: seq, Hi: seq}
			switch rapid.IntRange(0, 7).Draw(t, "step") {
			case 0:
				a.Remove(crdt.Dots{sp})
				want = dotset.Minus(want, crdt.Dots{sp})
			case 1:
				same, others := dotset.Split(want, func(inc crdt.Inc) bool { return inc == sp.Inc })
				if got := a.ExtractWriters(crdt.Dots{sp}); !slices.Equal(got, same) {
					t.Fatalf("extracted %v, want %v", got, same)
				}
				want = others
			case 2:
				a.Flush()
				flushed = true
			case 3:
				got, _ := a.Take()
				if flushed && !slices.Equal(got, want) || !flushed && len(got) > 0 {
					t.Fatalf("took %v of %v; flushed: %v", got, want, flushed)
				}
				want = dotset.Minus(want, got)
			default:
				a.Add(0, sp, 100)
				want = want.With(sp)
			}
			flushed = flushed && len(want) > 0
			if _, waits := a.Waiting(); a.Pending() != flushed || waits != (len(want) > 0 && !flushed) {
				t.Fatalf("%+v has %v; flushed: %v", a, want, flushed)
			}
		}
	})
}
