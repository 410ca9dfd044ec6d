//go:build !linux

// Package posixacl edits the POSIX access control lists of files on Linux.
package posixacl

import (
	"errors"
	"os"
)

// GrantGroup is not implemented on this platform.
func GrantGroup(string, int, os.FileMode) error { return errors.ErrUnsupported }
