package feed

import (
	"fmt"
	"reflect"
	"runtime"
	"testing"
	"time"
	"weak"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// tell appends n changes that took effect at the given time.
func (b *fakeKeyspace) tell(n int, at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := Change{Next: &crdt.Cell{Key: "k"}, At: at.UnixMilli()}
	for range n {
		b.Tell(c)
	}
}

func TestTrim(t *testing.T) {
	old := time.Unix(1000, 0)
	now := old.Add(historyAge + time.Second)
	watch := func(t *testing.T, b *fakeKeyspace) client.Watch {
		return mustWatch(t, b, "", &client.WatchOptions{UpdatesOnly: true})
	}
	for name, c := range map[string]struct {
		run  func(*testing.T, *fakeKeyspace)
		want int
	}{
		"never overflowed": {func(_ *testing.T, b *fakeKeyspace) { b.tell(MaxChanges, old) }, MaxChanges},
		"never watched":    {func(_ *testing.T, b *fakeKeyspace) { b.tell(MaxChanges+1, old) }, historyChanges},
		"recent changes": {func(_ *testing.T, b *fakeKeyspace) {
			b.tell(MaxChanges, old)
			b.tell(5000, now)
		}, 5000},
		"watched throughout": {func(t *testing.T, b *fakeKeyspace) {
			watch(t, b)
			b.tell(MaxChanges+1, old)
		}, MaxChanges},
		"watched lately": {func(t *testing.T, b *fakeKeyspace) {
			b.tell(MaxChanges+1, old)
			w := watch(t, b)
			b.tell(5000, old)
			w.Close()
		}, 5000},
		"last cursor at the start of the log": {func(t *testing.T, b *fakeKeyspace) {
			b.tell(10, old)
			watch(t, b).Close()
			b.tell(MaxChanges, old)
		}, MaxChanges},
		"last cursor before the log": {func(t *testing.T, b *fakeKeyspace) {
			b.tell(10, old)
			watch(t, b).Close()
			b.tell(MaxChanges+1, old)
		}, historyChanges},
	} {
		t.Run(name, func(t *testing.T) {
			b := newFakeKeyspace()
			defer b.Close()
			c.run(t, b)
			b.Trim(now)
			if got := b.log.len(); got != c.want {
				t.Errorf("got %d changes, want %d", got, c.want)
			}
		})
	}
}

// Every cursor that is at most MaxChanges old resumes, whenever the log is trimmed.
func TestTrimCausesNoResync(t *testing.T) {
	ctx, old := t.Context(), time.Unix(1000, 0)
	rapid.Check(t, func(t *rapid.T) {
		b := newFakeKeyspace()
		defer b.Close()
		cursors := []uint64{0} // Start needs no watch
		var open []client.Watch
		for range 8 {
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0:
				o := &client.WatchOptions{UpdatesOnly: true}
				if rapid.Bool().Draw(t, "resume") {
					o.From = b.cursor(rapid.SampledFrom(cursors).Draw(t, "from"))
				}
				w, err := b.Watch(ctx, "", o)
				if err != nil {
					t.Fatal(err)
				}
				open = append(open, w)
			case 1:
				if len(open) > 0 {
					open[0].Close()
					open = open[1:]
				}
			default:
				b.tell(rapid.SampledFrom([]int{1, historyChanges + 1, MaxChanges / 2}).Draw(t, "changes"), old)
			}
			if len(open) > 0 {
				cursors = append(cursors, b.Last())
			}
			b.Trim(old.Add(time.Hour))
			for _, n := range cursors {
				if b.Last()-n <= MaxChanges && n+1 < b.Oldest() {
					t.Fatalf("cursor %d cannot resume: the log has changes %d to %d", n, b.Oldest(), b.Last())
				}
			}
		}
	})
}

// An old change delivers the same event as before, but no longer retains the deleted cell
// or its value, even through the event cache.
func TestTrimReleasesDeletedCells(t *testing.T) {
	b := newFakeKeyspace()
	defer b.Close()
	read := func() client.Event {
		w := mustWatch(t, b, "", &client.WatchOptions{From: b.Start()})
		return next(t, w)
	}
	deleted := &crdt.Cell{Key: "k", Value: fmt.Appendf(nil, "%100d", 1), Dot: crdt.Dot{Inc: 1, Seq: 1}}
	value := weak.Make(&deleted.Value[0])
	want := b.Entry(cloneCell(deleted))
	for range 2 { // watches of the same prefix share their events
		if _, err := b.Watch(t.Context(), "", nil); err != nil {
			t.Fatal(err)
		}
	}
	b.mu.Lock()
	b.Tell(Change{Prev: deleted, Gone: true})
	b.mu.Unlock()
	read()
	b.Trim(time.Now())
	runtime.GC()
	if value.Value() != nil {
		t.Error("the log retains the original value")
	}
	if ev := read(); ev.Type != client.EventDelete || ev.Prev == nil || !reflect.DeepEqual(*ev.Prev, want) {
		t.Errorf("got %+v, want the deletion of %+v", ev, want)
	}
}
