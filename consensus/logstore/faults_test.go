package logstore_test

import (
	"errors"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

var errInjected = errors.New("injected")

// After a failed write, whether or not it reached the disk, all calls fail until the
// store is reopened. All acknowledged writes are then present.
func TestFailedCommit(t *testing.T) {
	for name, persisted := range map[string]bool{"not written": false, "but persisted": true} {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			fail := false // read only by the writer, and set while the store is idle
			s := open(t, path, logstore.WithCommitHook(logstore.Options{}, func(put func() error) error {
				if !fail {
					return put()
				}
				if persisted {
					return errors.Join(errInjected, put())
				}
				return errInjected
			}))
			g, other := group(t, s, "g"), group(t, s, "other")
			mustStore(t, g, entries(1, 3, "entry"))
			if err := g.SetUint64([]byte("CurrentTerm"), 4); err != nil {
				t.Fatal(err)
			}
			fail = true
			if err := g.StoreLogs(entries(4, 1, "lost?")); !errors.Is(err, storage.ErrFailed) || !errors.Is(err, errInjected) {
				t.Fatalf("got %v, want ErrFailed and the injected error", err)
			}
			_, errFirst := g.FirstIndex()
			_, errLast := other.LastIndex()
			_, errGet := g.Get([]byte("CurrentTerm"))
			_, errGroup := s.Group("third")
			for what, err := range map[string]error{
				"FirstIndex": errFirst, "LastIndex": errLast, "Get": errGet, "Group": errGroup, "GetLog": g.GetLog(1, new(raft.Log)),
				"StoreLogs": other.StoreLogs(entries(1, 1, "x")), "Set": other.Set([]byte("k"), nil), "DeleteRange": g.DeleteRange(1, 1),
				"no entries": g.StoreLogs(nil),
			} {
				if !errors.Is(err, storage.ErrFailed) {
					t.Errorf("%s: got %v, want ErrFailed", what, err)
				}
			}
			mustClose(t, s)
			last := uint64(3)
			if persisted {
				last = 4
			}
			g = group(t, open(t, path, nil), "g")
			checkBounds(t, g, 1, last)
			if n, err := g.GetUint64([]byte("CurrentTerm")); n != 4 || err != nil {
				t.Errorf("term: got %d, %v, want 4", n, err)
			}
		})
	}
}

// Calls that are queued behind a failing commit fail too.
func TestWaitersOfAFailedCommit(t *testing.T) {
	entered, block := make(chan struct{}), make(chan struct{})
	fail := false
	s := open(t, newPath(t), logstore.WithCommitHook(logstore.Options{}, func(put func() error) error {
		if !fail {
			return put()
		}
		close(entered)
		<-block
		return errInjected
	}))
	g := group(t, s, "g")
	fail = true
	var wg sync.WaitGroup
	call := func() {
		if err := g.Set([]byte("k"), []byte("v")); !errors.Is(err, storage.ErrFailed) {
			t.Errorf("got %v, want ErrFailed", err)
		}
	}
	wg.Go(call)
	<-entered
	for range 20 {
		wg.Go(call)
	}
	close(block)
	wg.Wait()
}

// A panic during a commit stops the store, so that later calls do not hang if the
// caller recovers.
func TestPanicDuringACommit(t *testing.T) {
	fail := false
	s := open(t, newPath(t), logstore.WithCommitHook(logstore.Options{}, func(put func() error) error {
		if fail {
			panic(errInjected)
		}
		return put()
	}))
	g := group(t, s, "g")
	fail = true
	func() {
		defer func() {
			if recover() == nil {
				t.Error("no panic")
			}
		}()
		_ = g.StoreLogs(entries(1, 1, "entry"))
	}()
	if err := g.StoreLogs(entries(1, 1, "entry")); !errors.Is(err, storage.ErrFailed) {
		t.Errorf("got %v, want ErrFailed", err)
	}
	mustClose(t, s)
}
