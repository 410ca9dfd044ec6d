package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

// An Output is the destination of a backup: Writer if it is not nil, and otherwise the
// file at Path. With a Writer, Path only names the output in reports.
type Output struct {
	Path   string
	Writer io.Writer
}

// IncompleteSuffix is appended to the name of an incomplete backup, so that it does not
// replace an earlier file.
const IncompleteSuffix = ".incomplete"

// partialInfix is part of the name of a backup's temporary file.
const partialInfix = ".partial-"

// writeAtomically calls write with a temporary file, and renames that file to name if
// write succeeds. It follows symbolic links. If name is a pipe or a device, it writes
// there directly.
//
// If write reports that the backup is incomplete and name already exists, the old file
// is kept. The backup is then stored under name+IncompleteSuffix, which is returned as
// diverted. Otherwise beforeReplace is called with the path of the old file, if there is one.
func writeAtomically(name string, write func(io.Writer) (complete bool, err error), beforeReplace func(string) error) (diverted string, err error) {
	info, err := os.Stat(name)
	exists := err == nil
	if exists && info.IsDir() {
		return "", usererr.WithFix(usererr.Usagef("%s is a directory, not a file", name), "add a file name to the path")
	} else if exists && !info.Mode().IsRegular() {
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return "", err
		}
		_, err = write(f)
		return "", errors.Join(err, f.Close())
	}
	if name, err = resolveSymlinks(name); err != nil {
		return "", err
	}
	defer func() { // the user does not know the temporary file
		if path := (*fs.PathError)(nil); errors.As(err, &path) && strings.Contains(path.Path, partialInfix) {
			err = &fs.PathError{Op: "write", Path: name, Err: path.Err}
		}
	}()
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+partialInfix)
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			f.Close()
			os.Remove(f.Name())
		}
	}()
	complete, err := write(f)
	if err != nil {
		return "", err
	}
	if exists && !complete {
		name += IncompleteSuffix
		diverted = name
	}
	if err := errors.Join(durable.SyncFile(f), f.Close()); err != nil {
		return "", err
	}
	if exists && complete {
		if err := beforeReplace(name); err != nil {
			return "", err
		}
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return "", err
	}
	_ = durable.SyncDir(filepath.Dir(name)) // best effort: the directory may be unreadable, and the contents are already synced
	return diverted, nil
}

// resolveSymlinks returns the path that name finally points to. Unlike
// filepath.EvalSymlinks, it does not require that file to exist.
func resolveSymlinks(name string) (string, error) {
	for range 40 { // a longer chain is treated as a loop
		if to, err := filepath.EvalSymlinks(name); err == nil {
			return to, nil
		}
		to, err := os.Readlink(name)
		if err != nil {
			return name, nil // name does not exist yet
		}
		if !filepath.IsAbs(to) {
			dir, err := filepath.EvalSymlinks(filepath.Dir(name))
			if err != nil {
				return "", err
			}
			to = filepath.Join(dir, to)
		}
		name = to
	}
	return "", fmt.Errorf("%s: too many levels of symbolic links", name)
}
