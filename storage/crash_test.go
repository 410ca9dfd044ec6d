package storage_test

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
)

// filled returns the directory of a closed store with n overwrites. The first
// checkpointed of them are in the bbolt file, and the rest only in the log.
func filled(t *testing.T, checkpointed, n uint64) string {
	t.Helper()
	dir := fastDir(t)
	if checkpointed > 0 {
		synctest.Test(t, func(t *testing.T) {
			s := mustOpen(t, dir, &storage.Options{CheckpointIdle: time.Millisecond})
			mustLoad(t, s)
			for seq := uint64(1); seq <= checkpointed; seq++ {
				put(t, s, seq)
			}
			waitLogTruncated(t, s)
			mustClose(t, s)
		})
	}
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	mustLoad(t, s)
	for seq := checkpointed + 1; seq <= n; seq++ {
		put(t, s, seq)
	}
	mustClose(t, s)
	return dir
}

func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := fastDir(t)
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

func lastSegment(t *testing.T, dir string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "wal-*.log"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no segment: %v", err)
	}
	return paths[len(paths)-1]
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func writeFile(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// sizeAfter returns the size of the only segment after n overwrites.
func sizeAfter(t *testing.T, n uint64) int {
	t.Helper()
	return len(readFile(t, lastSegment(t, filled(t, 0, n))))
}

func loadDir(t *testing.T, dir string) (storage.State, error) {
	t.Helper()
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	defer s.Close()
	return s.Load(context.Background())
}

// If the last record is truncated at any byte, or its last sectors were never written,
// Load returns the previous commit's state and the store remains writable.
func TestTornTailAtEveryByte(t *testing.T) {
	dir := filled(t, 0, 4)
	mustRemove(t, logEndPath(dir)) // a crash does not record the end of the log
	whole := readFile(t, lastSegment(t, dir))
	before := sizeAfter(t, 3)
	for cut := before; cut < len(whole); cut++ {
		for _, zeros := range []bool{false, true} {
			b := append([]byte{}, whole[:cut]...)
			if zeros {
				b = append(b, make([]byte, len(whole)-cut)...)
				if cut%512 != 0 && cut != before {
					continue // sectors are written atomically
				}
			}
			at := copyDir(t, dir)
			writeFile(t, lastSegment(t, at), b)
			s := mustOpen(t, at, &storage.Options{CheckpointIdle: -1})
			st, err := s.Load(context.Background())
			if err == nil {
				err = checkOverwritten(st, 3)
			}
			if err != nil {
				t.Fatalf("cut at %d of %d, zeros %v: %v", cut, len(whole), zeros, err)
			}
			put(t, s, 4)
			mustClose(t, s)
			st, err = loadDir(t, at)
			if err == nil {
				err = checkOverwritten(st, 4)
			}
			if err != nil {
				t.Fatalf("cut at %d, written again: %v", cut, err)
			}
			if err := os.RemoveAll(at); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A truncated segment header is damage, even after a crash.
func TestTornHeader(t *testing.T) {
	dir := filled(t, 0, 4)
	mustRemove(t, logEndPath(dir))
	for _, n := range []int{0, 1, 63} {
		at := copyDir(t, dir)
		writeFile(t, lastSegment(t, at), readFile(t, lastSegment(t, at))[:n])
		if _, err := loadDir(t, at); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("header of %d bytes: got %v, want ErrDamaged", n, err)
		}
	}
}

func TestBitFlipsInLog(t *testing.T) {
	dir := filled(t, 0, 3)
	whole := readFile(t, lastSegment(t, dir))
	for i := range 8 * len(whole) {
		if i%8 != (i/8)%8 && !*thorough {
			continue
		}
		b := append([]byte{}, whole...)
		b[i/8] ^= 1 << (i % 8)
		writeFile(t, lastSegment(t, dir), b)
		if _, err := loadDir(t, dir); !errors.Is(err, storage.ErrDamaged) {
			t.Fatalf("bit %d of byte %d of %d: got %v, want ErrDamaged", i%8, i/8, len(whole), err)
		}
	}
}

// thorough makes the tests flip every bit instead of a sample.
var thorough = flag.Bool("thorough", tier.Long(), "flip every bit, of the log and of small pages")

// A flipped bit in the bbolt file is either detected or harmless. It never yields a
// different state or crashes the process.
func TestBitFlipsInCellFile(t *testing.T) {
	dir := filled(t, 3, 3)
	path := filepath.Join(dir, "meshkv.db")
	whole := readFile(t, path)
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	value := strings.Index(string(whole), "some value of the cell")
	if value < 0 {
		t.Fatal("no cell in the file")
	}
	harmless := 0
	try := func(at int, must bool) {
		b := append([]byte{}, whole...)
		b[at/8] ^= 1 << (at % 8)
		writeFile(t, path, b)
		st, err := loadDir(t, dir)
		switch {
		case errors.Is(err, storage.ErrDamaged):
		case err != nil:
			t.Fatalf("bit %d: got %v, want ErrDamaged", at, err)
		case must:
			t.Fatalf("bit %d: the flip was not detected", at)
		default:
			harmless++
			if err := checkOverwritten(st, 3); err != nil {
				t.Fatalf("bit %d: %v", at, err)
			}
		}
	}
	for range 100 {
		try(rng.IntN(8*len(whole)), false)
	}
	for used := range len(whole) { // sample the non-zero bytes more densely
		if whole[used] != 0 && rng.IntN(12) == 0 {
			try(8*used+rng.IntN(8), false)
		}
	}
	t.Logf("%d flips were harmless", harmless)
}

func TestDamagedFiles(t *testing.T) {
	segments := func(t *testing.T, dir string) []string {
		paths, _ := filepath.Glob(filepath.Join(dir, "wal-*.log"))
		return paths
	}
	remove := func(t *testing.T, path string) {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	for name, damage := range map[string]func(t *testing.T, dir string){
		"no cells":    func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "meshkv.db")) },
		"empty cells": func(t *testing.T, dir string) { writeFile(t, filepath.Join(dir, "meshkv.db"), []byte{}) },
		"short cells": func(t *testing.T, dir string) { writeFile(t, filepath.Join(dir, "meshkv.db"), make([]byte, 9000)) },
		"garbage cells": func(t *testing.T, dir string) {
			writeFile(t, filepath.Join(dir, "meshkv.db"), []byte(strings.Repeat("garbage", 9000)))
		},
		"half the cells": func(t *testing.T, dir string) {
			b := readFile(t, filepath.Join(dir, "meshkv.db"))
			writeFile(t, filepath.Join(dir, "meshkv.db"), b[:8192])
		},
		"no log":       func(t *testing.T, dir string) { remove(t, lastSegment(t, dir)) },
		"no last part": func(t *testing.T, dir string) { remove(t, segments(t, dir)[len(segments(t, dir))-1]) },
		"another's log": func(t *testing.T, dir string) {
			writeFile(t, lastSegment(t, dir), readFile(t, lastSegment(t, filled(t, 2, 4))))
		},
		"a cell vanished":        func(t *testing.T, dir string) { storage.DeleteElement(t, dir, "cells") },
		"a clock entry vanished": func(t *testing.T, dir string) { storage.DeleteElement(t, dir, "clock") },
		"later version of the log": func(t *testing.T, dir string) {
			storage.SetSegmentVersion(t, lastSegment(t, dir), 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filled(t, 2, 4)
			damage(t, dir)
			_, err := loadDir(t, dir)
			var detail *storage.DamageError
			if !errors.Is(err, storage.ErrDamaged) || !errors.As(err, &detail) || detail.File == "" || detail.Reason == "" {
				t.Fatalf("got %v, want a DamageError", err)
			}
			if got, want := errors.Is(err, storage.ErrFormat), strings.Contains(name, "version"); got != want {
				t.Errorf("ErrFormat: got %v, want %v", got, want)
			}
			if _, err := storage.Discard(dir); err != nil {
				t.Fatal(err)
			}
			if st, err := loadDir(t, dir); err != nil || len(st.Keyspaces) != 0 {
				t.Fatalf("after discard: got %+v, %v", st, err)
			}
		})
	}
}
