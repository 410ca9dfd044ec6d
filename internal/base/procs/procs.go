// Package procs lets the owner of a process lower GOMAXPROCS temporarily, without affecting code
// that sizes a pool of goroutines.
package procs

import (
	"runtime"
	"sync"
)

var (
	mu    sync.Mutex // protects usual, and serializes changes of GOMAXPROCS
	usual int        // GOMAXPROCS before UseOne; 0 unless UseOne is in effect
)

// Max returns the number of goroutines that can run in parallel when the process is busy.
func Max() int {
	mu.Lock()
	defer mu.Unlock()
	return max(usual, runtime.GOMAXPROCS(0))
}

// UseOne sets GOMAXPROCS to 1. Library code must not call it.
func UseOne() {
	mu.Lock()
	defer mu.Unlock()
	usual = max(usual, runtime.GOMAXPROCS(1))
}

// UseDefault returns GOMAXPROCS to the runtime's control, which follows the CPU affinity and the
// cgroup's CPU limit. Library code must not call it.
func UseDefault() {
	mu.Lock()
	defer mu.Unlock()
	runtime.SetDefaultGOMAXPROCS()
	usual = 0
}
