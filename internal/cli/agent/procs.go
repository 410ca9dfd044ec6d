package agent

import (
	"os"
	"time"

	"github.com/meshkv/meshkv/internal/base/pulse"
)

// With an idle CPU to spare, the Go scheduler wakes a second thread whenever one goroutine
// readies another. A quiet agent has no work for that thread, so it runs with GOMAXPROCS=1.
const (
	// A quiet agent measures its load whenever it has spent loadQuantum of CPU time in user mode.
	// That needs no timer while it is idle, and detects a burst within two quanta.
	loadQuantum = 10 * time.Millisecond
	// busyLoad is the share of one CPU from which an agent uses all CPUs.
	busyLoad = 0.2
	// A busy agent measures its load once per busyLoadInterval, and returns to one CPU if the
	// load is below quietLoad.
	busyLoadInterval = 4 * pulse.Beat
	quietLoad        = 0.05
	// On an overloaded machine, an agent with a backlog gets less CPU time than busyLoad, and even
	// less with a single thread. The time that its threads wait for a CPU therefore counts as load
	// too. It has a low weight, because a quiet agent also waits there.
	waitWeight = 0.25
)

// A cpuSample holds the totals of the process's threads at one moment.
type cpuSample struct {
	at      time.Time
	running time.Duration // on a CPU
	waiting time.Duration // in the kernel's run queue
}

// loadSince returns the load since the earlier sample, as a share of one CPU.
func (s cpuSample) loadSince(earlier cpuSample) float64 {
	running := s.running - earlier.running
	waiting := max(s.waiting-earlier.waiting, 0) // the total falls if a thread exits
	elapsed := max(s.at.Sub(earlier.at), 1)
	return (float64(running) + waitWeight*float64(waiting)) / float64(elapsed)
}

// A procsTuner switches the process between one CPU and all of them. Its fields are its effects.
type procsTuner struct {
	sample func() cpuSample
	// quantum receives a value for each loadQuantum of CPU time while the process is quiet.
	quantum  <-chan os.Signal
	setQuiet func(quiet bool)
}

// run starts in the busy state, and returns when t.quantum is closed.
func (t procsTuner) run() {
	for {
		t.awaitQuiet()
		t.setQuiet(true)
		if !t.awaitBusy() {
			return
		}
		t.setQuiet(false)
	}
}

// awaitBusy returns false if t.quantum is closed first.
func (t procsTuner) awaitBusy() bool {
	last := t.sample()
	for range t.quantum {
		now := t.sample()
		if now.loadSince(last) >= busyLoad {
			return true
		}
		last = now
	}
	return false
}

func (t procsTuner) awaitQuiet() {
	last := t.sample()
	for {
		time.Sleep(pulse.Until(last.at, busyLoadInterval))
		now := t.sample()
		if now.loadSince(last) < quietLoad {
			return
		}
		last = now
	}
}
