package supervisor

import (
	"errors"
	"os"
	"syscall"
)

// Placeholders for signals that Windows does not have.
const (
	sigSuspend  = syscall.Signal(0x100)
	sigContinue = syscall.Signal(0x101)
)

// childAttributes returns attributes that put the child into its own process group, so
// that Ctrl-C reaches only this process, which forwards it.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// signal kills the command, because Windows cannot ask a process to exit. The command's
// descendants keep running.
func (g *processGroup) signal(s syscall.Signal) {
	if s == sigSuspend || s == sigContinue {
		return
	}
	if p, err := os.FindProcess(g.id); err == nil {
		_ = p.Kill() // fails if the process has exited
		_ = p.Release()
	}
}

// alive always returns false: processes that outlive the command cannot be detected on
// Windows.
func (g *processGroup) alive() bool { return false }

// reap is never called on Windows, where no process has the ID 1.
func reap(int) (syscall.WaitStatus, error) { return syscall.WaitStatus{}, errors.ErrUnsupported }

// reapOrphans does nothing, because Windows has no zombies.
func (g *processGroup) reapOrphans() {}
