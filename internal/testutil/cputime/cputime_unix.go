//go:build unix

package cputime

import (
	"time"

	"golang.org/x/sys/unix"
)

// Used returns the user and system CPU time that this process has used.
func Used() time.Duration { return read(unix.CLOCK_PROCESS_CPUTIME_ID) }

// UsedByThread is like [Used], for the calling thread; see runtime.LockOSThread.
func UsedByThread() time.Duration { return read(unix.CLOCK_THREAD_CPUTIME_ID) }

func read(clock int32) time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(clock, &t); err != nil {
		panic(err)
	}
	return time.Duration(t.Nano())
}
