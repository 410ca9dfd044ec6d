package logstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

// The files stay small when a busy group compacts its log, even though an idle group
// has entries in the oldest segments. The idle group loses nothing.
func TestFilesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 16 << 10
		path := newPath(t)
		o := logstore.WithSegmentSize(logstore.Options{CacheEntries: 2}, segment)
		s := open(t, path, o)
		idle, busy := group(t, s, "idle"), group(t, s, "busy")
		mustStore(t, idle, entries(5, 20, "idle"))
		if err := idle.SetUint64([]byte("CurrentTerm"), 3); err != nil {
			t.Fatal(err)
		}
		for i := range uint64(1000) {
			mustStore(t, busy, entries(3*i+1, 3, strings.Repeat("busy", 20)))
			if i >= 10 {
				if err := busy.DeleteRange(0, 3*(i-10)); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait() // let the cleaner run
			if got := s.Stats().FileBytes; got > 4*segment {
				t.Fatalf("after %d rounds: %d bytes of files", i, got)
			}
		}
		if st := s.Stats(); st.MovedBytes == 0 || st.MovedBytes > 1<<20 {
			t.Errorf("%d bytes were moved", st.MovedBytes)
		}
		for range 2 {
			checkBounds(t, idle, 5, 24)
			for i := range uint64(20) {
				var log raft.Log
				if err := idle.GetLog(i+5, &log); err != nil || string(log.Data) != fmt.Sprint("idle ", i+5) {
					t.Errorf("entry %d is %q, %v", i+5, log.Data, err)
				}
			}
			if n, err := idle.GetUint64([]byte("CurrentTerm")); n != 3 || err != nil {
				t.Errorf("term: got %d, %v, want 3", n, err)
			}
			mustClose(t, s)
			s = open(t, path, o)
			idle = group(t, s, "idle")
		}
		mustClose(t, s)
	})
}

// When all entries are live, the cleaner does not keep copying them. A state record
// that is larger than a segment gets a larger segment.
func TestManyGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := newPath(t)
		o := logstore.WithSegmentSize(logstore.Options{}, 8<<10)
		s := open(t, path, o)
		const groups = 120
		for round := range uint64(2) {
			for i := range groups {
				g := group(t, s, fmt.Sprint("group ", i))
				mustStore(t, g, entries(round+1, 1, "entry"))
				if err := g.SetUint64([]byte("CurrentTerm"), round); err != nil {
					t.Fatal(err)
				}
			}
		}
		synctest.Wait()
		before := s.Stats().MovedBytes
		mustStore(t, group(t, s, "group 7"), entries(3, 1, "entry"))
		synctest.Wait()
		if got := s.Stats().MovedBytes - before; got > 100_000 {
			t.Errorf("%d bytes were moved for one entry", got)
		}
		mustClose(t, s)
		s = open(t, path, o)
		for i := range groups {
			last := uint64(2)
			if i == 7 {
				last = 3
			}
			checkBounds(t, group(t, s, fmt.Sprint("group ", i)), 1, last)
		}
		mustClose(t, s)
	})
}

// The store accepts an entry of the maximum size, and a call whose entries exceed a
// segment.
func TestLargeEntries(t *testing.T) {
	path := newPath(t)
	s := open(t, path, logstore.WithSegmentSize(logstore.Options{}, 1<<20))
	g := group(t, s, "g")
	var logs []*raft.Log
	for i, size := range []int{16<<20 - 26, 1, 3 << 20, 3 << 20, 100} {
		logs = append(logs, &raft.Log{Index: uint64(i) + 1, Data: bytes.Repeat([]byte{byte(i + 1)}, size)})
	}
	before := s.Stats().Commits
	mustStore(t, g, logs)
	if got := s.Stats().Commits - before; got != 3 {
		t.Errorf("got %d commits, want 3", got)
	}
	mustClose(t, s)
	s = open(t, path, nil)
	g = group(t, s, "g")
	checkBounds(t, g, 1, 5)
	for _, want := range logs {
		var got raft.Log
		if err := g.GetLog(want.Index, &got); err != nil || !bytes.Equal(got.Data, want.Data) {
			t.Errorf("entry %d: %d bytes, %v", want.Index, len(got.Data), err)
		}
	}
}

// If the next segment cannot be created, the store stops without acknowledging writes
// that do not fit. All acknowledged entries survive.
func TestNoNextSegment(t *testing.T) {
	path := newPath(t)
	s := open(t, path, logstore.WithSegmentSize(logstore.Options{}, 16<<10))
	g := group(t, s, "g")
	mustStore(t, g, entries(1, 1, "entry"))
	moved := path + ".moved"
	if err := os.Rename(path, moved); err != nil {
		t.Fatal(err)
	}
	last, err := uint64(1), error(nil)
	for last < 1000 {
		if err = g.StoreLogs(entries(last+1, 1, "entry")); err != nil {
			break
		}
		last++
	}
	if !errors.Is(err, storage.ErrFailed) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want ErrFailed", err)
	}
	if _, err := g.LastIndex(); !errors.Is(err, storage.ErrFailed) {
		t.Errorf("got %v, want ErrFailed", err)
	}
	mustClose(t, s)
	checkBounds(t, group(t, open(t, moved, nil), "g"), 1, last)
}
