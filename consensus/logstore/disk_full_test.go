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

// fullDiskOptions returns options for small segments, on a simulated disk that has no
// space for new files while full is set.
func fullDiskOptions(full *atomic.Bool) *logstore.Options {
	return logstore.WithSegmentSize(*logstore.WithFsync(logstore.Options{}, func(f *os.File) error {
		if _, err := os.Stat(f.Name()); full.Load() && err == nil && strings.HasSuffix(f.Name(), ".new") { // f.Name() is stale once the file is renamed, hence the Stat
			return syscall.ENOSPC
		}
		return nil
	}), 32<<10)
}

// fill appends commands until the disk is full, and returns the last index that was
// stored.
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
	t.Fatal("the disk never became full")
	return 0
}

// If the next segment cannot be created, commands are rejected, but terms, votes,
// Raft's internal entries and deletions are still stored. They survive reopening, and
// commands succeed again once there is space.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		path := newPath(t)
		s := open(t, path, fullDiskOptions(&full))
		g, other := group(t, s, "g"), group(t, s, "other")
		mustStore(t, g, entries(1, 3, "entry"))
		full.Store(true)
		last := fill(t, g, 3)
		if !g.Full() {
			t.Error("Full returned false on a full disk")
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
			t.Errorf("%d commands used the reserved space", got-last)
		}
		mustClose(t, s)
		s = open(t, path, fullDiskOptions(&full))
		g, other = group(t, s, "g"), group(t, s, "other")
		checkBounds(t, g, 3, last)
		if term, err := other.GetUint64([]byte("CurrentTerm")); term != 19 || err != nil {
			t.Errorf("term %d, %v", term, err)
		}
		if got := fill(t, g, last); got != last {
			t.Errorf("%d commands used the reserved space", got-last)
		}
		full.Store(false)
		time.Sleep(time.Second) // until the store tries again to create a segment
		synctest.Wait()
		mustStore(t, g, entries(last+1, 100, strings.Repeat("x", 500)))
		if g.Full() {
			t.Error("Full returned true after space was freed")
		}
		checkBounds(t, g, 3, last+100)
	})
}

// When the reserved space is used up too, all writes are rejected, but the store keeps
// serving reads.
func TestReserveExhausted(t *testing.T) {
	var full atomic.Bool
	s := open(t, newPath(t), fullDiskOptions(&full))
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
	checkBounds(t, g, 1, last)
	if term, err := g.GetUint64([]byte("CurrentTerm")); term != terms-2 || err != nil {
		t.Errorf("term %d, %v, want %d", term, err, terms-2)
	}
}

// A commit that fails with ENOSPC inside a preallocated segment leaves no trace in
// memory or on disk, even if all of it was written.
func TestCommitFailsWithENOSPC(t *testing.T) {
	path := newPath(t)
	full := false // read only by the writer, and set while the store is idle
	s := open(t, path, logstore.WithCommitHook(logstore.Options{}, func(put func() error) error {
		if full {
			return errors.Join(syscall.ENOSPC, put())
		}
		return put()
	}))
	g, removed := group(t, s, "g"), group(t, s, "removed")
	mustStore(t, g, entries(1, 3, "entry"))
	mustStore(t, removed, entries(1, 1, "entry"))
	full = true
	_, errCreate := s.Group("new")
	for what, err := range map[string]error{
		"StoreLogs": g.StoreLogs(entries(4, 2, "refused")), "Set": g.SetUint64([]byte("CurrentTerm"), 9), "DeleteRange": g.DeleteRange(1, 1),
		"Remove": s.Remove("removed"), "Group": errCreate,
	} {
		if !errors.Is(err, storage.ErrFull) {
			t.Errorf("%s: %v, want ErrFull", what, err)
		}
	}
	full = false
	check := func() {
		t.Helper()
		checkBounds(t, g, 1, 4)
		checkBounds(t, removed, 1, 1)
		if term, err := g.GetUint64([]byte("CurrentTerm")); term != 0 || err != nil {
			t.Errorf("term %d, %v", term, err)
		}
	}
	mustStore(t, g, entries(4, 1, "entry"))
	check()
	mustClose(t, s)
	s = open(t, path, nil)
	g, removed = group(t, s, "g"), group(t, s, "removed")
	check()
}
