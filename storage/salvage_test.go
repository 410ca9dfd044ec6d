package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// churned returns a closed store with two keyspaces, and its state. Each keyspace has had 200
// puts, of which every fourth replaced an earlier one. The last 40 are only in the log.
func churned(t *testing.T) (string, storage.State) {
	t.Helper()
	dir := fastDir(t)
	commit := func(t *testing.T, s storage.Store, from, to uint64) {
		for seq := from; seq <= to; seq++ {
			for _, name := range []string{"ks", "other"} {
				kb := storage.KeyspaceBatch{
					Name:  name,
					Put:   []*crdt.Cell{storagetest.Cell(1, seq, fmt.Sprint("key", seq), fmt.Sprintf("%s value %03d %040d", name, seq, 0))},
					Clock: []storage.ClockEntry{{Inc: 1, Entry: crdt.Entry{Prefix: seq}}},
				}
				if seq%4 == 0 {
					kb.Drop = []crdt.Dot{{Inc: 1, Seq: seq / 2}}
				}
				if err := s.Commit(t.Context(), storage.Batch{Keyspaces: []storage.KeyspaceBatch{kb}}); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	synctest.Test(t, func(t *testing.T) {
		s := mustOpen(t, dir, &storage.Options{CheckpointIdle: time.Millisecond})
		mustLoad(t, s)
		commit(t, s, 1, 160)
		waitLogTruncated(t, s)
		mustClose(t, s)
	})
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	mustLoad(t, s)
	commit(t, s, 161, 200)
	st := mustLoad(t, s)
	mustClose(t, s)
	return dir, st
}

// salvage salvages dir, compares the result with the state before the damage, and returns the
// loss and the number of missing values.
func salvage(t *testing.T, dir string, before storage.State) (loss damage.Loss, missing int) {
	t.Helper()
	if _, err := storage.Salvage(t.Context(), dir, func(_ *storage.State, l damage.Loss) error { loss = l; return nil }); err != nil {
		t.Fatal(err)
	}
	after, err := loadDir(t, dir)
	if err != nil {
		t.Fatalf("load after the salvage: %v", err)
	}
	for name, was := range before.Keyspaces {
		now := after.Keyspaces[name]
		cells := make(map[crdt.Dot]*crdt.Cell)
		for _, c := range now.Cells {
			cells[c.Dot] = c
		}
		_, named := loss.Keyspaces[name]
		for _, c := range was.Cells {
			got := cells[c.Dot]
			delete(cells, c.Dot)
			switch {
			case got != nil && (got.Key != c.Key || !bytes.Equal(got.Value, c.Value)):
				t.Fatalf("%s: got %v, want %v", name, got, c)
			case got != nil:
			case now.Clock != nil && now.Clock.Contains(c.Dot):
				t.Fatalf("%s: the clock covers the lost value %v, which peers would delete; loss: %s", name, c.Dot, loss.Summary())
			case !named && !loss.Unattributed():
				t.Fatalf("%s: %v is lost, but the report says: %s", name, c.Dot, loss.Summary())
			default:
				missing++
			}
		}
		if len(cells) > 0 && !loss.Unattributed() {
			t.Fatalf("%s: %d deleted values are back", name, len(cells))
		}
	}
	return loss, missing
}

func flip(t *testing.T, path string, offset func([]byte) int) {
	t.Helper()
	b := readFile(t, path)
	b[offset(b)] ^= 1
	writeFile(t, path, b)
}

func TestSalvage(t *testing.T) {
	original, before := churned(t)
	db := func(dir string) string { return filepath.Join(dir, "meshkv.db") }
	for _, c := range []struct {
		name    string
		damage  func(t *testing.T, dir string)
		missing int // -1: those of one page
		summary string
	}{
		{"value", func(t *testing.T, dir string) {
			writeFile(t, db(dir), bytes.ReplaceAll(readFile(t, db(dir)), []byte("ks value 101"), []byte("ks valte 101")))
		}, 1, "1 value in keyspace ks"},
		{"page", func(t *testing.T, dir string) {
			levels, size := storage.TreePages(t, dir, "cells")
			b := readFile(t, db(dir))
			clear(b[int(levels[len(levels)-1][0])*size:][:size])
			writeFile(t, db(dir), b)
		}, -1, "values in keyspace ks"},
		{"a cell vanished", func(t *testing.T, dir string) { storage.DeleteElement(t, dir, "cells") }, 1, "1 value in keyspace ks"},
		{"a clock entry vanished", func(t *testing.T, dir string) { storage.DeleteElement(t, dir, "clock") }, 0, "no value, in keyspace ks"},
		{"no database file", func(t *testing.T, dir string) { os.Remove(db(dir)) }, 220, "whole keyspaces"},
		{"empty database file", func(t *testing.T, dir string) { writeFile(t, db(dir), nil) }, 220, "whole keyspaces"},
		{"log record", func(t *testing.T, dir string) { flip(t, lastSegment(t, dir), func(b []byte) int { return len(b) / 2 }) }, 1, "1 commit of"},
		{"last log record", func(t *testing.T, dir string) { flip(t, lastSegment(t, dir), func(b []byte) int { return len(b) - 9 }) }, 1, "the end of"},
		{"log header", func(t *testing.T, dir string) { flip(t, lastSegment(t, dir), func([]byte) int { return 20 }) }, 0, "no data"},
		{"shortened log", func(t *testing.T, dir string) {
			b := readFile(t, lastSegment(t, dir))
			writeFile(t, lastSegment(t, dir), b[:len(b)-5])
		}, 1, "the end of"},
		{"no database file and no log", func(t *testing.T, dir string) { mustRemove(t, db(dir), lastSegment(t, dir)) }, 300, "whole keyspaces"},
		{"no log", func(t *testing.T, dir string) { os.Remove(lastSegment(t, dir)) }, 80, "the end of"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyDir(t, original)
			c.damage(t, dir)
			damaged := copyDir(t, dir)
			loss, missing := salvage(t, dir, before)
			onePage := c.missing < 0 && missing > 1 && missing < 60
			if missing != c.missing && !onePage || !strings.Contains(loss.Summary(), c.summary) {
				t.Errorf("got %d missing values and %q, want %d and %q", missing, loss.Summary(), c.missing, c.summary)
			}
			if got := loss.Keyspaces["ks"].Keys; c.name == "value" && !slices.Equal(got, []string{"key101"}) {
				t.Errorf("got the keys %q, want key101", got)
			}
			files, _ := os.ReadDir(damaged)
			for _, f := range files {
				if f.Name() != "lock" && !bytes.Equal(readFile(t, filepath.Join(damaged, f.Name())), readFile(t, filepath.Join(dir, "damaged-1", f.Name()))) {
					t.Errorf("%s was not kept unchanged", f.Name())
				}
			}
			if report := readFile(t, filepath.Join(dir, "damaged-1", damage.ReportFile)); !bytes.Contains(report, []byte(c.summary)) {
				t.Errorf("the report lacks %q:\n%s", c.summary, report)
			}
		})
	}
}

func TestSalvageAfterRandomDamage(t *testing.T) {
	original, before := churned(t)
	rng := rand.New(rand.NewPCG(1, 2))
	for range 400 {
		dir := copyDir(t, original)
		for range 1 + rng.IntN(3) {
			path := []string{filepath.Join(dir, "meshkv.db"), lastSegment(t, dir)}[rng.IntN(4)/3]
			b := readFile(t, path)
			at := rng.IntN(len(b))
			if rng.IntN(2) == 0 { // aim at the headers of a page
				at = min(at&^4095+rng.IntN(64), len(b)-1)
			}
			b[at] ^= 1 << rng.IntN(8)
			writeFile(t, path, b)
		}
		if _, err := loadDir(t, dir); errors.Is(err, storage.ErrDamaged) && !errors.Is(err, storage.ErrFormat) {
			salvage(t, dir, before)
		}
		os.RemoveAll(dir)
	}
}

func TestSalvageChangesNothing(t *testing.T) {
	refused := errors.New("refused")
	refuse := func(*storage.State, damage.Loss) error { return refused }
	dir := filled(t, 2, 4)
	if keptIn, err := storage.Salvage(t.Context(), dir, refuse); keptIn != "" || err != nil {
		t.Errorf("an intact store: got %q, %v", keptIn, err)
	}
	if _, err := storage.Salvage(t.Context(), newDir(t), refuse); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an empty directory: got %v", err)
	}
	storage.DeleteElement(t, dir, "cells")
	if _, err := storage.Salvage(t.Context(), dir, refuse); !errors.Is(err, refused) {
		t.Errorf("got %v, want the error of the review", err)
	}
	if _, err := loadDir(t, dir); !errors.Is(err, storage.ErrDamaged) || len(damage.Dirs(dir)) > 0 {
		t.Errorf("after a refusal: got %v and %v, want the damaged store in place", err, damage.Dirs(dir))
	}
}

// A crash just before or just after the rename of the new bbolt file loses nothing further.
func TestSalvageInterrupted(t *testing.T) {
	dir, before := churned(t)
	storage.DeleteElement(t, dir, "cells")
	salvage(t, dir, before)
	for _, renamed := range []bool{false, true} {
		crashed := copyDir(t, dir)
		old, _ := filepath.Glob(filepath.Join(dir, "damaged-1", "*"))
		for _, path := range old {
			if name := filepath.Base(path); strings.HasPrefix(name, "wal-") || name == "meshkv.db" && !renamed {
				writeFile(t, filepath.Join(crashed, name), readFile(t, path))
			}
		}
		st, err := loadDir(t, crashed)
		if renamed && (err != nil || st.Keyspaces["ks"].Len() != before.Keyspaces["ks"].Len()-1) {
			t.Errorf("after the rename: got %d values, %v", st.Keyspaces["ks"].Len(), err)
		} else if !renamed {
			if _, missing := salvage(t, crashed, before); missing != 1 || !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("before the rename: got %v and %d missing values, want damage and 1", err, missing)
			}
		}
	}
}
