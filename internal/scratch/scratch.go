// Package scratch provides temporary directories that a crash does not leak: creating one
// deletes those of processes that have exited.
//
// The owner of a directory locks a file in it, and then writes its host name into that file.
// The operating system releases the lock when the process exits, but not while it is paused.
// A directory is therefore abandoned if the file names this host and can be locked. Any other
// directory stays: it is being created, belongs to a version that takes no lock, or belongs
// to a host whose locks a shared file system may not show here.
package scratch

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/storage"
)

const (
	prefix    = "meshkv-"
	ownerFile = "scratch-owner"
	dataDir   = "data"
)

// A Dir is a temporary directory. Its owner must keep a reference to it until Remove, because
// the garbage collector would release the lock.
type Dir struct {
	root  string
	owner *os.File
}

// New deletes the abandoned directories in [os.TempDir], and creates a new one whose name
// includes purpose.
func New(purpose string, log *slog.Logger) (*Dir, error) {
	if err := removeAbandoned(); err != nil {
		log.Warn("failed to remove the temporary directories of crashed processes", "err", err)
	}
	root, err := os.MkdirTemp("", prefix+purpose+"-")
	if err != nil {
		return nil, err
	}
	owner, err := os.Create(filepath.Join(root, ownerFile))
	if err != nil {
		return nil, errors.Join(err, os.Remove(root))
	}
	d := &Dir{root: root, owner: owner}
	if err := d.claim(); err != nil {
		log.Warn("failed to lock a temporary directory, so it will remain if this process crashes", "dir", root, "err", err)
	}
	if err := os.Mkdir(d.Path(), 0o700); err != nil {
		return nil, errors.Join(err, d.Remove())
	}
	return d, nil
}

// Path returns the directory for the owner's files.
func (d *Dir) Path() string { return filepath.Join(d.root, dataDir) }

// Remove deletes the directory. The data goes first, so that a later process can finish the
// job after a crash.
func (d *Dir) Remove() error {
	err := os.RemoveAll(d.Path())
	d.owner.Close() // Windows cannot delete an open file
	if err != nil {
		return err
	}
	return os.RemoveAll(d.root)
}

func (d *Dir) claim() error {
	mark, err := hostMark()
	if err != nil {
		return err
	}
	if err := storage.Lock(d.owner, d.root); err != nil {
		return err
	}
	_, err = d.owner.WriteString(mark)
	return err
}

// hostMark returns the contents of the owner files of this host.
func hostMark() (string, error) {
	host, err := os.Hostname()
	return host + "\n", err
}

func removeAbandoned() error {
	mark, err := hostMark()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(os.TempDir())
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		if d := adopt(filepath.Join(os.TempDir(), e.Name()), mark); d != nil {
			err = errors.Join(err, d.Remove())
		}
	}
	return err
}

// adopt locks and returns the directory at root if it is abandoned, and otherwise returns nil.
func adopt(root, mark string) *Dir {
	path := filepath.Join(root, ownerFile)
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	owner, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil
	}
	// Read before locking, so as not to take the lock from a process that is about to claim it.
	text, err := io.ReadAll(io.LimitReader(owner, int64(len(mark))))
	if err != nil || string(text) != mark || storage.Lock(owner, root) != nil {
		owner.Close()
		return nil
	}
	return &Dir{root: root, owner: owner}
}
