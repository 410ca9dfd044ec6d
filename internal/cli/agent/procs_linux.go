package agent

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/base/procs"
)

// tuneProcs runs a procsTuner for the life of the process, unless the user has set GOMAXPROCS.
func tuneProcs(lookupEnv func(string) (string, bool)) {
	if value, _ := lookupEnv("GOMAXPROCS"); value == "" {
		startProcsTuner()
	}
}

var startProcsTuner = sync.OnceFunc(func() {
	quantum := make(chan os.Signal, 1)
	signal.Notify(quantum, unix.SIGVTALRM)
	setQuiet := func(quiet bool) {
		if !quiet {
			procs.UseDefault()
			_ = setCPUTimer(0) // further signals are harmless
			return
		}
		select {
		case <-quantum: // left over from the last quiet period
		default:
		}
		if setCPUTimer(loadQuantum) == nil { // without the timer, nothing would detect a burst
			procs.UseOne()
		}
	}
	go procsTuner{sample: sampleCPU, quantum: quantum, setQuiet: setQuiet}.run()
})

// setCPUTimer makes the kernel send SIGVTALRM whenever the process has spent the given CPU time in
// user mode. Zero stops the timer. Child processes do not inherit it, and Go's profiler uses another.
func setCPUTimer(every time.Duration) error {
	period := unix.NsecToTimeval(every.Nanoseconds())
	_, err := unix.Setitimer(unix.ItimerVirtual, unix.Itimerval{Interval: period, Value: period})
	return err
}

func sampleCPU() cpuSample {
	var running unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &running) // fails only for an invalid argument
	return cpuSample{at: time.Now(), running: time.Duration(running.Nano()), waiting: runQueueTime("/proc/self/task")}
}

// runQueueTime returns how long the threads in the directory tasks have waited for a CPU. It
// returns 0 if the kernel does not report that.
func runQueueTime(tasks string) (total time.Duration) {
	threads, _ := os.ReadDir(tasks)
	for _, thread := range threads {
		text, _ := os.ReadFile(filepath.Join(tasks, thread.Name(), "schedstat")) // the thread may have exited
		var running, waiting time.Duration
		if _, err := fmt.Sscan(string(text), &running, &waiting); err == nil {
			total += waiting
		}
	}
	return total
}
