// Package supervisor runs a command together with all processes that it starts, and
// terminates them on request. "meshkv lock" and "meshkv elect" use it to ensure
// that no part of a command outlives the lock that protects it. "meshkv hold" and
// "meshkv service run" use it to tie a command to its key or registration.
//
// The command gets its own process group, to which signals are forwarded. On Linux
// it also gets the terminal, with job control as in a shell. On Windows only the
// command itself is supervised, not its descendants. As PID 1 of a container, the
// supervisor also reaps orphans.
//
// [Run] changes the process-wide handling of job control signals, so a process
// should supervise one command at a time.
package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"
)

const (
	// DefaultKillAfter is the default delay between SIGTERM and SIGKILL.
	DefaultKillAfter = 5 * time.Second
	// lingerNoticeDelay is how long processes may outlive the command before OnLinger
	// is called.
	lingerNoticeDelay = time.Second
	// pollInterval is how often Run checks whether processes of the group are still
	// running after the command has exited.
	pollInterval = 20 * time.Millisecond
)

// Options describe a command and how to supervise it.
type Options struct {
	// Args holds the command and its arguments. It must not be empty.
	Args []string
	// Env holds NAME=VALUE pairs to add to this process's environment.
	Env []string
	// Stdin, Stdout and Stderr are as in [exec.Cmd]. On Linux, if Stdin is the
	// controlling terminal, the command becomes its foreground job.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Signals delivers signals to forward to the process group. It may be nil.
	Signals <-chan os.Signal
	// Abort terminates the process group when it is closed, for example because a
	// lock was lost. It may be nil.
	Abort <-chan struct{}
	// Grace is how long other processes of the group may outlive the command before
	// they are terminated. Zero waits for them indefinitely.
	Grace time.Duration
	// KillAfter is the delay between SIGTERM and SIGKILL. Default: DefaultKillAfter.
	KillAfter time.Duration
	// OnLinger, if not nil, is called once with the process group ID if processes
	// are still running a second after the command has exited.
	OnLinger func(group int)
	// OnExit, if not nil, is called as soon as the command itself has exited.
	OnExit func()
	// Watchdog, if not nil, starts a watchdog that terminates the whole group if this
	// process is killed. If the watchdog cannot start, as on a system without /bin/sh, Run
	// calls the function with the error, and runs the command anyway. PID 1 starts no
	// watchdog, because the kernel kills all other processes when it dies.
	Watchdog func(error)
}

// Run runs a command in its own process group, waits until all processes of that
// group have exited, and returns the command's exit code (128+N for signal N).
//
// When ctx is done, o.Abort is closed or o.Grace has passed, the group gets SIGTERM,
// followed by SIGKILL after o.KillAfter.
func Run(ctx context.Context, o Options) (code int, err error) {
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	cmd := exec.Command(o.Args[0], o.Args[1:]...)
	path := cmd.Path // a gate replaces it
	cmd.Env = append(os.Environ(), o.Env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = o.Stdin, o.Stdout, o.Stderr
	cmd.SysProcAttr = childAttributes()
	var guard groupGuard
	// On Windows the watchdog also kills the processes that outlive the command, which
	// requires Grace.
	if o.Watchdog != nil && (runtime.GOOS != "windows" || o.Grace > 0) {
		guard = newGuard(cmd, cmp.Or(o.KillAfter, DefaultKillAfter), o.Watchdog)
		defer guard.close()
	}
	terminal := lendTerminal(o.Stdin, cmd.SysProcAttr)
	defer func() { terminal.reclaim() }()
	var status syscall.WaitStatus // may be read after a receive from exited
	started, exited := make(chan error, 1), make(chan error, 1)
	go func() {
		// Pdeathsig fires when the thread that started the child exits, so keep this
		// thread alive until the child exits.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			status, err = wait(cmd)
			exited <- err
		}
	}()
	if err := <-started; err != nil {
		return 0, fmt.Errorf("start the command: %w", explainStart(path, err))
	}
	guard.admit(cmd.Process.Pid)
	var (
		group                     = processGroup{id: cmd.Process.Pid}
		done, abort               = ctx.Done(), o.Abort
		kill, grace, lingerNotice <-chan time.Time
		poll                      <-chan time.Time // nil until the command itself has exited
		aborted, killed           bool
	)
	stop := func() {
		group.signal(syscall.SIGTERM)
		group.signal(sigContinue) // a suspended process cannot handle SIGTERM
		kill = time.After(cmp.Or(o.KillAfter, DefaultKillAfter))
	}
	for {
		select {
		case s := <-o.Signals:
			if poll != nil && ignoredInBackground(s) {
				s = syscall.SIGTERM
			}
			group.signal(s.(syscall.Signal))
		case <-terminal.changed():
			terminal.followSuspend(group.id)
		case <-abort:
			aborted, abort = true, nil
			stop()
		case <-done:
			aborted, done = true, nil
			stop()
		case <-grace:
			stop()
		case <-kill:
			killed = true
			group.signal(syscall.SIGKILL)
		case err = <-exited:
			if o.OnExit != nil {
				o.OnExit()
			}
			if err != nil {
				err = fmt.Errorf("wait for the command: %w", err)
			} else if err := guard.failure(); err != nil {
				return 0, fmt.Errorf("start the command: %w", explainStart(path, err))
			}
			code = shellExitCode(status)
			if s := syscall.Signal(code - 128); ignoredInBackground(s) {
				group.signal(syscall.SIGTERM)
			}
			// Take the terminal back, so that we receive Ctrl-C and can forward it.
			// Ignore Ctrl-Z: suspending this process would let the caller's lock expire
			// while the remaining processes keep running.
			terminal.reclaim()
			terminal = nil
			signal.Ignore(sigSuspend)
			defer signal.Reset(sigSuspend)
			poll, lingerNotice = time.After(0), time.After(lingerNoticeDelay)
			if o.Grace > 0 {
				grace = time.After(o.Grace)
			}
		case <-poll:
			if isInit() {
				_, _ = reap(0) // fails if there is no child
			}
			if !group.alive() || aborted && killed { // after an abort, do not wait for processes that survive SIGKILL
				return code, err
			}
			poll = time.After(pollInterval)
		case <-lingerNotice:
			if !aborted && o.OnLinger != nil {
				o.OnLinger(group.id)
			}
		}
	}
}

// isInit reports whether this process is PID 1, which becomes the parent of all orphans.
func isInit() bool { return os.Getpid() == 1 }

// wait waits until a started command has exited. As PID 1, it reaps orphans meanwhile.
func wait(cmd *exec.Cmd) (syscall.WaitStatus, error) {
	if isInit() {
		status, err := reap(cmd.Process.Pid)
		_ = cmd.Wait() // finds no process, but still waits until the command's output is copied
		return status, err
	}
	var status syscall.WaitStatus
	err := cmd.Wait()
	if cmd.ProcessState != nil {
		status = cmd.ProcessState.Sys().(syscall.WaitStatus)
	}
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		err = nil
	}
	return status, err
}

// ignoredInBackground reports whether s is a signal that a shell makes its background
// jobs ignore. Forwarding such a signal would terminate a shell script, but leave its
// background jobs running.
func ignoredInBackground(s os.Signal) bool { return s == syscall.SIGINT || s == syscall.SIGQUIT }

// A processGroup is the command and all its descendants, except those that have moved
// to another process group.
type processGroup struct {
	id          int
	lastRunning int // PID that the alive method last found running; checked first to avoid scanning /proc
}

// shellExitCode returns the exit code as a shell reports it: 128+N for a process killed
// by signal N.
func shellExitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}
