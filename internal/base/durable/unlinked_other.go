//go:build !windows

package durable

import (
	"errors"
	"os"
)

// CreateUnlinked is like [os.CreateTemp], but the file disappears when it is closed or the process exits.
func CreateUnlinked(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
