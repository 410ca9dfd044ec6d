//go:build !windows

package durable

import (
	"errors"
	"os"
)

// SyncDir persists the creation, renaming and removal of files in a directory.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
