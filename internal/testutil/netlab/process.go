//go:build linux

package netlab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Process identifies a process even if its PID is later reused, because it includes
// the start time. It can be saved and used by another program.
type Process struct {
	PID   int    `json:"pid"`
	Start uint64 `json:"start"` // in clock ticks since boot
	Cmd   string `json:"cmd"`   // command line, joined by spaces
}

// Start starts cmd inside the namespace, in its own session so that it outlives the
// caller, and passes its identity to record. The child must call [AwaitGo] before it
// does anything else. That call returns once record has succeeded, and fails if record
// fails or the caller dies, so no unrecorded process is left running.
func (n Namespace) Start(cmd *exec.Cmd, record func(Process) error) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	defer r.Close()
	cmd.Stdin = r
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := n.Do(cmd.Start); err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p, err := Identify(cmd.Process.Pid)
	if err == nil {
		// /proc shows the child's command line only after exec, so use the requested
		// one.
		p.Cmd = strings.Join(cmd.Args, " ")
		err = record(p)
	}
	if err == nil {
		_, err = w.WriteString("go\n")
	}
	return errors.Join(err, cmd.Process.Release())
}

// AwaitGo blocks a process started by [Namespace.Start] until its parent has recorded
// it. It returns an error if the parent fails to.
func AwaitGo(stdin *os.File) error {
	line := make([]byte, 3)
	n, err := stdin.Read(line)
	if n == 0 {
		return fmt.Errorf("the parent exited before it recorded this process: %w", err)
	}
	return nil
}

// Identify returns the identity of the running process pid.
func Identify(pid int) (Process, error) {
	start, _, err := procStat(pid)
	if err != nil {
		return Process{}, err
	}
	args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return Process{}, err
	}
	args = bytes.TrimRight(args, "\x00")
	return Process{PID: pid, Start: start, Cmd: string(bytes.ReplaceAll(args, []byte{0}, []byte{' '}))}, nil
}

// Alive reports whether a process with p's PID, start time and command line exists and
// is not a zombie.
func (p Process) Alive() bool {
	if p.PID <= 1 {
		return false
	}
	start, state, err := procStat(p.PID)
	if err != nil || start != p.Start || state == 'Z' || state == 'X' {
		return false
	}
	now, err := Identify(p.PID)
	return err == nil && now.Start == p.Start && now.Cmd == p.Cmd
}

// Signal sends sig to p. It returns os.ErrProcessDone if p is no longer alive.
func (p Process) Signal(sig syscall.Signal) error {
	if p.PID <= 1 {
		return os.ErrProcessDone
	}
	// Open a handle (pidfd) before the check, so that the signal cannot hit another
	// process that reuses the PID in between.
	h, err := os.FindProcess(p.PID)
	if err != nil {
		return err
	}
	defer h.Release()
	if !p.Alive() {
		return os.ErrProcessDone
	}
	return h.Signal(sig)
}

// End sends SIGTERM to p, sends SIGKILL if p is still alive after grace, and waits for
// it to exit.
func (p Process) End(ctx context.Context, grace time.Duration) error {
	defer p.reap()
	err := p.Signal(syscall.SIGTERM)
	if err == nil && p.awaitExit(ctx, grace) {
		return nil
	}
	return p.Kill(ctx)
}

// Kill sends SIGKILL to p and waits for it to exit.
func (p Process) Kill(ctx context.Context) error {
	defer p.reap()
	if err := p.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill process %d: %w", p.PID, err)
	}
	if !p.awaitExit(ctx, 10*time.Second) {
		return fmt.Errorf("process %d did not exit after SIGKILL", p.PID)
	}
	return nil
}

func (p Process) awaitExit(ctx context.Context, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for p.Alive() {
		select {
		case <-ctx.Done():
			return !p.Alive()
		case <-tick.C:
		}
	}
	return true
}

// reap collects p's exit status if p is a child of this process, so that it does not
// stay a zombie.
func (p Process) reap() {
	if p.PID > 1 {
		unix.Wait4(p.PID, nil, unix.WNOHANG, nil)
	}
}

// procStat reads the start time (field 22) and state (field 3) of a process.
func procStat(pid int) (start uint64, state byte, err error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	return parseStat(string(b))
}

func parseStat(stat string) (start uint64, state byte, err error) {
	// The command name is in parentheses, and may itself contain spaces and
	// parentheses.
	_, rest, ok := strings.CutLast(stat, ") ")
	fields := strings.Fields(rest)
	if !ok || len(fields) < 20 || len(fields[0]) != 1 {
		return 0, 0, errors.New("unrecognized format of /proc/PID/stat")
	}
	start, err = strconv.ParseUint(fields[19], 10, 64)
	return start, fields[0][0], err
}
