package agents

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// A Process is one run of a command. Its methods are safe for concurrent use.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // the result of cmd.Wait; valid once done is closed
}

// Start starts cmd in the network namespace with the name netns, as "ip netns" lists it,
// or in the caller's namespace if netns is empty. Start calls cmd.Wait, which closes a pipe
// from cmd.StdoutPipe as soon as the process exits. To read all output, use [os.Pipe].
//
// On Linux, the kernel kills the process when this program exits, for whatever reason.
// The process has its own process group, so a Ctrl-C reaches only this program.
func Start(cmd *exec.Cmd, netns string) (*Process, error) {
	p := &Process{cmd: cmd, done: make(chan struct{})}
	tieToParent(cmd)
	started := make(chan error)
	go func() {
		// The kernel kills the child when the thread that forked it exits, so this goroutine
		// keeps its thread for as long as the child runs.
		unlock, err := lockThread(netns)
		defer unlock()
		if err == nil {
			err = cmd.Start()
		}
		started <- err
		if err == nil {
			p.err = cmd.Wait()
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Signal sends sig to the process. It fails if the process has exited.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Exited reports whether the process has exited.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Wait waits for the process to exit, and returns the result of [exec.Cmd.Wait].
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// State waits for the process to exit, and returns its exit status and resource usage.
func (p *Process) State() *os.ProcessState {
	<-p.done
	return p.cmd.ProcessState
}

// Kill sends SIGKILL to the process, unless it has exited, and waits for it to exit. On
// Linux, it kills the whole process group.
func (p *Process) Kill() {
	if !p.Exited() {
		killGroup(p.cmd.Process)
	}
	<-p.done
}

// StopTimeout is how long a graceful shutdown may take.
const StopTimeout = 20 * time.Second

// Stop sends SIGTERM and returns the result of [Process.Wait]. If the process is still
// running after [StopTimeout], Stop kills it and returns an error.
func (p *Process) Stop() error {
	p.Signal(syscall.SIGTERM) // if the process has exited, its status is returned below
	select {
	case <-p.done:
		return p.err
	case <-time.After(StopTimeout):
		p.Kill()
		return fmt.Errorf("no exit within %v of SIGTERM", StopTimeout)
	}
}

// Output runs a command to completion, and returns its standard output without
// surrounding white space. An error includes the command's standard error.
func Output(cmd *exec.Cmd) (string, error) { return outputIn(cmd, "") }

func outputIn(cmd *exec.Cmd, netns string) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	p, err := Start(cmd, netns)
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		name := append([]string{filepath.Base(cmd.Path)}, cmd.Args[1:min(2, len(cmd.Args))]...)
		err = fmt.Errorf("%s: %w: %s", strings.Join(name, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(stdout.String()), err
}
