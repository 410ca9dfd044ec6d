//go:build integration

package commands

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a new pseudo-terminal. Reads and writes at the user's
// end fail after waitTimeout. It skips the test if no terminal is available.
func openTerminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { user.Close() })
	var n int
	conn, err := user.SyscallConn()
	if err == nil {
		err = conn.Control(func(fd uintptr) {
			if n, err = unix.IoctlGetInt(int(fd), unix.TIOCGPTN); err == nil {
				err = unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0)
			}
		})
	}
	if err != nil {
		t.Skip(err)
	}
	program, err = os.OpenFile("/dev/pts/"+strconv.Itoa(n), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { program.Close() })
	if err := user.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	return user, program
}

// startOnTerminal starts cmd with tty as its controlling terminal, stdin and stdout.
func startOnTerminal(t *testing.T, cmd *exec.Cmd, tty *os.File) *process {
	t.Helper()
	cmd.Stdin, cmd.Stdout = tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	return startProcess(t, cmd)
}

// A command that runs on a terminal can read from it and receives its Ctrl-C. It
// continues after Ctrl-Z if no shell could resume it.
func TestLockOnTerminal(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, script string
		typed        string // input sent after the command prints "ready"
		code         int
		want         string // expected last line
	}{
		{"read", "echo ready; read x; echo got $x", "hello\n", codeOK, "got hello"},
		// A shell that gets a signal just before it blocks in read does not run the trap, so loop instead.
		{"interrupt", "trap 'echo int; exit 8' INT; echo ready; for i in $(seq 120); do sleep 1; done", "\x03", 8, "int"},
		{"suspend", "echo ready; read x; echo got $x", "\x1ahello\n", codeOK, "got hello"},
	} {
		t.Run(c.name, func(t *testing.T) {
			user, tty := openTerminal(t)
			cmd := program(t, "lock", "locks/a", "--", "sh", "-c", c.script)
			cmd.Env = append(cmd.Env, runAsProgram+"="+withFake, "PATH=/usr/bin:/bin")
			p := startOnTerminal(t, cmd, tty)
			lines := bufio.NewReader(user)
			next := func() string {
				for {
					line, err := lines.ReadString('\n')
					if err != nil {
						t.Fatalf("terminal: %q, %v", line, err)
					}
					line = strings.TrimSpace(line)
					if line == "ready" || strings.HasSuffix(line, c.want) {
						return line
					}
				}
			}
			if line := next(); line != "ready" {
				t.Fatalf("got %q, want ready", line)
			}
			if _, err := io.WriteString(user, c.typed); err != nil {
				t.Fatal(err)
			}
			if line := next(); !strings.HasSuffix(line, c.want) {
				t.Errorf("got %q, want %q", line, c.want)
			}
			if got := p.wait().code; got != c.code {
				t.Errorf("code %d, want %d", got, c.code)
			}
		})
	}
}
