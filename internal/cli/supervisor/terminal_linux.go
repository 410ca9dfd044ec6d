package supervisor

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// A childTerminal is the controlling terminal while it is lent to the child. Only a
// terminal's foreground process group may read from it and receives its Ctrl-C, so the
// child's group becomes the foreground group, as under a shell's job control.
type childTerminal struct {
	fd         int
	group      int              // process group of this process
	sigchld    <-chan os.Signal // receives SIGCHLD
	stopNotify func()
}

// lendTerminal sets attr so that the child starts in the terminal's foreground. It
// returns nil if stdin is not a terminal or this process is not in the foreground.
func lendTerminal(stdin any, attr *syscall.SysProcAttr) *childTerminal {
	f, ok := stdin.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return nil
	}
	t := &childTerminal{fd: int(f.Fd()), group: syscall.Getpgrp()}
	if !t.isForeground(t.group) {
		return nil
	}
	attr.Foreground, attr.Ctty = true, t.fd
	sigchld := make(chan os.Signal, 1)
	signal.Notify(sigchld, syscall.SIGCHLD)
	t.sigchld, t.stopNotify = sigchld, func() { signal.Stop(sigchld) }
	return t
}

// isForeground reports whether group is the terminal's foreground group.
func (t *childTerminal) isForeground(group int) bool {
	now, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return err == nil && now == group
}

// setForeground makes group the terminal's foreground group. It ignores SIGTTOU, which
// would otherwise stop this process when it is in the background. Errors are ignored,
// because they mean that the terminal is gone.
func (t *childTerminal) setForeground(group int) {
	signal.Ignore(syscall.SIGTTOU)
	defer signal.Reset(syscall.SIGTTOU)
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group)
}

// reclaim returns the terminal to this process's group.
func (t *childTerminal) reclaim() {
	if t != nil {
		t.stopNotify()
		t.setForeground(t.group)
	}
}

// changed returns a channel that signals when the child's state has changed. The caller
// should then call followSuspend.
func (t *childTerminal) changed() <-chan os.Signal {
	if t == nil {
		return nil
	}
	return t.sigchld
}

// followSuspend suspends this process if the child was suspended (Ctrl-Z), and resumes
// the child when this process resumes. While suspended, this process does not renew its
// meshkv lock; if the lock expires, the child is terminated after it resumes. If no
// shell could resume this process, the child is resumed immediately.
func (t *childTerminal) followSuspend(pid int) {
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, pid, &info, unix.WSTOPPED|unix.WNOHANG, nil); err != nil || info.Signo == 0 {
		return
	}
	woken := make(chan os.Signal, 1)
	signal.Notify(woken, syscall.SIGCONT)
	defer signal.Stop(woken)
	t.setForeground(t.group)
	// Suspend this process group. If no shell could resume it (an orphaned group), the
	// kernel discards the signal, and the timeout below applies.
	_ = syscall.Kill(0, syscall.SIGTSTP)
	select {
	case <-woken:
	case <-time.After(200 * time.Millisecond):
	}
	if t.isForeground(t.group) {
		t.setForeground(pid)
	}
	_ = syscall.Kill(-pid, syscall.SIGCONT) // fails if the child has exited
}
