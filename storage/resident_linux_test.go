package storage_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/storage"
)

// residentKiB returns how much of the store's bbolt file is resident in this process.
func residentKiB(t *testing.T, dir string) (kib int) {
	t.Helper()
	_, mapping, found := strings.Cut(string(readFile(t, "/proc/self/smaps")), filepath.Join(filepath.Base(dir), "meshkv.db\n"))
	_, rss, _ := strings.Cut(mapping, "Rss:")
	if _, err := fmt.Sscan(rss, &kib); !found || err != nil {
		t.Fatalf("the file is not mapped: %v", err)
	}
	return kib
}

// An idle store retains neither the pages of its bbolt file nor the buffer of a large commit.
func TestIdleStoreHoldsNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBulkStore(t, storage.Options{})
		if got := storage.LogBufferBytes(s.Store); got != 0 {
			t.Errorf("got a buffer of %d bytes, want none", got)
		}
		s.commit(bulkBatch(bulkCells+1, bulkCells+1))
		s.pass(time.Minute, 0)
		if got := residentKiB(t, s.dir); got != 0 {
			t.Errorf("after a checkpoint: %d KiB are resident", got)
		}
		s.check()
		restarted := mustOpen(t, s.dir, nil)
		defer restarted.Close()
		mustLoad(t, restarted)
		if got := residentKiB(t, s.dir); got != 0 {
			t.Errorf("after Load: %d KiB are resident", got)
		}
	})
}
