package logstore

import (
	"errors"
	"os"
	"syscall"
)

// allocate reserves disk space for n bytes of f, if the file system supports that. On a
// nearly full disk it fails early, instead of filling the disk with a segment that
// cannot be completed.
func allocate(f *os.File, n int64) error {
	for {
		err := syscall.Fallocate(int(f.Fd()), 0, 0, n)
		switch {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
			return os.NewSyscallError("fallocate", err)
		default: // success, or an error that the following writes will report if it matters
			return nil
		}
	}
}
