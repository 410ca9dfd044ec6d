package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

// A member of version 0.5 returns only the entries whose path is greater than the reader's position.
func TestRestoreBesideOldMemberFollowsEarlierPositions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := testEnv()
		env.Level = func(string) int { return protocol.LogCursors - 1 }
		k := openEmpty(env)
		write := func(ctx context.Context) (path string) {
			time.Sleep(time.Second)
			if _, err := k.Update(ctx, []client.Change{{Verb: client.VerbLogAppend, Key: "log"}}, nil); err != nil {
				t.Fatal(err)
			}
			return k.index.Top("log").Path
		}
		restoring := op.WithCondition(t.Context(), op.Condition{Combine: &undo.Combine{SavedMs: time.Now().UnixMilli()}})
		position := write(t.Context())
		if _, err := k.Delete(t.Context(), "log", nil); err != nil {
			t.Fatal(err)
		}
		if restored := write(restoring); restored <= position {
			t.Errorf("the restored entry has the path %x, want one after %x", restored, position)
		}
	})
}
