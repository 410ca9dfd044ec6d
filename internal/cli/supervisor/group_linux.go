package supervisor

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// childAttributes returns attributes that put the child into its own process group. The
// child also gets SIGTERM if this process dies, because the meshkv lock that protects
// the child is then no longer renewed.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}

// alive reports whether any process of the group is still running. kill(2) also
// succeeds for zombies, and a foreign PID 1 may never reap them, so alive checks
// process states in /proc.
func (g *processGroup) alive() bool {
	if err := syscall.Kill(-g.id, 0); err != nil {
		return !errors.Is(err, syscall.ESRCH) // EPERM: the processes belong to another user, and may be hidden in /proc
	}
	if g.isRunning(g.lastRunning) {
		return true
	}
	all, err := os.ReadDir("/proc")
	if err != nil {
		return true
	}
	for _, d := range all {
		if pid, err := strconv.Atoi(d.Name()); err == nil && g.isRunning(pid) {
			g.lastRunning = pid
			return true
		}
	}
	return false
}

// isRunning reports whether process pid belongs to the group and has a live thread.
func (g *processGroup) isRunning(pid int) bool {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false // the process has exited
	}
	const state, group, threads = 0, 2, 17 // field indexes after the command name; see proc_pid_stat(5)
	f := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	return len(f) > threads && f[group] == strconv.Itoa(g.id) && (f[state] != "Z" && f[state] != "X" || f[threads] > "1")
}
