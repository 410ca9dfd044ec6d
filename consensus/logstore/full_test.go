package logstore_test

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

// fullFor is a store with small segments on a disk that has no room for new files while full is true.
func fullFor(full *atomic.Bool) *logstore.Options {
	return logstore.InSegmentsOf(*logstore.SyncBy(logstore.Options{}, func(f *os.File) error {
		if _, err := os.Stat(f.Name()); full.Load() && err == nil && strings.HasSuffix(f.Name(), ".new") { // later it has another name
			return syscall.ENOSPC
		}
		return nil
	}), 32<<10)
}

// fill appends commands until one is refused, and returns the last that was taken.
func fill(t *testing.T, g *logstore.Group, last uint64) uint64 {
	t.Helper()
	for range 1000 {
		err := g.StoreLogs(entries(last+1, 1, strings.Repeat("x", 500)))
		if errors.Is(err, storage.ErrFull) {
			return last
		}
		if err != nil {
			t.Fatal(err)
		}
		last++
	}
	t.Fatal("the disk has room for ever")
	return 0
}

// Where no segment can be made, commands are refused, and terms, votes, what a leader begins with and deletions are stored. All
// is there when the store is opened again, and goes on when there is room.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		path := newPath(t)
		s := open(t, path, fullFor(&full))
		g, other := group(t, s, "g"), group(t, s, "other")
		mustStore(t, g, entries(1, 3, "entry"))
		full.Store(true)
		last := fill(t, g, 3)
		if !g.Full() {
			t.Error("it does not say that it is full")
		}
		for term := range uint64(20) {
			if err := other.SetUint64([]byte("CurrentTerm"), term); err != nil {
				t.Fatal(err)
			}
		}
		if err := g.StoreLogs([]*raft.Log{{Index: last + 1, Type: raft.LogNoop}}); err != nil {
			t.Fatal(err)
		}
		last++
		if err := g.DeleteRange(1, 2); err != nil {
			t.Fatal(err)
		}
		if got := fill(t, g, last); got != last {
			t.Errorf("%d commands took what is reserved", got-last)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = open(t, path, fullFor(&full))
		g, other = group(t, s, "g"), group(t, s, "other")
		ends(t, g, 3, last)
		if term, err := other.GetUint64([]byte("CurrentTerm")); term != 19 || err != nil {
			t.Errorf("term %d, %v", term, err)
		}
		if got := fill(t, g, last); got != last {
			t.Errorf("%d commands took what is reserved", got-last)
		}
		full.Store(false)
		time.Sleep(time.Second) // until the store tries again to create a segment
		synctest.Wait()
		mustStore(t, g, entries(last+1, 100, strings.Repeat("x", 500)))
		if g.Full() {
			t.Error("it says that it is full")
		}
		ends(t, g, 3, last+100)
	})
}

// What is reserved ends, too. Then everything is refused, and the store lives.
func TestNothingLeft(t *testing.T) {
	var full atomic.Bool
	s := open(t, newPath(t), fullFor(&full))
	g := group(t, s, "g")
	full.Store(true)
	last := fill(t, g, 0)
	var err error
	terms := uint64(0)
	for ; err == nil && terms < 10000; terms++ {
		err = g.SetUint64([]byte("CurrentTerm"), terms)
	}
	if !errors.Is(err, storage.ErrFull) || terms < 30 {
		t.Fatalf("%v after %d terms", err, terms)
	}
	ends(t, g, 1, last)
	if term, err := g.GetUint64([]byte("CurrentTerm")); term != terms-2 || err != nil {
		t.Errorf("term %d, %v, want %d", term, err, terms-2)
	}
}

// A commit that a file system refuses, though the segment has its size, leaves nothing behind: neither on the disk, where all of
// it may have been written, nor in memory.
func TestCommitWithoutRoom(t *testing.T) {
	path := newPath(t)
	full := false // read by the writer only, set while it has nothing to do
	s := open(t, path, logstore.CommitBy(logstore.Options{}, func(put func() error) error {
		if full {
			return errors.Join(syscall.ENOSPC, put())
		}
		return put()
	}))
	g, removed := group(t, s, "g"), group(t, s, "removed")
	mustStore(t, g, entries(1, 3, "entry"))
	mustStore(t, removed, entries(1, 1, "entry"))
	full = true
	_, adopting := s.Group("new")
	for what, err := range map[string]error{
		"StoreLogs": g.StoreLogs(entries(4, 2, "refused")), "Set": g.SetUint64([]byte("CurrentTerm"), 9), "DeleteRange": g.DeleteRange(1, 1),
		"Remove": s.Remove("removed"), "Group": adopting,
	} {
		if !errors.Is(err, storage.ErrFull) {
			t.Errorf("%s: %v, want ErrFull", what, err)
		}
	}
	full = false
	check := func() {
		t.Helper()
		ends(t, g, 1, 4)
		ends(t, removed, 1, 1)
		if term, err := g.GetUint64([]byte("CurrentTerm")); term != 0 || err != nil {
			t.Errorf("term %d, %v", term, err)
		}
	}
	mustStore(t, g, entries(4, 1, "entry"))
	check()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = open(t, path, nil)
	g, removed = group(t, s, "g"), group(t, s, "removed")
	check()
}
