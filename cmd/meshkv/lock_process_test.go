//go:build integration

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A lock that turns out lost when it is given up was lost while the command ran,
// however the command ended; one that cannot be given up changes nothing.
func TestUnlockFails(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		unlock  error
		command string
		code    int
		want    string
	}{
		{client.ErrSessionLost, "exit 0", codeConflict, "was lost"},
		{client.ErrNotHeld, "exit 3", codeConflict, "was lost"},
		{client.ErrNoQuorum, "exit 3", 3, "given up later, within 15s"},
	} {
		s := newFakeStrong()
		s.unlock = func() error { return fmt.Errorf("unlock: %w", c.unlock) }
		r := fakeRun(t, &fakeNode{strong: s}, "", "lock", "locks/a", "--", "sh", "-c", c.command)
		if r.code != c.code || strings.Count(r.stderr, "\n") != 1 || !strings.Contains(r.stderr, c.want) {
			t.Errorf("%v after %q: got %+v, want code %d and %q", c.unlock, c.command, r, c.code, c.want)
		}
	}
}

// A locked is a meshkv process that holds a lock of a fake node.
type locked struct {
	t      *testing.T
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
	stderr *output
}

func startLocked(t *testing.T, args ...string) *locked {
	t.Helper()
	return runLocked(t, program(t, args...))
}

func runLocked(t *testing.T, cmd *exec.Cmd) *locked {
	t.Helper()
	cmd.Env = append(cmd.Env, runAsProgram+"="+withFake, "PATH=/usr/bin:/bin")
	l := &locked{t: t, cmd: cmd, stderr: &output{}}
	if cmd.Stderr == nil {
		cmd.Stderr = l.stderr
	}
	var err error
	if l.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	l.stdout = bufio.NewReader(stdout)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(waitTimeout, func() {
		cmd.Process.Kill()
		stdout.Close() // its child may live on
	})
	t.Cleanup(func() {
		timer.Stop()
		cmd.Process.Kill() // an error means that it ended before
		cmd.Wait()
	})
	return l
}

func (l *locked) wantLine(want string) {
	l.t.Helper()
	if got, err := l.stdout.ReadString('\n'); got != want+"\n" {
		l.t.Fatalf("on stdout: got %q, %v; want %q", got, err, want)
	}
}

func (l *locked) signal(s syscall.Signal) {
	l.t.Helper()
	if err := l.cmd.Process.Signal(s); err != nil {
		l.t.Fatal(err)
	}
}

// wantEnd reads stdout to its end, which comes when no process of the child has
// it open any more, and checks how meshkv ended.
func (l *locked) wantEnd(stdout string, code int, stderr string) {
	l.t.Helper()
	rest, err := io.ReadAll(l.stdout)
	if err != nil || string(rest) != stdout {
		l.t.Errorf("on stdout: got %q, %v; want %q", rest, err, stdout)
	}
	l.cmd.Wait() // the state tells more than the error
	if got := l.cmd.ProcessState.ExitCode(); got != code {
		l.t.Errorf("code %d, want %d", got, code)
	}
	if got := l.stderr.String(); got != stderr {
		l.t.Errorf("on stderr: got %q, want %q", got, stderr)
	}
}

const givenUp = "given up\n"

func TestLockChild(t *testing.T) {
	t.Parallel()
	command := func(script string) []string {
		return []string{"lock", "locks/a", "--", "sh", "-c", "exec 2>/dev/null; " + script} // some shells tell of signals
	}
	lock := func(t *testing.T, script string) *locked { return startLocked(t, command(script)...) }
	stubborn := func(t *testing.T, script string) *locked {
		cmd := program(t, command(script)...)
		cmd.Env = append(cmd.Env, killSoon+"=1")
		return runLocked(t, cmd)
	}
	const (
		forever = "for i in 1 2 3 4 5 6 7 8 9 10; do sleep 2; done; echo went on" // or nearly
		lost    = "meshkv: lock locks/a was lost while the command ran: another may hold it\n"
	)
	t.Run("exit code", func(t *testing.T) {
		startLocked(t, "lock", "locks/a", "--", "sh", "-c", "echo out; echo err >&2; exit 7").wantEnd("out\n", 7, "err\n"+givenUp)
	})
	t.Run("killed", func(t *testing.T) {
		lock(t, "kill -9 $$").wantEnd("", 128+9, givenUp)
	})
	t.Run("environment", func(t *testing.T) {
		lock(t, "echo $MESHKV_FENCING_TOKEN $MESHKV_LOCK $MESHKV_KEYSPACE $MESHKV_SESSION $MESHKV_ADDR $MESHKV_ELECTION_TOKEN").
			wantEnd("7 a locks 12 http://127.0.0.1:7951\n", 0, givenUp)
		startLocked(t, "elect", "locks/a", "host-1", "--", "sh", "-c", "echo $MESHKV_FENCING_TOKEN $MESHKV_ELECTION_TOKEN").wantEnd("7 7\n", 0, givenUp)
	})
	t.Run("stdin", func(t *testing.T) {
		cmd := program(t, "lock", "locks/a", "--", "cat")
		cmd.Env = append(cmd.Env, runAsProgram+"="+withFake, "PATH=/usr/bin:/bin")
		cmd.Stdin = strings.NewReader("in")
		if r := finish(t, cmd); r.code != 0 || r.stdout != "in" {
			t.Errorf("got %+v", r)
		}
	})
	t.Run("signals are passed on", func(t *testing.T) {
		l := lock(t, "trap 'echo int' INT; trap 'exit 9' TERM; echo ready; "+forever)
		l.wantLine("ready")
		for range 3 { // more than end a command that has no child
			l.signal(syscall.SIGINT)
			l.wantLine("int")
		}
		l.signal(syscall.SIGTERM)
		l.wantEnd("", 9, givenUp)
	})
	t.Run("interrupted child", func(t *testing.T) {
		l := lock(t, "echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGINT)
		l.wantEnd("", 128+2, givenUp)
	})
	t.Run("lost", func(t *testing.T) {
		l := lock(t, "trap 'echo term; exit 0' TERM; echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("term\n", codeConflict, givenUp+lost)
	})
	t.Run("lost, SIGTERM ignored", func(t *testing.T) {
		l := stubborn(t, "trap '' TERM; echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("", codeConflict, givenUp+lost)
	})
	t.Run("lost, a child of the child ignores SIGTERM", func(t *testing.T) {
		l := stubborn(t, "(trap '' TERM; echo ready; "+forever+") & wait")
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("", codeConflict, givenUp+lost)
	})
	t.Run("lost while suspended", func(t *testing.T) {
		l := lock(t, "trap 'echo term; exit 0' TERM; (until grep -q '^State:.T' /proc/$$/status; do sleep 0.01; done; echo ready) & kill -STOP $$; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("term\n", codeConflict, givenUp+lost)
	})
	t.Run("meshkv is killed", func(t *testing.T) {
		l := lock(t, "trap 'echo term; exit 0' TERM; echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGKILL)
		l.wantEnd("term\n", -1, "")
	})
}

// A lock is held until all that the command started has ended, whatever ended the command itself.
func TestLockIsHeldForWorkers(t *testing.T) {
	t.Parallel()
	const worker = "ulimit -c 0; exec 3<&0; (trap '' HUP TERM; echo ready; read x <&3; echo worker ended >&2) & "
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			l := startLocked(t, "lock", "locks/a", "--", "sh", "-c", worker+"wait")
			l.wantLine("ready")
			l.signal(s)
			l.stderr.await(t, "is still held")
			l.stdin.Close()
			l.wantEnd("", 128+int(s), l.stderr.String()[:strings.Index(l.stderr.String(), "\n")+1]+"worker ended\n"+givenUp)
		})
	}
	t.Run("the command ends by itself", func(t *testing.T) {
		t.Parallel()
		l := startLocked(t, "elect", "locks/a", "host-1", "--", "sh", "-c", worker+"exit 7")
		l.stderr.await(t, "is still held")
		l.stdin.Close()
		l.stderr.await(t, "worker ended\n"+givenUp)
		l.wantEnd("ready\n", 7, l.stderr.String())
	})
	t.Run("nobody reads stderr", func(t *testing.T) {
		t.Parallel()
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		r.Close()
		defer w.Close()
		cmd := program(t, "lock", "locks/a", "--grace", "2s", "--", "sh", "-c", "(while :; do sleep 1; done) & exit 7")
		cmd.Stderr = w
		runLocked(t, cmd).wantEnd("", 7, "")
	})
	t.Run("interrupted in the background", func(t *testing.T) {
		t.Parallel()
		l := startLocked(t, "lock", "locks/a", "--", "sh", "-c", "(echo ready; while :; do sleep 1; done) & wait")
		l.wantLine("ready")
		l.signal(syscall.SIGINT)
		l.wantEnd("", 128+2, givenUp)
	})
	t.Run("grace", func(t *testing.T) {
		t.Parallel()
		l := startLocked(t, "lock", "locks/a", "--grace", "1ms", "--", "sh", "-c", "(while :; do sleep 1; done) & exit 0")
		l.stderr.await(t, givenUp) // a busy machine says first what it waits for
		l.wantEnd("", 0, l.stderr.String())
	})
}

func TestLockWithoutCommand(t *testing.T) {
	t.Parallel()
	for form, want := range map[string]string{
		"table": "lock locks/a is held, token 7, until interrupted", "raw": "7",
		"json": `{"keyspace":"locks","name":"a","token":7,"session":"12"}`,
	} {
		for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
			l := startLocked(t, "lock", "locks/a", "-o", form)
			l.wantLine(want)
			l.signal(s)
			l.wantEnd("", codeInterrupted, givenUp+"meshkv: interrupted\n")
		}
	}
	l := startLocked(t, "elect", "locks/a", "host-1")
	l.wantLine("election locks/a is held, token 7, until interrupted")
	l.signal(syscall.SIGUSR1)
	l.wantEnd("", codeConflict, givenUp+"meshkv: election locks/a was lost: another may hold it\n")
}

// withFake as the value of runAsProgram makes a process talk to a fakeNode, in
// which SIGUSR1 loses what is held.
const withFake = "fake"

// killSoon, if set, has a fakeNode's process kill a child soon that ignores SIGTERM.
const killSoon = "MESHKV_TEST_KILL_SOON"

// fakeProgram is a meshkv process with a fakeNode. It tells on stderr when
// something is given up.
func fakeProgram() int {
	strong := newFakeStrong()
	strong.unlock = func() error {
		fmt.Fprintln(os.Stderr, "given up")
		return nil
	}
	usr1 := make(chan os.Signal, 1)
	signal.Notify(usr1, syscall.SIGUSR1)
	go func() {
		<-usr1
		close(strong.lost)
	}()
	a := newApp(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	a.dial = func(context.Context, string, *client.DialOptions) (remoteNode, error) {
		return &fakeNode{strong: strong}, nil
	}
	a.killAfter = waitTimeout // a shell may be slow to handle SIGTERM
	if os.Getenv(killSoon) != "" {
		a.killAfter = time.Second
	}
	return a.runProcess()
}

// With a real node, the child's exit code becomes that of meshkv, and the lock is
// released afterwards.
func TestLockChildWithNode(t *testing.T) {
	t.Parallel()
	dev := startProcess(t, program(t, "dev", "-o", "json", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"))
	addr := "--addr=" + decode[addresses](t, dev.stdout.nextLine(t)).API
	must(t, "keyspace", "create", "locks", "--mode", "strong", "--timeout", "60s", addr)
	if r := meshkv(t, "lock", "locks/x", addr, "--", "sh", "-c", "exit 3"); r != (result{code: 3}) {
		t.Errorf("lock: got %+v, want code 3 and no output", r)
	}
	if r := meshkv(t, "elect", "locks/x", "me", addr, "--", "true"); r != (result{}) {
		t.Errorf("elect: got %+v, want code 0 and no output", r)
	}
	if r := dev.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("dev after SIGTERM: %+v", r)
	}
}
