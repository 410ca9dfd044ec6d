//go:build unix && !linux

package rawio

import "syscall"

// Write is like [syscall.Write], for a non-blocking file descriptor. It returns 0 with an error.
func Write(fd uintptr, b []byte) (int, error) {
	n, err := syscall.Write(int(fd), b)
	return max(n, 0), err
}
