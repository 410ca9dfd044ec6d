package storage_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/storage"
)

var errInjected = errors.New("injected")

// faulty is a storage.Files whose writes and syncs can be replaced with failing ones.
type faulty struct {
	storage.Files
	mu    sync.Mutex // protects the fields below
	write func(f storage.File, b []byte) (int, error)
	sync  func(f storage.File) error
}

func (f *faulty) Create(path string) (storage.File, error) {
	file, err := f.Files.Create(path)
	return faultyFile{file, f}, err
}

func (f *faulty) Open(path string) (storage.File, error) {
	file, err := f.Files.Open(path)
	return faultyFile{file, f}, err
}

type faultyFile struct {
	storage.File
	layer *faulty
}

func (f faultyFile) Write(b []byte) (int, error) {
	f.layer.mu.Lock()
	defer f.layer.mu.Unlock()
	if f.layer.write != nil {
		return f.layer.write(f.File, b)
	}
	return f.File.Write(b)
}

func (f faultyFile) Sync() error {
	f.layer.mu.Lock()
	defer f.layer.mu.Unlock()
	if f.layer.sync != nil {
		return f.layer.sync(f.File)
	}
	return f.File.Sync()
}

// syncLog records which directories were synced, and fails for the one named by fail.
type syncLog struct {
	storage.Files
	synced []string
	fail   string
}

func (l *syncLog) SyncDir(dir string) error {
	if dir == l.fail {
		return errInjected
	}
	l.synced = append(l.synced, dir)
	return l.Files.SyncDir(dir)
}

// Open syncs the parent of each directory that it creates, top-down, and no others.
func TestOpenSyncsParents(t *testing.T) {
	root := t.TempDir()
	a := filepath.Join(root, "a")
	dir := filepath.Join(a, "b", "c")
	layer := &syncLog{Files: storage.MachineFiles(), fail: a}
	if _, err := storage.Open(dir, &storage.Options{Files: layer}); !errors.Is(err, errInjected) {
		t.Fatalf("got %v, want the injected error", err)
	}
	if err := os.Remove(filepath.Join(a, "b")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(a); err != nil {
		t.Fatal(err)
	}
	layer = &syncLog{Files: storage.MachineFiles()}
	s := mustOpen(t, dir, &storage.Options{Files: layer})
	if want := []string{root, a, filepath.Join(a, "b")}; !slices.Equal(layer.synced, want) {
		t.Errorf("synced %q, want %q", layer.synced, want)
	}
	mustClose(t, s)
	layer.synced = nil
	s = mustOpen(t, dir, &storage.Options{Files: layer})
	if len(layer.synced) != 0 {
		t.Errorf("synced %q for a directory that already existed", layer.synced)
	}
	mustClose(t, s)
	file := filepath.Join(root, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{file, filepath.Join(file, "x")} {
		if _, err := storage.Open(bad, nil); err == nil {
			t.Errorf("%s: opened", bad)
		}
	}
	t.Chdir(root)
	if s, err := storage.Open("rel/x", nil); err != nil {
		t.Errorf("relative: %v", err)
	} else if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestFailedWrites(t *testing.T) {
	for name, c := range map[string]struct {
		write     func(storage.File, []byte) (int, error)
		sync      func(storage.File) error
		persisted bool
	}{
		"write failed": {write: func(storage.File, []byte) (int, error) { return 0, errInjected }},
		"write cut short": {write: func(f storage.File, b []byte) (int, error) {
			n, _ := f.Write(b[:len(b)/2])
			return n, errInjected
		}},
		"write failed but persisted": {persisted: true, write: func(f storage.File, b []byte) (int, error) {
			n, _ := f.Write(b)
			return n, errInjected
		}},
		"sync failed": {persisted: true, sync: func(storage.File) error { return errInjected }},
		"sync failed but persisted": {persisted: true, sync: func(f storage.File) error {
			return errors.Join(f.Sync(), errInjected)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			layer := &faulty{Files: storage.MachineFiles()}
			s := mustOpen(t, dir, &storage.Options{Files: layer, CheckpointIdle: -1})
			defer s.Close()
			mustLoad(t, s)
			put(t, s, 1)
			layer.mu.Lock()
			layer.write, layer.sync = c.write, c.sync
			layer.mu.Unlock()
			err := s.Commit(context.Background(), overwrite(2))
			if !errors.Is(err, errInjected) || !errors.Is(err, storage.ErrFailed) {
				t.Fatalf("got %v, want the injected error and ErrFailed", err)
			}
			layer.mu.Lock()
			layer.write, layer.sync = nil, nil
			layer.mu.Unlock()
			// The store must not append after a record whose outcome is unknown.
			if err := s.Commit(context.Background(), overwrite(3)); !errors.Is(err, storage.ErrFailed) {
				t.Fatalf("commit after a failure: got %v, want ErrFailed", err)
			}
			if _, err := s.Load(context.Background()); !errors.Is(err, storage.ErrFailed) {
				t.Fatalf("load after a failure: got %v, want ErrFailed", err)
			}
			mustClose(t, s)
			want := uint64(1)
			if c.persisted {
				want = 2
			}
			st, err := loadDir(t, dir)
			if err == nil {
				err = checkOverwritten(st, want)
			}
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}

// Whichever step of starting a new segment fails, no data is lost and the reopened
// store is writable.
func TestFailedRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for fail := 1; fail <= 5; fail++ {
			for _, persisted := range []bool{false, true} {
				dir := t.TempDir()
				layer := &faulty{Files: storage.MachineFiles()}
				s := mustOpen(t, dir, &storage.Options{Files: layer, CheckpointIdle: 20 * time.Millisecond})
				mustLoad(t, s)
				put(t, s, 1)
				waitCheckpoints(t, s, 1)
				put(t, s, 2) // the writes and syncs that follow belong to the next checkpoint
				step := 0
				layer.mu.Lock()
				layer.write = func(f storage.File, b []byte) (int, error) {
					if step++; step != fail {
						return f.Write(b)
					}
					if persisted {
						n, _ := f.Write(b)
						return n, errInjected
					}
					n, _ := f.Write(b[:len(b)/2])
					return n, errInjected
				}
				layer.sync = func(f storage.File) error {
					if step++; step != fail {
						return f.Sync()
					}
					return errInjected
				}
				layer.mu.Unlock()
				await(t, "the fault", func() bool {
					layer.mu.Lock()
					defer layer.mu.Unlock()
					return step >= min(fail, 4)
				})
				mustClose(t, s)
				for seq := uint64(2); seq <= 3; seq++ {
					s = mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
					st, err := s.Load(context.Background())
					if err == nil {
						err = checkOverwritten(st, seq)
					}
					if err != nil {
						t.Fatalf("step %d, persisted %v: %v", fail, persisted, err)
					}
					if seq == 2 {
						put(t, s, 3)
					}
					mustClose(t, s)
				}
			}
		}
	})
}

// An interrupted checkpoint leaves some cells in the bbolt file. Those that are dropped
// afterwards must not reappear.
func TestPartialCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, cells := range []uint64{1, 2, 3, 5} {
			dir := t.TempDir()
			s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
			mustLoad(t, s)
			for seq := uint64(1); seq <= 3; seq++ {
				put(t, s, seq)
			}
			storage.InterruptCheckpoint(t, s, 1) // writes cell 3 to the file, but does not advance the position
			for seq := uint64(4); seq <= 3+cells; seq++ {
				put(t, s, seq)
			}
			for range 2 {
				mustClose(t, s)
				s = mustOpen(t, dir, &storage.Options{CheckpointIdle: 5 * time.Millisecond})
				if err := checkOverwritten(mustLoad(t, s), 3+cells); err != nil {
					t.Fatal(err)
				}
				waitLogTruncated(t, s)
				if err := checkOverwritten(mustLoad(t, s), 3+cells); err != nil {
					t.Fatal(err)
				}
			}
			mustClose(t, s)
		}
	})
}

// A failed checkpoint puts the store into the failed state, but the log still has all
// data.
func TestFailedCheckpoint(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	mustLoad(t, s)
	put(t, s, 1)
	storage.BreakCellFile(t, s)
	for seq := uint64(2); ; seq++ {
		err := s.Commit(context.Background(), overwrite(seq))
		if errors.Is(err, storage.ErrFailed) {
			_ = s.Close() // the test has already closed the bbolt file
			st, err := loadDir(t, dir)
			if err == nil {
				err = checkOverwritten(st, seq-1)
			}
			if err != nil {
				t.Fatal(err)
			}
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		storage.Kick(s)
	}
	if _, err := os.Stat(filepath.Join(dir, "meshkv.db")); err != nil {
		t.Fatal(err)
	}
}

// Pages that are corrupted while the store is open make the next checkpoint fail,
// without crashing the process.
func TestDamageUnderCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		first, last int
		stuckTx     bool // the bbolt file stays locked until the process exits
	}{
		"all but the meta pages": {first: 2, last: -1},
		"the meta pages":         {first: 0, last: 1, stuckTx: true},
		"everything":             {first: 0, last: -1, stuckTx: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
				mustLoad(t, s)
				put(t, s, 1)
				storage.Kick(s)
				waitCheckpoints(t, s, 1)
				storage.DamageCellFile(t, s, c.first, c.last)
				for seq := uint64(2); ; seq++ {
					err := s.Commit(context.Background(), overwrite(seq))
					if err != nil {
						if !errors.Is(err, storage.ErrFailed) || !errors.Is(err, storage.ErrDamaged) {
							t.Fatalf("got %v, want ErrFailed and ErrDamaged", err)
						}
						break
					}
					if seq > 100 {
						t.Fatal("the damage is not noticed")
					}
					storage.Kick(s)
					synctest.Wait()
				}
				mustClose(t, s)
				if c.stuckTx {
					return
				}
				if _, err := loadDir(t, dir); !errors.Is(err, storage.ErrDamaged) {
					t.Fatalf("load: got %v, want ErrDamaged", err)
				}
			})
		})
	}
}
