//go:build integration

package commands

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// runAsProgram is the environment variable that makes the test binary act as meshkv, so
// that tests can start real processes with the race detector enabled.
const runAsProgram = "MESHKV_TEST_RUN_AS_PROGRAM"

// raceOptions make a child process fail at its first data race, and spare it the
// second that the race detector sleeps at exit by default.
const raceOptions = "GORACE=halt_on_error=1 atexit_sleep_ms=0"

func TestMain(m *testing.M) {
	switch os.Getenv(runAsProgram) {
	case "":
		// If nohup(1) or a shell's & has ignored these signals, child processes would
		// inherit that.
		for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT} {
			if signal.Ignored(sig) {
				signal.Notify(make(chan os.Signal, 1), sig)
			}
		}
		os.Exit(m.Run())
	case withFake:
		os.Exit(fakeProgram())
	default:
		os.Exit(Main())
	}
}

// program prepares a meshkv process with a minimal environment.
func program(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, args...)
	cmd.Env = []string{runAsProgram + "=1", "HOME=" + t.TempDir(), "TMPDIR=" + t.TempDir(), raceOptions}
	return cmd
}

// finish runs a prepared process until it exits.
func finish(t *testing.T, cmd *exec.Cmd) result {
	t.Helper()
	return startProcess(t, cmd).wait()
}

// A process is meshkv running in the background as a child process.
type process struct {
	*agents.Process
	stdout, stderr output

	t   *testing.T
	cmd *exec.Cmd
}

// startProcess starts cmd, and kills it when the test ends. It collects stdout and
// stderr, unless cmd has its own.
func startProcess(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd}
	if cmd.Stdout == nil {
		cmd.Stdout = &p.stdout
	}
	if cmd.Stderr == nil {
		cmd.Stderr = &p.stderr
	}
	var err error
	if p.Process, err = agents.Start(cmd, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	go func() {
		<-p.Done()
		p.stdout.End()
		p.stderr.End()
	}()
	return p
}

// signal sends a signal to the process.
func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	if err := p.Signal(s); err != nil {
		p.t.Fatalf("send %v: %v", s, err)
	}
}

// stopWith sends a signal and waits until the process exits.
func (p *process) stopWith(s syscall.Signal) result {
	p.t.Helper()
	p.signal(s)
	return p.wait()
}

// wait waits until the process has exited, and all its descendants have closed the
// collected streams. The code is -1 if a signal killed the process.
func (p *process) wait() result {
	p.t.Helper()
	select {
	case <-p.Done():
	case <-time.After(waitTimeout):
		p.t.Fatalf("%v: still running after %v\n%s%s", p.cmd, waitTimeout, &p.stdout, &p.stderr)
	}
	return result{p.State().ExitCode(), p.stdout.String(), p.stderr.String()}
}

// An agentProcess is "meshkv agent" as a child process.
type agentProcess struct {
	*process
	agent.Addresses
	dir string
}

// agentProgram prepares an agent that listens on free loopback ports.
func agentProgram(t *testing.T, name, dir string, flags ...string) *exec.Cmd {
	t.Helper()
	args := []string{"agent", "-o", "json", "--name", name, "--data-dir", dir, "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"}
	return program(t, append(args, flags...)...)
}

// startAgentProgram starts a command of agentProgram, and waits until it serves.
func startAgentProgram(t *testing.T, cmd *exec.Cmd) *agentProcess {
	t.Helper()
	value := func(flag string) string { return cmd.Args[slices.Index(cmd.Args, flag)+1] }
	p := startProcess(t, cmd)
	reviewLog(t, value("--name"), &p.stderr)
	return &agentProcess{p, decode[agent.Addresses](t, p.stdout.nextLine(t)), value("--data-dir")}
}

// startAgentProcess starts an agent with an empty data directory, and waits until
// it serves.
func startAgentProcess(t *testing.T, name string, flags ...string) *agentProcess {
	t.Helper()
	return startAgentProgram(t, agentProgram(t, name, t.TempDir(), flags...))
}

// socket returns the address of a secured agent's Unix socket.
func (a *agentProcess) socket() string {
	return remote.UnixScheme + filepath.Join(a.dir, agent.SocketFile)
}

// poll waits in real time until cond holds. It is for state in another process
// that has no event.
func poll(t *testing.T, what string, cond func() bool) {
	t.Helper()
	err := agents.Await(t.Context(), waitTimeout, strconv.Quote(what), func(context.Context) error {
		if !cond() {
			return errors.New("not true")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
