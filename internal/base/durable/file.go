// Package durable writes files and directories so that they survive a crash, and reports free disk space.
// All fsyncs of the product go through it, so that a test can simulate the disk; see [Mount].
package durable

import (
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
