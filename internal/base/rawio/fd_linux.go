package rawio

import (
	"syscall"
	"unsafe"
)

// bulk is the number of bytes from which a read or write is part of a bulk transfer.
const bulk = 4 << 10

// Write is like [syscall.Write], for a non-blocking file descriptor. It returns 0 with an error.
func Write(fd uintptr, b []byte) (int, error) {
	return transfer(syscall.SYS_WRITE, syscall.Write, fd, b, len(b) >= bulk)
}

// transfer reads or writes once, and retries if a signal interrupts the call. If inBulk is
// true, it calls ordinary instead of making the raw system call trap.
func transfer(trap uintptr, ordinary func(int, []byte) (int, error), fd uintptr, b []byte, inBulk bool) (int, error) {
	for {
		var n int
		var err error
		if inBulk || instrumented {
			n, err = ordinary(int(fd), b)
		} else {
			n, err = result(syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b))))
		}
		if err != syscall.EINTR {
			return max(n, 0), err
		}
	}
}

// result converts the results of a raw system call that returns a count.
func result(n, _ uintptr, errno syscall.Errno) (int, error) {
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
