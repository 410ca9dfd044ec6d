package cputime

import (
	"syscall"
	"time"
)

// Used returns the user and system CPU time that this process has used.
func Used() time.Duration {
	self, _ := syscall.GetCurrentProcess() // never fails
	var u syscall.Rusage
	if err := syscall.GetProcessTimes(self, &u.CreationTime, &u.ExitTime, &u.KernelTime, &u.UserTime); err != nil {
		panic(err)
	}
	duration := func(t syscall.Filetime) time.Duration {
		return 100 * (time.Duration(t.HighDateTime)<<32 | time.Duration(t.LowDateTime))
	}
	return duration(u.KernelTime) + duration(u.UserTime)
}

// UsedByThread returns [Used], which is an upper bound for the calling thread.
func UsedByThread() time.Duration { return Used() }
