package keyspace

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A modelEntry is an entry of the model of a log.
type modelEntry struct {
	value    string
	ageMs    int64 // the time of the append, or of the backup
	position client.Position
}

// The log lists its entries in the order of their writes, at positions that never change, and evicts them by age.
func TestRestoredLogMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			k, ctx := openEmpty(testEnv()), t.Context()
			capacity := rapid.SampledFrom([]int{2, 5, 14}).Draw(t, "capacity") // the index stores long logs differently
			if _, err := client.LogOf(k, "log").Cap(ctx, capacity); err != nil {
				t.Fatal(err)
			}
			saved := time.Now().Add(rapid.SampledFrom([]time.Duration{0, 2500 * time.Millisecond}).Draw(t, "time of the backup"))
			restoring := op.WithCondition(ctx, op.Condition{Combine: &undo.Combine{SavedMs: saved.UnixMilli()}})
			var model []*modelEntry
			for step := range rapid.IntRange(1, 30).Draw(t, "steps") {
				time.Sleep(time.Second)
				writing, ageMs := ctx, time.Now().UnixMilli()
				if time.Now().After(saved) && rapid.Bool().Draw(t, "restores") {
					writing, ageMs = restoring, saved.UnixMilli()
				}
				var changes []client.Change
				for i := range rapid.IntRange(1, 3).Draw(t, "entries") {
					e := &modelEntry{value: fmt.Sprint(step, ".", i), ageMs: ageMs}
					changes = append(changes, client.Change{Verb: client.VerbLogAppend, Key: "log", Value: []byte(e.value)})
					model = append(model, e)
					if len(model) > capacity {
						oldest := slices.MinFunc(model, func(a, b *modelEntry) int { return cmp.Compare(a.ageMs, b.ageMs) })
						model = slices.DeleteFunc(model, func(e *modelEntry) bool { return e == oldest })
					}
				}
				if _, err := k.Update(writing, changes, nil); err != nil {
					t.Fatal(err)
				}
				checkLog(t, k, model)
				if _, excess := k.viewLog("log", time.Now().UnixMilli()).count(); excess > 0 {
					t.Fatalf("the log has %d entries beyond its capacity, and version 0.5 would hide the wrong ones", excess)
				}
			}
		})
	})
}

// checkLog compares the log with its model, reading from the start and from the position of each entry.
func checkLog(t *rapid.T, k *Keyspace, model []*modelEntry) {
	var after client.Position
	for ; len(model) > 0; after, model = model[0].position, model[1:] {
		n := 0
		for got, err := range k.Elements(t.Context(), "log", &client.ElementsOptions{After: after}) {
			if err != nil || n == len(model) {
				t.Fatalf("got %+v, %v after %d entries, want %d entries", got, err, n, len(model))
			}
			want := model[n]
			want.position = cmp.Or(want.position, got.Position)
			if string(got.Value) != want.value || got.Position != want.position {
				t.Fatalf("got %s at %v, want %s at %v", got.Value, got.Position, want.value, want.position)
			}
			n++
		}
		if n != len(model) {
			t.Fatalf("got %d entries, want %d", n, len(model))
		}
	}
}

// restoreEntries writes log entries as the restore of a backup from the time saved does.
func restoreEntries(t *testing.T, k *Keyspace, saved time.Time, values ...string) {
	t.Helper()
	writeEntries(t, op.WithCondition(t.Context(), op.Condition{Combine: &undo.Combine{SavedMs: saved.UnixMilli()}}), k, values...)
}

func writeEntries(t *testing.T, ctx context.Context, k *Keyspace, values ...string) {
	t.Helper()
	time.Sleep(time.Second)
	var changes []client.Change
	for _, v := range values {
		changes = append(changes, client.Change{Verb: client.VerbLogAppend, Key: "log", Value: []byte(v)})
	}
	if _, err := k.Update(ctx, changes, nil); err != nil {
		t.Fatal(err)
	}
}

// wantEntries reads the log after a position, one entry per call, and returns the last position.
func wantEntries(t *testing.T, k *Keyspace, after client.Position, want string) client.Position {
	t.Helper()
	var got []string
	for range len(want) + 1 {
		for e, err := range k.Elements(t.Context(), "log", &client.ElementsOptions{After: after, Limit: 1}) {
			if err != nil {
				t.Fatal(err)
			}
			got, after = append(got, string(e.Value)), e.Position
		}
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
	return after
}

// Version 0.5 uses the path of an entry as its position, so a reader can move between the versions.
func TestPositionOfRestoredEntryIsItsPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, saved := openEmpty(testEnv()), time.Now()
		writeEntries(t, t.Context(), k, "a")
		restoreEntries(t, k, saved, "1", "2")
		if got, want := wantEntries(t, k, "", "a 1 2"), k.index.Top("log").Path; string(got) != want {
			t.Errorf("got the position %x, want the path %x", string(got), want)
		}
	})
}

// replicate exchanges the writes of a linked pair.
func replicate(a, b *Keyspace, exchange func()) {
	for range 3 {
		time.Sleep(time.Second)
		a.Tick(time.Now())
		b.Tick(time.Now())
		exchange()
	}
}

func TestRestoreOfLogContinuesAtAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, exchange := linkedPair(t, testEnv(), peerEnv())
		saved := time.Now()
		writeEntries(t, t.Context(), a, "new")
		restoreEntries(t, a, saved, "1", "2")
		replicate(a, b, exchange)
		restoreEntries(t, a, saved, "3", "4")
		restoreEntries(t, b, saved, "5", "6") // before it has the previous batch
		replicate(a, b, exchange)
		restoreEntries(t, a, saved, "7")
		wantEntries(t, a, "", "new 1 2 3 4 5 6 7")
		if n, err := client.LogOf(a, "log").Len(t.Context()); n != 8 || err != nil {
			t.Errorf("Len: got %d, %v, want 8", n, err)
		}
	})
}

// Two appends arrive after the restore. The one from before the backup is evicted first, and the other one last.
func TestRestoredLogEvictsLateAppendsByAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, exchange := linkedPair(t, testEnv(), peerEnv())
		writeEntries(t, t.Context(), b, "old")
		saved := time.Now()
		writeEntries(t, t.Context(), b, "new")
		update(t, a, client.Change{Verb: client.VerbLogCap, Key: "log", N: 3})
		restoreEntries(t, a, saved, "1", "2")
		replicate(a, b, exchange)
		wantEntries(t, b, "", "new 1 2")
		for _, want := range []string{"new 2 a", "new a a", "a a a"} {
			writeEntries(t, t.Context(), b, "a")
			replicate(a, b, exchange)
			wantEntries(t, a, "", want)
		}
	})
}
