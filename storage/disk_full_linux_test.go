//go:build integration

package storage_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// retainingFiles moves removed log segments to dir, where they keep occupying space. A
// checkpoint that finishes just after a test has filled the disk would otherwise free
// enough space for the next commits.
type retainingFiles struct {
	storage.Files
	dir     string
	removed atomic.Int64
}

func (f *retainingFiles) Remove(path string) error {
	return os.Rename(path, filepath.Join(f.dir, fmt.Sprint("removed-", f.removed.Add(1))))
}

// On a completely full file system, the writer and the checkpoints wait, and they
// resume when space is freed. A writer that is stopped while the disk is full returns
// ErrFull.
func TestWriterOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=64m"); err != nil {
		t.Skipf("mounting a tmpfs requires root: %v", err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	data := filepath.Join(dir, "data")
	files := &retainingFiles{Files: storage.MachineFiles(), dir: dir}
	s := mustOpen(t, data, &storage.Options{Files: files, CheckpointBytes: 64 << 10, MaxLogBytes: 8 << 20})
	mustLoad(t, s)
	w := storage.NewWriter(s, nil)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	ballast := filepath.Join(dir, "ballast")
	fill := func() {
		f, err := os.OpenFile(ballast, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		for err == nil {
			_, err = f.Write(make([]byte, 4096))
		}
		if f.Close(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
	}
	clock := crdt.NewClock()
	seq := uint64(0)
	value := string(make([]byte, 5000)) // larger than a page, so that no record fits into the log's last page
	grow := func(values int) (last storage.Ticket) {
		for range values {
			seq++
			clock.Add(crdt.Span{Inc: 1, Lo: seq, Hi: seq})
			ch := crdt.Changes{Added: []*crdt.Cell{storagetest.Cell(1, seq, fmt.Sprint(seq), value)}, Clock: []crdt.Inc{1}}
			var err error
			if last, err = w.Append("ks", &ch, clock); err != nil {
				t.Fatal(err)
			}
		}
		return last
	}
	wait := func(last storage.Ticket) {
		t.Helper()
		within, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := w.Wait(within, last); err != nil {
			t.Fatal(err)
		}
	}
	wait(grow(10))
	for range 5 {
		wait(grow(300)) // large enough to start a checkpoint
		fill()
		last := grow(40)
		for deadline := time.Now().Add(time.Minute); !w.Overloaded(); time.Sleep(time.Millisecond) { // a full disk must apply backpressure
			if time.Now().After(deadline) {
				t.Fatal("the writer does not report overload on a full disk")
			}
		}
		if err := os.Remove(ballast); err != nil {
			t.Fatal(err)
		}
		wait(last)
	}
	if s.Stats().Checkpoints == 0 {
		t.Error("no checkpoint")
	}
	fill()
	grow(100)
	stop()
	if err := <-ended; !errors.Is(err, storage.ErrFull) {
		t.Errorf("ended with %v, want ErrFull", err)
	}
	mustClose(t, s)
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	st, err := loadDir(t, data)
	if err != nil {
		t.Fatal(err)
	}
	if n := len(st.Keyspaces["ks"].Cells); n != 1710 {
		t.Errorf("%d cells, want the 1,710 that were committed", n)
	}
}
