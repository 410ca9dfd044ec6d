package storage

import (
	"errors"
	"io"
	"math"
	"os"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// Files is the file system interface used for the log, so that tests can inject faults.
// bbolt accesses its file directly.
type Files interface {
	// Create creates a file for appending. It fails if the file exists.
	Create(path string) (File, error)
	// Open opens an existing file for reading and appending.
	Open(path string) (File, error)
	Remove(path string) error
	// SyncDir makes creations and removals in dir durable.
	SyncDir(dir string) error
}

// A File is one segment of the log.
type File interface {
	io.ReaderAt
	io.Writer // always appends
	Size() (int64, error)
	Truncate(size int64) error
	// Renew rewrites the file's content from off to the end, in place, so that the next
	// Sync writes it to disk. After a failed fsync, the kernel may mark unwritten pages
	// as clean, and a later fsync then succeeds without persisting them.
	Renew(off int64) error
	Sync() error
	Close() error
}

// FilesWithSync returns the operating system's files, with sync called in place
// of each file's fsync. A nil sync means the real one.
func FilesWithSync(sync func(*os.File) error) Files { return osFiles{sync} }

// osFiles implements Files with the operating system's file system.
type osFiles struct {
	sync func(*os.File) error // nil means durable.SyncFile
}

type osFile struct {
	*os.File
	sync func(*os.File) error
}

func (f osFile) Write(b []byte) (int, error) {
	if err := durable.SimulateGrowth(f.Name()); err != nil {
		return 0, err
	}
	return f.File.Write(b)
}

func (f osFile) Sync() error {
	if f.sync == nil {
		return durable.SyncFile(f.File)
	}
	return f.sync(f.File)
}

func (o osFiles) Create(path string) (File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return osFile{f, o.sync}, nil
}

func (o osFiles) Open(path string) (File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return nil, err
	}
	return osFile{f, o.sync}, nil
}

func (osFiles) Remove(path string) error { return os.Remove(path) }

func (osFiles) SyncDir(dir string) error { return syncDir(dir) }

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Renew(off int64) error { return rewrite(f.Name(), off, math.MaxInt64) }

// rewrite implements File.Renew for the byte range [off, end), limited to the file's
// size. It writes identical bytes, so a partial write is harmless.
func rewrite(path string, off, end int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		end = min(end, info.Size())
	}
	for b := make([]byte, max(0, min(1<<20, end-off))); off < end && err == nil; off += int64(len(b)) {
		b = b[:min(int64(len(b)), end-off)]
		if _, err = f.ReadAt(b, off); err == nil {
			_, err = f.WriteAt(b, off)
		}
	}
	return errors.Join(err, durable.SyncFile(f), f.Close())
}

func syncDir(dir string) error { return durable.SyncDir(dir) }
