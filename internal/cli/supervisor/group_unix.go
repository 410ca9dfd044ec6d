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
