package storage_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/storage"
)

func logEndPath(dir string) string { return filepath.Join(dir, "log-end") }

func mustRemove(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

func wantOverwritten(t *testing.T, dir string, seq uint64) {
	t.Helper()
	st, err := loadDir(t, dir)
	if err == nil {
		err = checkOverwritten(st, seq)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestLogShortenedAfterClose(t *testing.T) {
	dir := filled(t, 0, 4)
	whole := readFile(t, lastSegment(t, dir))
	for cut := sizeAfter(t, 0); cut < len(whole); cut++ {
		for _, zeros := range []int{0, len(whole) - cut} {
			writeFile(t, lastSegment(t, dir), append(whole[:cut:cut], make([]byte, zeros)...))
			if _, err := loadDir(t, dir); !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("%d of %d bytes and %d zeros: got %v, want ErrDamaged", cut, len(whole), zeros, err)
			}
		}
	}
}

func TestLogEndCausesNoFalseAlarm(t *testing.T) {
	t.Run("a later run tore a record and left the file alone", func(t *testing.T) {
		dir := filled(t, 0, 2)
		stale := readFile(t, logEndPath(dir))
		s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
		mustLoad(t, s)
		put(t, s, 3)
		put(t, s, 4)
		mustClose(t, s)
		log := readFile(t, lastSegment(t, dir))
		writeFile(t, lastSegment(t, dir), log[:len(log)-5])
		writeFile(t, logEndPath(dir), stale)
		wantOverwritten(t, dir, 3)
	})
	t.Run("an older version replaced the store", func(t *testing.T) {
		dir := filled(t, 0, 2)
		writeFile(t, logEndPath(dir), readFile(t, logEndPath(filled(t, 0, 4))))
		wantOverwritten(t, dir, 2)
	})
	t.Run("the file is damaged", func(t *testing.T) {
		dir := filled(t, 0, 2)
		for i := range readFile(t, logEndPath(dir)) {
			b := readFile(t, logEndPath(dir))
			b[i] ^= 4
			writeFile(t, logEndPath(dir), b)
			wantOverwritten(t, dir, 2)
		}
	})
	t.Run("the file cannot be written", func(t *testing.T) {
		dir := filled(t, 0, 2)
		if err := os.Mkdir(logEndPath(dir)+".new", 0o700); err != nil {
			t.Fatal(err)
		}
		s := mustOpen(t, dir, nil)
		mustLoad(t, s)
		put(t, s, 3)
		mustClose(t, s)
		wantOverwritten(t, dir, 3)
	})
}
