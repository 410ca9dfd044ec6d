package durable

import (
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"
)

// mounts maps each directory on a simulated disk to its *mount. It is empty outside of tests.
//
// Like the kernel's mount table, it belongs to the process and is searched by path. A component
// that writes a file therefore needs no option for tests, and cannot forget to pass one on.
var mounts sync.Map

type mount struct {
	fsync func() error
	space func() (free, size int64)
}

// Mount puts dir and everything below it on a simulated disk: this package then calls fsync and space in
// place of the system calls. If space is nil, or returns a size of 0, the real free space applies.
// A later mount of the same directory replaces this one. Only tests call Mount.
func Mount(dir string, fsync func() error, space func() (free, size int64)) (unmount func()) {
	dir = filepath.Clean(dir)
	m := &mount{fsync, space}
	mounts.Store(dir, m)
	return func() { mounts.CompareAndDelete(dir, m) }
}

// mountOf returns the innermost mount that contains path, or nil.
func mountOf(path string) *mount {
	path = filepath.Clean(path)
	for {
		if m, ok := mounts.Load(path); ok {
			return m.(*mount)
		}
		parent := filepath.Dir(path)
		if parent == path {
			return nil
		}
		path = parent
	}
}

// Simulated reports whether path is on a simulated disk.
func Simulated(path string) bool { return mountOf(path) != nil }

// SimulateSync calls the fsync of the simulated disk that holds path. On a real disk it does
// nothing. It precedes a call to a library, such as bbolt, that syncs its own files.
func SimulateSync(path string) error {
	if m := mountOf(path); m != nil {
		return m.fsync()
	}
	return nil
}

// simulatedSpace returns zeros unless the free space at path is simulated.
func simulatedSpace(path string) (free, size int64) {
	if m := mountOf(path); m != nil && m.space != nil {
		return m.space()
	}
	return 0, 0
}

// SimulateGrowth fails if path is on a simulated disk that is full. It precedes a write that
// needs new blocks.
func SimulateGrowth(path string) error {
	if free, size := simulatedSpace(path); free == 0 && size > 0 {
		return &fs.PathError{Op: "write", Path: path, Err: syscall.ENOSPC}
	}
	return nil
}
