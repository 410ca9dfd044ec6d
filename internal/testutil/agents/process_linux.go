package agents

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// tieToParent makes the kernel kill cmd when the thread that starts it exits.
func tieToParent(cmd *exec.Cmd) {
	var attr syscall.SysProcAttr
	if cmd.SysProcAttr != nil {
		attr = *cmd.SysProcAttr
	}
	attr.Pdeathsig = syscall.SIGKILL
	attr.Setpgid = !attr.Setsid // a new session has a new process group already
	cmd.SysProcAttr = &attr
}

// killGroup kills the process group of p, which tieToParent has made its leader.
func killGroup(p *os.Process) {
	syscall.Kill(-p.Pid, syscall.SIGKILL) // fails only if the whole group has exited
	p.Kill()                              // in case p has left the group
}

// lockThread dedicates the current thread to the calling goroutine until it calls unlock,
// which is never nil. Unless netns is empty, the thread enters that network namespace, and
// then stays locked, so that it exits with the goroutine.
func lockThread(netns string) (unlock func(), err error) {
	runtime.LockOSThread()
	if netns == "" {
		return runtime.UnlockOSThread, nil
	}
	f, err := os.Open(filepath.Join("/run/netns", netns))
	if err == nil {
		defer f.Close()
		err = unix.Setns(int(f.Fd()), unix.CLONE_NEWNET)
	}
	if err != nil {
		return runtime.UnlockOSThread, fmt.Errorf("enter network namespace %s: %w", netns, err)
	}
	return func() {}, nil
}
