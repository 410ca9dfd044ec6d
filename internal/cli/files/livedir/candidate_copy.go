package livedir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"
)

// The most that a candidate copies of the host's own entries, which may include a large tree of uploads.
const (
	maxCopiedEntries = 10_000
	maxCopiedBytes   = 256 << 20
)

// A copyBudget is what remains of those limits.
type copyBudget struct{ entries, bytes int64 }

// reserve deducts an entry and everything below it, if all of that fits.
func (b *copyBudget) reserve(root *os.Root, name string) bool {
	rest := *b
	fits := rest.deduct(root, name)
	if fits {
		*b = rest
	}
	return fits
}

func (b *copyBudget) deduct(root *os.Root, name string) (fits bool) {
	info, err := root.Lstat(name)
	if err != nil {
		return true // addCopy handles the error
	}
	b.entries, b.bytes = b.entries-1, b.bytes-info.Size()
	fits = b.entries >= 0 && b.bytes >= 0
	if fits && info.IsDir() {
		children, _ := readNames(root, name) // as above
		for _, child := range children {
			fits = fits && b.deduct(root, path.Join(name, child))
		}
	}
	return fits
}

// readNames lists a directory. Unlike [fs.ReadDir], it accepts a path that is not UTF-8.
func readNames(root *os.Root, dir string) ([]string, error) {
	f, err := root.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}

// addCopy adds a copy of an entry of the host, which the check may change. A special file becomes a
// reference, as does an entry that this process may not read, or whose owner it cannot set.
func (p preview) addCopy(name string) error {
	if target, err := p.dir.Readlink(name); err == nil {
		return p.addLink(name, target)
	}
	info, err := p.dir.Lstat(name)
	switch {
	case err != nil:
	case info.IsDir():
		err = p.copyDir(name, info)
	case info.Mode().IsRegular():
		err = p.copyFile(name, info)
	default:
		return p.addReference(name)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // its owner has just deleted it
		return nil
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EINVAL): // EINVAL: the user namespace lacks the owner
		return errors.Join(p.candidate.RemoveAll(name), p.addReference(name))
	}
	return err
}

func (p preview) copyDir(name string, info fs.FileInfo) error {
	children, err := readNames(p.dir, name)
	if err == nil {
		err = p.add(name, attributesOf(info), nil)
	}
	for _, child := range children {
		if err == nil {
			err = p.addCopy(path.Join(name, child))
		}
	}
	return err
}

// copyFile, unlike create, tolerates a file that changes meanwhile, such as a log.
func (p preview) copyFile(name string, info fs.FileInfo) error {
	from, err := p.dir.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a FIFO
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := p.candidate.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, io.LimitReader(from, maxCopiedBytes))
	return errors.Join(err, setAttributes(to, attributesOf(info).forCandidate()), to.Close(), p.candidate.Chtimes(name, time.Time{}, info.ModTime()))
}
