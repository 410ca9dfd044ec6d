// Package oserr recognizes the operating system's errors on every platform.
//
// On Windows, no system call returns a constant such as syscall.ECONNREFUSED, so errors.Is never matches one.
package oserr

import (
	"errors"
	"syscall"
)

// Is reports whether err wraps one of the POSIX errors, or this platform's equivalent.
func Is(err error, posix ...syscall.Errno) bool {
	for _, errno := range posix {
		if errors.Is(err, errno) {
			return true
		}
		for _, native := range equivalents[errno] {
			if errors.Is(err, native) {
				return true
			}
		}
	}
	return false
}

// DiskFull reports whether err was caused by a full disk or an exceeded disk quota.
func DiskFull(err error) bool { return Is(err, syscall.ENOSPC, syscall.EDQUOT) }
