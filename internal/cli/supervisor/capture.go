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
func Capture(ctx context.Context, args []string, limit int) (code int, output string, err error) {
	out := &headWriter{limit: limit}
	code, err = CaptureTo(ctx, args, out, nil)
	if err != nil {
		return 0, "", err
	}
	return code, string(out.head), nil
}

// CaptureTo is like [Capture], but writes all output to out. If adjust is not nil, it may change the
// command before the start.
func CaptureTo(ctx context.Context, args []string, out io.Writer, adjust func(*exec.Cmd)) (code int, err error) {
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
	var gate *gate
	// Without /bin/sh there is no watchdog. The command then gets only the parent-death signal.
	dog, noDog := startWatchdog(0)
	if noDog == nil {
		defer dog.dismiss()
		// Without a gate, as on a system without /proc, the command is unguarded until the watchdog knows its group.
		if gate, _ = newGate(cmd); gate != nil {
			defer gate.close()
		}
	}
	runtime.LockOSThread() // the parent-death signal fires when the thread that started the child exits
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return 0, explainStart(path, err)
	}
	group := processGroup{id: cmd.Process.Pid}
	if noDog == nil {
		_ = dog.watch(group.id) // fails only if the watchdog or the command has already exited
	}
	if gate != nil {
		gate.open()
	}
	err = cmd.Wait()
	group.signal(syscall.SIGKILL)
	group.reapOrphans()
	if cmd.ProcessState == nil {
		return 0, err
	}
	if gate != nil {
		if err := gate.failure(); err != nil {
			return 0, explainStart(path, err)
		}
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
