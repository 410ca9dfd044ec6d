package storage_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// A bulkStore is a store with about 12 MiB of checkpointed cells in the keyspace "bulk", and
// a model of its content. Use it in a synctest bubble.
type bulkStore struct {
	storage.Store
	t     *testing.T
	dir   string
	mu    sync.Mutex // serializes updates of model, which hooks make from the store's goroutine
	model *storagetest.Model
	files *hookedFiles
	// onCompact is called when a compaction starts, and returns the free disk space.
	onCompact atomic.Pointer[func() int64]
}

const bulkCells, bulkValueBytes = 1500, 8000

// hookedFiles calls onSyncDir, if set, in place of the next SyncDir.
type hookedFiles struct {
	storage.Files
	onSyncDir atomic.Pointer[func() error]
}

func (f *hookedFiles) SyncDir(dir string) error {
	if hook := f.onSyncDir.Swap(nil); hook != nil {
		return (*hook)()
	}
	return f.Files.SyncDir(dir)
}

func newBulkStore(t *testing.T, o storage.Options) *bulkStore {
	s := &bulkStore{t: t, dir: fastDir(t), model: storagetest.NewModel(), files: &hookedFiles{Files: storage.MachineFiles()}}
	o.Files = s.files
	s.Store = mustOpen(t, s.dir, &o)
	t.Cleanup(func() { s.Close() })
	s.beforeCompaction(func() {})
	storage.SetFreeSpace(s.Store, func() int64 { return (*s.onCompact.Load())() })
	mustLoad(t, s)
	s.commit(bulkBatch(1, bulkCells))
	s.commit(storage.Batch{Keyspaces: []storage.KeyspaceBatch{{Name: "pending", PendingAdd: []crdt.Dot{{Inc: 3, Seq: 7}}}}})
	s.commit(keyspaceBatch("small", 2, 1, 3))
	storage.Kick(s.Store)
	synctest.Wait()
	waitLogTruncated(t, s)
	return s
}

func bulkBatch(from, to uint64) storage.Batch {
	b, value := keyspaceBatch("bulk", 1, from, to), []byte(strings.Repeat("v", bulkValueBytes))
	for _, c := range b.Keyspaces[0].Put {
		c.Value = value
	}
	return b
}

// beforeCompaction calls f whenever a compaction starts, and reports ample free space.
func (s *bulkStore) beforeCompaction(f func()) {
	s.onCompact.Store(new(func() int64 { f(); return 1 << 40 }))
}

func (s *bulkStore) commit(b storage.Batch) {
	if err := s.Commit(context.Background(), b); err != nil {
		s.t.Error(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.model.Apply(b)
}

// thin deletes the cells of "bulk", except for every n-th.
func (s *bulkStore) thin(n uint64) {
	kb := storage.KeyspaceBatch{Name: "bulk"}
	for seq := uint64(1); seq <= bulkCells; seq++ {
		if seq%n != 0 {
			kb.Drop = append(kb.Drop, crdt.Dot{Inc: 1, Seq: seq})
		}
	}
	s.commit(storage.Batch{Keyspaces: []storage.KeyspaceBatch{kb}})
}

// pass lets virtual time pass, and then checks the number of compactions so far.
func (s *bulkStore) pass(d time.Duration, compactions uint64) {
	s.t.Helper()
	synctest.Sleep(d)
	if got := s.Stats().Compactions; got != compactions {
		s.t.Fatalf("got %d compactions, want %d", got, compactions)
	}
	checkNoCopy(s.t, s.dir)
}

// check closes the store and compares its directory with the model.
func (s *bulkStore) check() {
	s.t.Helper()
	if err := s.Close(); err != nil {
		s.t.Fatal(err)
	}
	checkDir(s.t, s.dir, s.model)
}

func checkDir(t *testing.T, dir string, want *storagetest.Model) {
	t.Helper()
	st, err := loadDir(t, dir)
	if err == nil {
		err = want.Check(st)
	}
	if err != nil {
		t.Fatal(err)
	}
	checkNoCopy(t, dir)
}

func checkNoCopy(t *testing.T, dir string) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(dir, "meshkv.db.new")); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the temporary file: got %v, want it removed", err)
	}
}

// The directory shrinks after a mass deletion, although the store is never idle.
func TestSpaceIsReclaimed(t *testing.T) {
	for name, c := range map[string]struct {
		remove   func(*bulkStore)
		maxBytes int64
	}{
		"all cells":    {func(s *bulkStore) { s.thin(bulkCells + 1) }, 128 << 10},
		"four in five": {func(s *bulkStore) { s.thin(5) }, 5 << 20},
		"whole keyspace": {func(s *bulkStore) {
			s.commit(storage.Batch{Keyspaces: []storage.KeyspaceBatch{{Name: "bulk", Reset: true}}})
		}, 128 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newBulkStore(t, storage.Options{})
				s.pass(time.Minute, 0)
				c.remove(s)
				for seq := uint64(1); seq <= 15; seq++ {
					s.commit(overwrite(seq))
					time.Sleep(time.Second)
				}
				s.pass(0, 1)
				if st := s.Stats(); st.DataBytes+st.LogBytes > c.maxBytes {
					t.Errorf("got %d + %d bytes, want at most %d", st.DataBytes, st.LogBytes, c.maxBytes)
				}
				s.pass(time.Hour, 1) // includes a checkpoint into the new file
				s.check()
			})
		})
	}
}

// A crash during a compaction leaves the old file and any part of the copy, or only the
// copy. Each state loads with the commits made during the compaction, and a store that
// restarts with the old file compacts it.
func TestCrashDuringCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		var before, after string
		s.beforeCompaction(func() {
			s.commit(overwrite(1))
			before = copyDir(t, s.dir)
			s.files.onSyncDir.Store(new(func() error { after = copyDir(t, s.dir); return nil }))
		})
		s.thin(5)
		s.pass(15*time.Second, 1)
		copied := readFile(t, filepath.Join(after, "meshkv.db"))
		for _, n := range []int{0, len(copied) / 2, len(copied)} {
			writeFile(t, filepath.Join(before, "meshkv.db.new"), copied[:n])
			checkDir(t, before, s.model)
		}
		checkDir(t, after, s.model)

		restarted := mustOpen(t, before, nil)
		defer restarted.Close()
		mustLoad(t, restarted)
		time.Sleep(15 * time.Second)
		if got := restarted.Stats(); got.DataBytes > int64(len(copied)) {
			t.Errorf("after a restart: got %d bytes, want at most %d", got.DataBytes, len(copied))
		}
	})
}

// A compaction that cannot complete leaves the store usable, and is retried.
func TestCompactionIsRetried(t *testing.T) {
	for name, obstruct := range map[string]func(*bulkStore) (free int64){
		"too little free space": func(*bulkStore) int64 { return 3 << 20 },
		"the log needs a checkpoint": func(s *bulkStore) int64 {
			b := bulkBatch(bulkCells+1, 2*bulkCells)
			b.Keyspaces[0].Name = "burst"
			s.commit(b)
			s.commit(storage.Batch{Keyspaces: []storage.KeyspaceBatch{{Name: "burst", Reset: true}}})
			return 1 << 40
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newBulkStore(t, storage.Options{MaxLogBytes: 20 << 20})
				s.onCompact.Store(new(func() int64 {
					s.beforeCompaction(func() {})
					return obstruct(s)
				}))
				s.thin(5)
				s.pass(30*time.Second, 0)
				s.commit(overwrite(1))
				s.pass(time.Minute, 1)
				s.check()
			})
		})
	}
}

// If the rename may not be durable, the store must not build on the new file.
func TestCompactionWithFailedDirectorySync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		s.beforeCompaction(func() { s.files.onSyncDir.Store(new(func() error { return errInjected })) })
		s.thin(5)
		s.pass(15*time.Second, 0)
		if err := s.Commit(t.Context(), overwrite(1)); !errors.Is(err, storage.ErrFailed) || !errors.Is(err, errInjected) {
			t.Errorf("got %v, want ErrFailed and the injected error", err)
		}
		s.check()
	})
}

// A compaction of a corrupt file fails the store, and neither crashes nor blocks Close.
func TestDamageUnderCompaction(t *testing.T) {
	for name, first := range map[string]int{"all but the meta pages": 2, "everything": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newBulkStore(t, storage.Options{})
				s.beforeCompaction(func() { storage.DamageCellFile(t, s.Store, first, -1) })
				s.thin(5)
				s.pass(15*time.Second, 0)
				if err := s.Commit(t.Context(), overwrite(1)); !errors.Is(err, storage.ErrFailed) || !errors.Is(err, storage.ErrDamaged) {
					t.Errorf("got %v, want ErrFailed and ErrDamaged", err)
				}
			})
		})
	}
}

// The first annotation raises the format version in the new file, even if it is committed
// while the files are being swapped.
func TestFormatRisesDuringCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		expiry := &crdt.Cell{Key: "k", Path: "x", Kind: crdt.KindExpiry, Flags: crdt.FlagAnnotation, Dot: crdt.Dot{Inc: 9, Seq: 1}}
		s.beforeCompaction(func() {
			s.files.onSyncDir.Store(new(func() error {
				go s.commit(storage.Batch{Keyspaces: []storage.KeyspaceBatch{{Name: "small", Put: []*crdt.Cell{expiry}}}})
				time.Sleep(time.Second)
				return nil
			}))
		})
		s.thin(5)
		s.pass(15*time.Second, 1)
		if got := storage.StoredFormat(t, s.Store); got != 2 {
			t.Errorf("got format %d, want 2", got)
		}
		s.check()
	})
}

// Close does not block if the store finds the damage only after it has abandoned a compaction.
func TestDamageUnderAbandonedCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		s.onCompact.Store(new(func() int64 {
			storage.DamageCellFile(t, s.Store, 0, -1)
			return 0
		}))
		s.thin(5)
		s.pass(15*time.Second, 0)
		if err := s.Commit(t.Context(), overwrite(1)); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("got %v, want ErrDamaged", err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A compaction does not move the database file back from the disk that an operator chose.
func TestCompactionKeepsSymbolicLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		link, target := filepath.Join(s.dir, "meshkv.db"), filepath.Join(s.dir, "elsewhere")
		if err := errors.Join(os.Rename(link, target), os.Symlink(target, link)); err != nil {
			t.Skipf("cannot replace an open file with a symbolic link on this system: %v", err)
		}
		s.thin(5)
		s.pass(15*time.Second, 0)
		s.commit(overwrite(1))
		s.check()
		if got, err := os.Readlink(link); got != target {
			t.Errorf("got the link %q (%v), want %q", got, err, target)
		}
	})
}
