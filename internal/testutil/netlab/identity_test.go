//go:build linux && integration

package netlab

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func TestProcessIdentity(t *testing.T) {
	cmd := exec.Command("cat")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Skipf("SKIPPED: no process can be started: %v", err)
	}
	defer cmd.Process.Kill()
	// Start can return before the kernel has set the command line, so wait for an echo.
	echo := []byte{'x'}
	if _, err := stdin.Write(echo); err != nil {
		t.Fatal(err)
	}
	if _, err := stdout.Read(echo); err != nil {
		t.Fatal(err)
	}
	p := Process{PID: cmd.Process.Pid, Cmd: "cat"}
	if p.Start, _, err = procStat(p.PID); err != nil {
		t.Fatal(err)
	}
	if !p.Alive() {
		t.Fatal("a running process is not alive")
	}
	for name, other := range map[string]Process{
		"a recycled pid":      {p.PID, p.Start + 1, p.Cmd},
		"another command":     {p.PID, p.Start, "cat -n"},
		"nothing was started": {},
		"init":                {1, 0, ""},
	} {
		if other.Alive() {
			t.Errorf("%s counts as alive", name)
		}
		if err := other.Signal(syscall.SIGKILL); !errors.Is(err, os.ErrProcessDone) {
			t.Errorf("%s: Signal = %v, want ErrProcessDone", name, err)
		}
	}
	if !p.Alive() {
		t.Fatal("a signal for another identity killed this process")
	}
	if err := p.End(context.Background(), time.Second); err != nil || p.Alive() {
		t.Errorf("End = %v, alive %v", err, p.Alive())
	}
	if err := p.End(context.Background(), time.Second); err != nil {
		t.Errorf("a second End: %v", err)
	}
}
