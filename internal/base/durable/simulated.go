package durable

import (
	"path/filepath"
	"sync"
)

// mounts maps each directory on a simulated disk to its *mount. It is empty outside of tests.
//
// Like the kernel's mount table, it belongs to the process and is searched by path. A component
// that writes a file therefore needs no option for tests, and cannot forget to pass one on.
var mounts sync.Map

type mount struct{ fsync func() error }

// Mount puts dir and everything below it on a simulated disk: this package then calls fsync in
// place of the system call. A later mount of the same directory replaces this one. Only tests call Mount.
func Mount(dir string, fsync func() error) (unmount func()) {
	dir = filepath.Clean(dir)
	m := &mount{fsync}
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
