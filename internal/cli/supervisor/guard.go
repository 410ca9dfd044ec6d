package supervisor

import (
	"os/exec"
	"time"
)

// A groupGuard terminates a command's process group if this process is killed. It consists of a
// watchdog, and of a gate that delays the command until the watchdog knows the group. The zero
// value does nothing.
type groupGuard struct {
	dog  *watchdog // nil if it could not start
	gate *gate     // likewise
	warn func(error)
}

// newGuard prepares cmd, which has not started. The caller must close the guard. If the system lacks
// what a part needs, such as /bin/sh or /proc, the guard calls warn, and the command runs without that
// part. PID 1 needs no guard, because the kernel kills all other processes when it dies.
func newGuard(cmd *exec.Cmd, killAfter time.Duration, warn func(error)) groupGuard {
	if isInit() {
		return groupGuard{}
	}
	g := groupGuard{warn: warn}
	var err error
	if g.dog, err = startWatchdog(killAfter); err == nil {
		g.gate, err = newGate(cmd)
	}
	if err != nil {
		warn(err)
	}
	return g
}

// admit sends the started command's process group to the watchdog, and lets the command execute.
func (g groupGuard) admit(pid int) {
	if g.dog != nil {
		if err := g.dog.watch(pid); err != nil {
			g.warn(err)
		}
	}
	if g.gate != nil {
		g.gate.open()
	}
}

// failure returns the reason why the command could not be executed, or nil. Call it after the
// command has exited.
func (g groupGuard) failure() error {
	if g.gate == nil {
		return nil
	}
	return g.gate.failure()
}

func (g groupGuard) close() {
	if g.gate != nil {
		g.gate.close()
	}
	if g.dog != nil {
		g.dog.dismiss()
	}
}
