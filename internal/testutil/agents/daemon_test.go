//go:build linux && integration

package agents

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func shell(t *testing.T, script string) *Daemon {
	return &Daemon{Name: "shell", Binary: "sh", Args: []string{"-c", script}, Log: filepath.Join(t.TempDir(), "log")}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func awaitLog(t *testing.T, d *Daemon, want string) {
	t.Helper()
	must(t, d.Await(t.Context(), Timeout, "output", func(context.Context) error {
		if d.Tail() != want {
			return errors.New("the log is not " + want)
		}
		return nil
	}))
}

func TestDaemonRestarts(t *testing.T) {
	d := shell(t, `trap 'exit $CODE' TERM; echo $WORD; while :; do sleep 0.01; done`)
	d.Prefix, d.Env = []string{"env", "WORD=up"}, []string{"CODE=0"}
	d.StartForTest(t)
	if d.Start() == nil {
		t.Error("Start succeeded while the daemon was running")
	}
	awaitLog(t, d, "up\n")
	must(t, d.Stop())
	if pid := d.PID(); pid != 0 {
		t.Errorf("PID after Stop = %d, want 0", pid)
	}

	d.Env = []string{"CODE=3"}
	must(t, d.Start())
	awaitLog(t, d, "up\nup\n")
	if err := d.Stop(); err == nil || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("Stop = %v, want exit status 3", err)
	}
}

func TestAwaitReportsAnExit(t *testing.T) {
	d := shell(t, "echo bad flag >&2; exit 2")
	d.StartForTest(t)
	err := d.Await(t.Context(), Timeout, "readiness", func(context.Context) error { return io.EOF })
	if !errors.Is(err, io.EOF) || !strings.Contains(err.Error(), "exit status 2") || !strings.Contains(err.Error(), "bad flag") {
		t.Errorf("got %v, want the check's error, the exit status and the log", err)
	}
}

func TestKillEndsDescendants(t *testing.T) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	cmd := exec.Command("sh", "-c", "(echo; sleep 20; echo survived) & wait")
	cmd.Stdout = w
	p, err := Start(cmd, "")
	must(t, errors.Join(err, w.Close()))
	_, err = r.Read(make([]byte, 1))
	p.Kill()
	must(t, err)
	if rest, err := io.ReadAll(r); err != nil || len(rest) > 0 {
		t.Errorf("output after Kill = %q, %v; want none", rest, err)
	}
}
