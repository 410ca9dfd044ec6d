package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A reader that continues at its last position gets each entry once, whatever a restore inserts before that position.
func TestLogReaderGetsEachEntryOnce(t *testing.T) {
	ctx := t.Context()
	restoring := op.WithCondition(ctx, op.Condition{Combine: new(undo.Combine)})
	rapid.Check(t, func(t *rapid.T) {
		k := openEmpty(testEnv())
		var restored, appended, unread []string
		var position client.Position
		read := func(after client.Position, limit int) (values []string, last client.Position) {
			last = after
			for e, err := range k.Elements(ctx, "log", &client.ElementsOptions{After: after, Limit: limit}) {
				if errors.Is(err, client.ErrNotFound) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				values, last = append(values, string(e.Value)), e.Position
			}
			return values, last
		}
		written := 0
		write := func(restores bool) {
			var changes []client.Change
			for range rapid.IntRange(1, 3).Draw(t, "entries") {
				written++
				entry := fmt.Sprint(written)
				changes, unread = append(changes, client.Change{Verb: client.VerbLogAppend, Key: "log", Value: []byte(entry)}), append(unread, entry)
				if restores {
					restored = append(restored, entry)
				} else {
					appended = append(appended, entry)
				}
			}
			writing := ctx
			if restores {
				writing = restoring
			}
			if _, err := k.Update(writing, changes, nil); err != nil {
				t.Fatal(err)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"append":  func(*rapid.T) { write(false) },
			"restore": func(*rapid.T) { write(true) },
			"delete": func(t *rapid.T) {
				if _, err := k.Delete(ctx, "log", nil); err != nil {
					t.Fatal(err)
				}
				restored, appended, unread = nil, nil, nil
			},
			"read": func(t *rapid.T) {
				limit := rapid.IntRange(1, 4).Draw(t, "limit")
				want := slices.DeleteFunc(slices.Concat(restored, appended), func(entry string) bool { return !slices.Contains(unread, entry) })
				want = want[:min(len(want), limit)]
				var got []string
				if got, position = read(position, limit); !slices.Equal(got, want) {
					t.Fatalf("got %q, want %q", got, want)
				}
				unread = slices.DeleteFunc(unread, func(entry string) bool { return slices.Contains(got, entry) })
			},
			"": func(t *rapid.T) {
				if got, _ := read("", 0); !slices.Equal(got, slices.Concat(restored, appended)) {
					t.Fatalf("got %q, want %q and then %q", got, restored, appended)
				}
			},
		})
	})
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

// A member of version 0.5 returns only the entries whose path is greater than the reader's position, and drops its suffix.
func TestRestoreBesideOldMemberAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env, level, saved := testEnv(), protocol.LogCursors-1, time.Now()
		env.Level = func(string) int { return level }
		k := openEmpty(env)
		writeEntries(t, t.Context(), k, "a")
		restoreEntries(t, k, saved, "1", "2")
		if got, want := wantEntries(t, k, "", "a 1 2"), k.index.Top("log").Path; string(got) != want {
			t.Errorf("got the position %x, want the path %x", string(got), want)
		}
		level++
		restoreEntries(t, k, saved, "3")
		wantEntries(t, k, "", "a 1 2 3")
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
		wantEntries(t, a, "", "1 2 3 4 5 6 7 new")
		if n, err := client.LogOf(a, "log").Len(t.Context()); n != 8 || err != nil {
			t.Errorf("Len: got %d, %v, want 8", n, err)
		}
	})
}

func TestLogReaderFindsRestoredEntriesBehindOlderAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, exchange := linkedPair(t, testEnv(), peerEnv())
		writeEntries(t, t.Context(), b, "old")
		saved := time.Now().Add(time.Millisecond)
		writeEntries(t, t.Context(), a, "new")
		position := wantEntries(t, a, "", "new")
		restoreEntries(t, a, saved, "1", "2")
		replicate(a, b, exchange)
		wantEntries(t, a, "", "old 1 2 new")
		wantEntries(t, a, position, "1 2")
	})
}

// Programs may recognize the entries that they have already read by their positions.
func TestPositionsSurviveEvictionOfRestoredEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		update(t, k, client.Change{Verb: client.VerbLogCap, Key: "log", N: 3})
		positions := make(map[string]client.Position)
		restoreEntries(t, k, time.Now(), "1", "2")
		for _, entry := range []string{"a", "b", "c"} {
			writeEntries(t, t.Context(), k, entry)
			for e, err := range k.Elements(t.Context(), "log", nil) {
				if earlier, ok := positions[string(e.Value)]; err != nil || ok && e.Position != earlier {
					t.Fatalf("entry %s: got %v, %v, want %v", e.Value, e.Position, err, earlier)
				}
				positions[string(e.Value)] = e.Position
			}
		}
	})
}

// An old node that joins after the restore returns the entry's path as the position.
func TestReadBesideOldMemberFollowsPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env, level := testEnv(), protocol.LogCursors
		env.Level = func(string) int { return level }
		k := openEmpty(env)
		restoreEntries(t, k, time.Now(), "1", "2")
		position := client.Position(k.index.Top("log").Path)
		level--
		writeEntries(t, t.Context(), k, "new")
		wantEntries(t, k, position, "new")
	})
}
