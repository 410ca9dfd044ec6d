package storage_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/storage"
)

// On a full disk, a batch is rejected as a whole even if part of it was written, and
// succeeds once there is space. The same applies to creating a segment.
func TestCommitOnFullDisk(t *testing.T) {
	for name, part := range map[string]int{"nothing written": 0, "half written": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				layer := &faulty{Files: storage.MachineFiles()}
				s := mustOpen(t, dir, &storage.Options{Files: layer, CheckpointIdle: 10 * time.Millisecond})
				mustLoad(t, s)
				put(t, s, 1)
				layer.mu.Lock()
				layer.write = func(f storage.File, b []byte) (n int, err error) {
					if part > 0 {
						n, _ = f.Write(b[:len(b)/part])
					}
					return n, syscall.ENOSPC
				}
				layer.mu.Unlock()
				for range 3 {
					if err := s.Commit(context.Background(), overwrite(2)); !errors.Is(err, storage.ErrFull) {
						t.Fatalf("got %v, want ErrFull", err)
					}
				}
				refused := s.Stats().RefusedCommits
				await(t, "a checkpoint that tries to create a segment", func() bool { return s.Stats().RefusedCommits > refused })
				layer.mu.Lock()
				layer.write = nil
				layer.mu.Unlock()
				put(t, s, 2)
				waitCheckpoints(t, s, 1)
				put(t, s, 3)
				mustClose(t, s)
				st, err := loadDir(t, dir)
				if err == nil {
					err = checkOverwritten(st, 3)
				}
				if err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// If the log is at MaxLogBytes and the checkpoint is blocked by a full disk, Commit
// returns ErrFull instead of waiting.
func TestCommitAtBoundOnFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layer := &faulty{Files: storage.MachineFiles()}
		s := mustOpen(t, t.TempDir(), &storage.Options{Files: layer, CheckpointBytes: 1 << 10, MaxLogBytes: 4 << 10})
		defer s.Close()
		mustLoad(t, s)
		layer.mu.Lock()
		layer.write = func(f storage.File, b []byte) (int, error) {
			if size, err := f.Size(); err != nil || size == 0 { // fail only the writes to new segments
				return 0, syscall.ENOSPC
			}
			return f.Write(b)
		}
		layer.mu.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		seq, err := uint64(0), error(nil)
		for err == nil {
			seq++
			err = s.Commit(ctx, overwrite(seq))
		}
		if !errors.Is(err, storage.ErrFull) {
			t.Fatalf("got %v, want ErrFull", err)
		}
		layer.mu.Lock()
		layer.write = nil
		layer.mu.Unlock()
		waitCheckpoints(t, s, 1)
		put(t, s, seq)
	})
}
