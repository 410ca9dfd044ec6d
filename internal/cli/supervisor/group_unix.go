//go:build unix

package supervisor

import "syscall"

const (
	sigSuspend  = syscall.SIGTSTP
	sigContinue = syscall.SIGCONT
)

// signal sends s to all processes of the group. It ignores the error for a group whose
// processes have all exited.
func (g *processGroup) signal(s syscall.Signal) { _ = syscall.Kill(-g.id, s) }

// reap collects the children of this process that have exited. If pid is not 0, reap blocks
// until that child has exited, and returns its status.
func reap(pid int) (status syscall.WaitStatus, err error) {
	options := 0
	if pid == 0 {
		options = syscall.WNOHANG
	}
	for {
		reaped, err := syscall.Wait4(-1, &status, options, nil)
		if err != syscall.EINTR && (err != nil || reaped == pid) {
			return status, err
		}
	}
}

// reapOrphans waits for the processes of a killed group that have become children of this
// process. It has such children only as PID 1.
func (g *processGroup) reapOrphans() {
	for {
		if _, err := syscall.Wait4(-g.id, nil, 0, nil); err != nil && err != syscall.EINTR {
			return
		}
	}
}
