//go:build integration

package commands

import (
	"io"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Ctrl-C discards a partial line without stopping the demo, and Ctrl-D exits.
func TestDemoShellOnTerminal(t *testing.T) {
	t.Parallel()
	user, tty := openTerminal(t)
	if err := unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 40, Col: 120}); err != nil {
		t.Fatal(err)
	}
	cmd := program(t, "demo", "--nodes", "3")
	cmd.Env = append(cmd.Env, "TERM=xterm")
	cmd.Stderr = tty
	p := startOnTerminal(t, cmd, tty)
	var seen strings.Builder
	for _, step := range []struct{ await, typed string }{
		{"host-1> ", "put net/a half"}, {"half", "\x03"}, {"host-1> ", "put net/a  two   words\r"},
		{"stored", ""}, {"host-1> ", "get net/a\r"}, {"two   words  (by", ""}, {"host-1> ", "\x04"},
	} {
		var part strings.Builder
		for b := make([]byte, 1); !strings.HasSuffix(part.String(), step.await); {
			if _, err := user.Read(b); err != nil {
				t.Fatalf("after %q: %v, want %q", seen.String()+part.String(), err, step.await)
			}
			part.Write(b)
		}
		seen.WriteString(part.String())
		if _, err := io.WriteString(user, step.typed); err != nil {
			t.Fatal(err)
		}
	}
	go io.Copy(io.Discard, user) // returns when the terminal is closed
	if code := p.wait().code; code != 0 {
		t.Errorf("code %d after %q", code, seen.String())
	}
}
