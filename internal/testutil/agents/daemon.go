package agents

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// A Daemon is a program that runs in the background, across restarts. A change to its
// fields takes effect at the next start. One goroutine at a time may change or start it;
// any goroutine may call its other methods.
type Daemon struct {
	Name   string // for error messages
	Binary string
	Args   []string
	Prefix []string             // a command that executes the program, such as taskset -c 0
	Env    []string             // added to this process's environment
	Dir    string               // working directory; default: that of this process
	Log    string               // file to which the output is appended; default: standard error
	NetNS  string               // name of its network namespace; see [Start]
	Attr   *syscall.SysProcAttr // optional, for example to set the group ID

	process atomic.Pointer[Process]
}

// Start starts a new process. It fails if the previous one is still running.
func (d *Daemon) Start() error {
	if d.Running() {
		return fmt.Errorf("start %s: it is already running", d.Name)
	}
	line := slices.Concat(d.Prefix, []string{d.Binary}, d.Args)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir, cmd.SysProcAttr = d.Dir, d.Attr
	cmd.Env = append(cmd.Environ(), d.Env...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if d.Log != "" {
		log, err := os.OpenFile(d.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return fmt.Errorf("start %s: %w", d.Name, err)
		}
		defer log.Close()
		cmd.Stdout, cmd.Stderr = log, log
	}
	p, err := Start(cmd, d.NetNS)
	if err != nil {
		return fmt.Errorf("start %s: %w", d.Name, err)
	}
	d.process.Store(p)
	return nil
}

// Process returns the latest process, which may have exited, or nil before the first start.
func (d *Daemon) Process() *Process { return d.process.Load() }

// Running reports whether the daemon has a process that has not exited.
func (d *Daemon) Running() bool {
	p := d.Process()
	return p != nil && !p.Exited()
}

// PID returns the ID of the running process, or 0 if there is none.
func (d *Daemon) PID() int {
	if !d.Running() {
		return 0
	}
	return d.Process().PID()
}

// Kill kills the running process, if there is one, and waits for it to exit.
func (d *Daemon) Kill() {
	if p := d.Process(); p != nil {
		p.Kill()
	}
}

// Stop shuts the daemon down gracefully; see [Process.Stop].
func (d *Daemon) Stop() error {
	p := d.Process()
	if p == nil {
		return fmt.Errorf("stop %s: it was never started", d.Name)
	}
	if err := p.Stop(); err != nil {
		return fmt.Errorf("stop %s: %w\n%s", d.Name, err, d.Tail())
	}
	return nil
}

// Await is like the function [Await], but fails as soon as the daemon has exited. An error
// includes the end of the log.
func (d *Daemon) Await(ctx context.Context, timeout time.Duration, what string, check func(context.Context) error) error {
	p := d.Process()
	if p == nil {
		return fmt.Errorf("%s was never started", d.Name)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-p.Done():
			cancel(fmt.Errorf("the process has exited (%v)", p.State()))
		case <-ctx.Done():
		}
	}()
	if err := Await(ctx, timeout, what, check); err != nil {
		return fmt.Errorf("%s: %w\n%s", d.Name, err, d.Tail())
	}
	return nil
}

// Tail returns the end of the daemon's log file, if it has one.
func (d *Daemon) Tail() string {
	if d.Log == "" {
		return ""
	}
	return Tail(d.Log)
}

// Tail returns the end of a log file, or the reason why it cannot be read, for use in
// error messages.
func Tail(path string) string {
	const limit = 3000
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	f.Seek(-limit, io.SeekEnd) // fails for a shorter file, which is then read from its start
	text, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	return string(text)
}
