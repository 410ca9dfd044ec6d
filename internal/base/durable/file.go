// Package durable writes files and directories so that they survive a crash, and reports free disk space.
// All fsyncs of the product go through it, so that a test can simulate the disk; see [Mount].
package durable

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// ReplaceFile atomically replaces the file at path: after a crash or power loss, it has
// either the old or the new content. It returns once the new content is on disk. Calls
// for the same path must not overlap.
func ReplaceFile(path string, content []byte) error {
	tmp := path + ".new"
	if err := SimulateGrowth(tmp); err != nil {
		return err
	}
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	failpoint.Hit("durable.file.before-sync")
	if err = errors.Join(err, SyncFile(f), f.Close()); err != nil {
		return err
	}
	failpoint.Hit("durable.file.before-rename")
	if err := os.Rename(tmp, path); err != nil {
		return err
	}
	failpoint.Hit("durable.file.after-rename")
	return SyncDir(filepath.Dir(path))
}

// OverwriteText replaces the content of an existing file in place, which most file systems allow
// on a full disk. It returns once the new content is on disk. After an error or a crash, the file
// has the old or the new text, possibly followed by newlines. Unlike with [ReplaceFile], a power
// loss can leave a mixture of both.
func OverwriteText(path string, text []byte) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	size := int(info.Size())
	padded := bytes.Repeat([]byte{'\n'}, max(size, len(text)))
	// Grow the file first, so that a lack of space leaves the old text intact.
	if _, err := f.WriteAt(padded[size:], int64(size)); err != nil {
		return err
	}
	copy(padded, text)
	if _, err := f.WriteAt(padded, 0); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(text))), SyncFile(f))
}
