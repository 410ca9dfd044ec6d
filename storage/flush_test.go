package storage_test

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// A power loss may drop any of the records that were written since the last fsync, and keep later
// ones. The same hole in a record that was durable is damage.
func TestHoleAmongUnsyncedRecords(t *testing.T) {
	dir := fastDir(t)
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	defer s.Close()
	mustLoad(t, s)
	const lastSynced, last = 3, 6
	ends := []int64{s.Stats().LogBytes}
	for seq := uint64(1); seq <= last; seq++ {
		if seq == lastSynced {
			put(t, s, seq)
		} else {
			storage.WriteUnsynced(t, s, overwrite(seq))
		}
		ends = append(ends, s.Stats().LogBytes)
	}
	wantOverwritten(t, copyDir(t, dir), last)
	for seq := uint64(1); seq <= last; seq++ {
		at := copyDir(t, dir)
		log := readFile(t, lastSegment(t, at))
		// Add a sector of zeros, as if the record had been that large.
		torn := append(append(log[:ends[seq-1]:ends[seq-1]], make([]byte, 512)...), log[ends[seq]:]...)
		writeFile(t, lastSegment(t, at), torn)
		if seq > lastSynced {
			wantOverwritten(t, at, seq-1)
		} else if _, err := loadDir(t, at); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("a hole in the durable record %d: got %v, want ErrDamaged", seq, err)
		}
	}
}

// renewingFiles records the offset of the latest call of File.Renew.
type renewingFiles struct {
	storage.Files
	from *int64
}

type renewingFile struct {
	storage.File
	from *int64
}

func (r renewingFiles) Open(path string) (storage.File, error) {
	f, err := r.Files.Open(path)
	return renewingFile{f, r.from}, err
}

func (r renewingFile) Renew(off int64) error {
	*r.from = off
	return r.File.Renew(off)
}

// The fsync of all these records may have failed, after which only the page cache has them.
func TestLoadRewritesUnsyncedRecords(t *testing.T) {
	dir := fastDir(t)
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	defer s.Close()
	mustLoad(t, s)
	put(t, s, 1)
	synced := s.Stats().LogBytes
	storage.WriteUnsynced(t, s, overwrite(2))
	storage.WriteUnsynced(t, s, overwrite(3))

	var from int64
	restarted := mustOpen(t, copyDir(t, dir), &storage.Options{Files: renewingFiles{storage.MachineFiles(), &from}})
	defer restarted.Close()
	mustLoad(t, restarted)
	if from != synced {
		t.Errorf("rewrote the log from offset %d, want %d", from, synced)
	}
}

// A flushBed is a running writer on a disk whose fsync takes a given time.
type flushBed struct {
	*storage.Writer
	t        *testing.T
	dir      string
	store    storage.Store
	syncTime atomic.Int64
	seq      uint64
}

func newFlushBed(t *testing.T, syncTime time.Duration) (b *flushBed, stop func() error) {
	b = &flushBed{t: t, dir: fastDir(t)}
	b.store = mustOpen(t, b.dir, &storage.Options{CheckpointIdle: -1, Files: storage.FilesWithSync(func(*os.File) error {
		time.Sleep(time.Duration(b.syncTime.Load()))
		return nil
	})})
	t.Cleanup(func() { b.store.Close() })
	mustLoad(t, b.store)
	b.syncTime.Store(int64(syncTime))
	b.Writer = storage.NewWriter(b.store, nil)
	return b, run(t, b.Writer)
}

// putLocal appends a new value, as a node does for a client.
func (b *flushBed) putLocal() storage.Ticket {
	b.seq++
	ticket, err := b.Append("ks", added(storagetest.Cell(1, b.seq, "k", "v")), crdt.NewClock())
	if err != nil {
		b.t.Fatal(err)
	}
	b.Hurry(ticket)
	return ticket
}

func TestFlushDoesNotWaitForFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stop := newFlushBed(t, 100*time.Millisecond)
		defer stop()
		start := time.Now()
		var last storage.Ticket
		for n := 1; n <= 3; n++ {
			last = b.putLocal()
			if err := b.Flush(); err != nil || time.Since(start) > 0 {
				t.Fatalf("Flush returned %v after %v", err, time.Since(start))
			}
			if st, err := loadDir(t, copyDir(t, b.dir)); err != nil || st.Keyspaces["ks"].Len() != n {
				t.Fatalf("after a crash: got %d cells, want %d: %v", st.Keyspaces["ks"].Len(), n, err)
			}
			synctest.Wait() // the first fsync starts
		}
		if err := b.Wait(t.Context(), last); err != nil || time.Since(start) != 200*time.Millisecond {
			t.Errorf("Wait returned %v after %v, want two fsyncs", err, time.Since(start))
		}
		if bytes, _ := b.Backlog(); bytes != 0 {
			t.Errorf("a backlog of %d bytes remains", bytes)
		}
	})
}

func TestFlushReportsFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stop := newFlushBed(t, 100*time.Millisecond)
		b.putLocal()
		synctest.Wait()
		closed := make(chan error)
		go func() { closed <- b.store.Close() }()
		synctest.Wait()
		ticket := b.putLocal()
		for _, err := range []error{b.Flush(), b.Wait(t.Context(), ticket), stop()} {
			if !errors.Is(err, storage.ErrClosed) {
				t.Errorf("got %v, want ErrClosed", err)
			}
		}
		<-closed
	})
}

func TestSlowFsyncStallsWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stop := newFlushBed(t, time.Minute)
		defer stop()
		ticket := b.putLocal()
		time.Sleep(time.Second - time.Millisecond)
		early := b.Stalled()
		time.Sleep(2 * time.Millisecond)
		if early || !b.Stalled() || b.Full() || b.store.Stats().Commits != 0 {
			t.Errorf("stalled before a second: %t, afterwards: %t, full: %t, %+v", early, b.Stalled(), b.Full(), b.store.Stats())
		}
		if err := b.Wait(t.Context(), ticket); err != nil || b.Stalled() {
			t.Errorf("after the fsync: got %v, stalled: %t", err, b.Stalled())
		}
	})
}
