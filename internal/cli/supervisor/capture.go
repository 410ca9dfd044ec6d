package supervisor

import (
	"context"
	"io"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// outputDelay is how long Capture reads output after the command has exited, if one of the
// command's descendants keeps the pipe open.
const outputDelay = time.Second

// Capture runs a command in its own process group, and returns its exit code and the first
// limit bytes of its output. It kills the group when the command has exited, when ctx is
// done, and when this process dies. Unlike [Run], it may be called concurrently.
//
// If the group may survive this process, as on a system without /bin/sh, Capture calls warn with
// the cause, and runs the command anyway.
func Capture(ctx context.Context, args []string, limit int, warn func(error)) (code int, output string, err error) {
	out := &headWriter{limit: limit}
	code, err = CaptureTo(ctx, args, out, nil, warn)
	if err != nil {
		return 0, "", err
	}
	return code, string(out.head), nil
}

// CaptureTo is like [Capture], but writes all output to out. If adjust is not nil, it may change the
// command before the start.
func CaptureTo(ctx context.Context, args []string, out io.Writer, adjust func(*exec.Cmd), warn func(error)) (code int, err error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = out, out, childAttributes(), outputDelay
	cmd.Cancel = func() error {
		(&processGroup{id: cmd.Process.Pid}).signal(syscall.SIGKILL)
		return nil
	}
	if adjust != nil {
		adjust(cmd)
	}
	path := cmd.Path // a gate replaces it
	guard := newGuard(cmd, 0, warn)
	defer guard.close()
	runtime.LockOSThread() // the parent-death signal fires when the thread that started the child exits
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return 0, explainStart(path, err)
	}
	group := processGroup{id: cmd.Process.Pid}
	guard.admit(group.id)
	err = cmd.Wait()
	group.signal(syscall.SIGKILL)
	group.reapOrphans()
	if cmd.ProcessState == nil {
		return 0, err
	}
	if err := guard.failure(); err != nil {
		return 0, explainStart(path, err)
	}
	status := cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !cmd.ProcessState.Success() && ctx.Err() != nil {
		return 0, ctx.Err()
	}
	return shellExitCode(status), nil
}

// A headWriter keeps the first bytes that are written to it, and discards the rest.
type headWriter struct {
	head  []byte
	limit int
}

func (w *headWriter) Write(p []byte) (int, error) {
	w.head = append(w.head, p[:min(len(p), w.limit-len(w.head))]...)
	return len(p), nil
}
