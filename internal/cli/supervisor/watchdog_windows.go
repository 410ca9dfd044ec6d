package supervisor

import (
	"os/exec"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// A watchdog is a job object, whose processes Windows kills when this process dies.
type watchdog struct{ job windows.Handle }

// startWatchdog creates a watchdog. The caller must dismiss it.
func startWatchdog(time.Duration) (*watchdog, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, err
	}
	limits := new(windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION)
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	var pinner runtime.Pinner // the call takes a uintptr, which would not follow a stack that moves
	pinner.Pin(limits)
	defer pinner.Unpin()
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(limits)), uint32(unsafe.Sizeof(*limits)))
	if err != nil {
		windows.CloseHandle(job)
		return nil, err
	}
	return &watchdog{job}, nil
}

// watch adds the process pid to the job, and with it all processes that it starts from now on.
func (w *watchdog) watch(pid int) error {
	process, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE|windows.SYNCHRONIZE, false, uint32(pid))
	if err != nil {
		return err
	}
	defer windows.CloseHandle(process)
	if err = windows.AssignProcessToJobObject(w.job, process); err != nil {
		if event, _ := windows.WaitForSingleObject(process, 0); event == windows.WAIT_OBJECT_0 {
			return nil // the process has already exited
		}
	}
	return err
}

// dismiss kills the processes that remain in the job.
func (w *watchdog) dismiss() { windows.CloseHandle(w.job) }

// A gate does nothing on Windows, where a process cannot replace itself with the command.
// The command therefore runs for a moment before it joins the watchdog's job.
type gate struct{}

func newGate(*exec.Cmd) (*gate, error) { return new(gate), nil }
func (*gate) open()                    {}
func (*gate) failure() error           { return nil }
func (*gate) close()                   {}
