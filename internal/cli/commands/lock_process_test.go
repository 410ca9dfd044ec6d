//go:build integration

package commands

import (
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
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// If the release shows that the lock was lost, that overrides the command's exit code.
// If the release merely fails, the command's exit code is kept.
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
		{client.ErrNoQuorum, "exit 3", 3, "will expire within 15s"},
	} {
		s := newFakeStrong()
		s.unlock = func() error { return fmt.Errorf("unlock: %w", c.unlock) }
		r := fakeRun(t, &fakeNode{strong: s}, "", "lock", "locks/a", "--", "sh", "-c", c.command)
		if r.code != c.code || strings.Count(r.stderr, "\n") != 1 || !strings.Contains(r.stderr, c.want) {
			t.Errorf("%v after %q: got %+v, want code %d and %q", c.unlock, c.command, r, c.code, c.want)
		}
	}
}

// A lockProcess is a meshkv process that holds a lock on a fake node.
type lockProcess struct {
	*process
	stdin io.WriteCloser
}

func startLocked(t *testing.T, args ...string) *lockProcess {
	t.Helper()
	return runLocked(t, program(t, args...))
}

func runLocked(t *testing.T, cmd *exec.Cmd) *lockProcess {
	t.Helper()
	cmd.Env = append(cmd.Env, runAsProgram+"="+withFake, "PATH=/usr/bin:/bin")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	return &lockProcess{startProcess(t, cmd), stdin}
}

func (l *lockProcess) wantLine(want string) {
	l.t.Helper()
	if got := l.stdout.nextLine(l.t); got != want {
		l.t.Fatalf("on stdout: got %q, want %q", got, want)
	}
}

// wantEnd waits until meshkv and all its descendants have exited, and then checks the
// rest of stdout, the exit code and stderr.
func (l *lockProcess) wantEnd(stdout string, code int, stderr string) {
	l.t.Helper()
	got := l.wait()
	got.stdout = got.stdout[l.stdout.consumed:]
	if want := (result{code, stdout, stderr}); got != want {
		l.t.Errorf("got %#v, want %#v", got, want)
	}
}

const released = "released\n"

func TestLockChild(t *testing.T) {
	t.Parallel()
	command := func(script string) []string {
		return []string{"lock", "locks/a", "--", "sh", "-c", "exec 2>/dev/null; " + script} // some shells print a message about signals
	}
	lock := func(t *testing.T, script string) *lockProcess { return startLocked(t, command(script)...) }
	stubborn := func(t *testing.T, script string) *lockProcess {
		cmd := program(t, command(script)...)
		cmd.Env = append(cmd.Env, killSoon+"=1")
		return runLocked(t, cmd)
	}
	const (
		forever = "for i in 1 2 3 4 5 6 7 8 9 10; do sleep 2; done; echo continued" // sleeps longer than any test takes
		lost    = "meshkv: lock locks/a was lost while the command ran: another process may hold it\n"
	)
	t.Run("exit code", func(t *testing.T) {
		startLocked(t, "lock", "locks/a", "--", "sh", "-c", "echo out; echo err >&2; exit 7").wantEnd("out\n", 7, "err\n"+released)
	})
	t.Run("killed", func(t *testing.T) {
		lock(t, "kill -9 $$").wantEnd("", 128+9, released)
	})
	t.Run("environment", func(t *testing.T) {
		lock(t, "echo $MESHKV_FENCING_TOKEN $MESHKV_LOCK $MESHKV_KEYSPACE $MESHKV_SESSION $MESHKV_ADDR $MESHKV_ELECTION_TOKEN").
			wantEnd("7 a locks 12 http://127.0.0.1:7951\n", 0, released)
		startLocked(t, "elect", "locks/a", "host-1", "--", "sh", "-c", "echo $MESHKV_FENCING_TOKEN $MESHKV_ELECTION_TOKEN").wantEnd("7 7\n", 0, released)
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
		for range 3 { // without a child, the second signal would already exit meshkv
			l.signal(syscall.SIGINT)
			l.wantLine("int")
		}
		l.signal(syscall.SIGTERM)
		l.wantEnd("", 9, released)
	})
	t.Run("interrupted child", func(t *testing.T) {
		l := lock(t, "echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGINT)
		l.wantEnd("", 128+2, released)
	})
	t.Run("lost", func(t *testing.T) {
		l := lock(t, "trap 'echo term; exit 0' TERM; echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("term\n", codeConflict, released+lost)
	})
	t.Run("lost, SIGTERM ignored", func(t *testing.T) {
		l := stubborn(t, "trap '' TERM; echo ready; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("", codeConflict, released+lost)
	})
	t.Run("lost, a child of the child ignores SIGTERM", func(t *testing.T) {
		l := stubborn(t, "(trap '' TERM; echo ready; "+forever+") & wait")
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("", codeConflict, released+lost)
	})
	t.Run("lost while suspended", func(t *testing.T) {
		l := lock(t, "trap 'echo term; exit 0' TERM; (until grep -q '^State:.T' /proc/$$/status; do sleep 0.01; done; echo ready) & kill -STOP $$; "+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGUSR1)
		l.wantEnd("term\n", codeConflict, released+lost)
	})
	t.Run("meshkv is killed", func(t *testing.T) {
		// Linux can send the parent-death signal once for each thread of meshkv, so the trap
		// ignores further signals.
		l := lock(t, `trap 'trap "" TERM; echo term; exit 0' TERM; echo ready; `+forever)
		l.wantLine("ready")
		l.signal(syscall.SIGKILL)
		l.wantEnd("term\n", -1, "")
	})
}

// The lock is held until all descendants of the command have exited, however the
// command itself ended.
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
			l.wantEnd("", 128+int(s), l.stderr.String()[:strings.Index(l.stderr.String(), "\n")+1]+"worker ended\n"+released)
		})
	}
	t.Run("the command ends by itself", func(t *testing.T) {
		t.Parallel()
		l := startLocked(t, "elect", "locks/a", "host-1", "--", "sh", "-c", worker+"exit 7")
		l.stderr.await(t, "is still held")
		l.stdin.Close()
		l.stderr.await(t, "worker ended\n"+released)
		l.wantEnd("ready\n", 7, l.stderr.String())
	})
	t.Run("stderr is closed", func(t *testing.T) {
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
		l.wantEnd("", 128+2, released)
	})
	t.Run("grace", func(t *testing.T) {
		t.Parallel()
		l := startLocked(t, "lock", "locks/a", "--grace", "1ms", "--", "sh", "-c", "(while :; do sleep 1; done) & exit 0")
		l.stderr.await(t, released) // on a busy machine, the notice about lingering processes comes first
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
			l.wantEnd("", codeInterrupted, released+"meshkv: interrupted\n")
		}
	}
	l := startLocked(t, "elect", "locks/a", "host-1")
	l.wantLine("election locks/a is held, token 7, until interrupted")
	l.signal(syscall.SIGUSR1)
	l.wantEnd("", codeConflict, released+"meshkv: election locks/a was lost: another process may hold it\n")
}

// withFake is the value of runAsProgram that makes the process use a fakeNode. SIGUSR1
// then makes it lose its lock.
const withFake = "fake"

// killSoon is an environment variable that shortens the delay between SIGTERM and
// SIGKILL in fakeProgram.
const killSoon = "MESHKV_TEST_KILL_SOON"

// fakeProgram runs meshkv against a fakeNode, and prints to stderr when a lock is
// released.
func fakeProgram() int {
	strong := newFakeStrong()
	strong.unlock = func() error {
		fmt.Fprintln(os.Stderr, "released")
		return nil
	}
	usr1 := make(chan os.Signal, 1)
	signal.Notify(usr1, syscall.SIGUSR1)
	go func() {
		<-usr1
		close(strong.lost)
	}()
	a := newApp(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	a.dial = func(context.Context, string, *client.DialOptions) (remote.Node, error) {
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
	addr := "--addr=" + decode[agent.Addresses](t, dev.stdout.nextLine(t)).API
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
