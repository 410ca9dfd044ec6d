//go:build integration

package commands

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// The command kills meshkv as its first action, and ignores SIGTERM.
func TestCommandOfAWrapperThatIsKilledAtOnce(t *testing.T) {
	t.Parallel()
	var all []*lockProcess
	for range 5 {
		cmd := program(t, "lock", "locks/a", "--", "sh", "-c", "trap '' TERM; kill -9 $PPID; sleep 30; echo survived")
		cmd.Env = append(cmd.Env, killSoon+"=1")
		all = append(all, runLocked(t, cmd))
	}
	for _, l := range all {
		l.wantEnd("", -1, "")
	}
}

// The command gets descriptors and variables that a shell in between would lose, and a
// failure to execute it is not mistaken for its exit code.
func TestCommandStartsAsIfDirectly(t *testing.T) {
	t.Parallel()
	text := filepath.Join(t.TempDir(), "text")
	if err := os.WriteFile(text, []byte("inherited\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	cmd := program(t, "lock", "locks/a", "--", "grep", "-ahoE", `^inherited|odd\.name=1`, "/dev/fd/3", "/proc/self/environ")
	file, err := os.Open(text)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	cmd.Env, cmd.ExtraFiles = append(cmd.Env, "odd.name=1"), []*os.File{file}
	runLocked(t, cmd).wantEnd("inherited\nodd.name=1\n", 0, released)

	if r := startLocked(t, "lock", "locks/a", "--", text).wait(); r.code != codeError || !strings.Contains(r.stderr, "start the command: "+text+": exec format error") {
		t.Errorf("a file that is no program: got %+v", r)
	}
}

func TestScriptThatCannotStart(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"#!/bin/sh\r\ntrue\r\n": "Windows line endings",
		"#! /no/python -u\n":    `needs the interpreter "/no/python"`,
		"true\n":                "must start with a line such as #!/bin/sh",
	} {
		script := filepath.Join(t.TempDir(), "job")
		syscall.ForkLock.RLock() // a child that inherits the open file would cause ETXTBSY
		err := os.WriteFile(script, []byte(text), 0o700)
		syscall.ForkLock.RUnlock()
		if err != nil {
			t.Fatal(err)
		}
		if r := startLocked(t, "lock", "locks/a", "--", script).wait(); r.code != codeError || !strings.Contains(r.stderr, want) {
			t.Errorf("%q: got %+v, want %q", text, r, want)
		}
	}
}

func TestWrapperReapsOrphansAsInit(t *testing.T) {
	t.Parallel()
	asInit := &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	probe := exec.Command("true")
	if probe.SysProcAttr = asInit; probe.Run() != nil {
		t.Skip("cannot create a PID namespace")
	}
	// kill -0 succeeds for a zombie. The second orphan exits after the command.
	cmd := program(t, "lock", "locks/a", "--", "sh", "-c", `orphan=$(sleep 0.1 >/dev/null & echo $!)
		while kill -0 $orphan 2>/dev/null; do sleep 0.01; done; echo reaped; sleep 0.1 & exit 7`)
	cmd.SysProcAttr = asInit
	if r := runLocked(t, cmd).wait(); r.code != 7 || r.stdout != "reaped\n" {
		t.Errorf("got %+v, want code 7 after the orphan was reaped", r)
	}
}

// stalledPipe returns the write end of a full pipe.
func stalledPipe(t *testing.T) *os.File {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = w.Write(make([]byte, size))
	}
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func TestAgentWhoseLogIsNotRead(t *testing.T) {
	t.Parallel()
	cmd := agentProgram(t, "host-1", "", "--durability", "memory")
	cmd.Stderr = stalledPipe(t)
	a := startAgentProgram(t, cmd)
	if r := meshkv(t, "put", "ks/k", "v", "--addr", a.API); r.code != codeOK {
		t.Errorf("put: got %+v", r)
	}
	resp, err := http.Get("http://" + a.API + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if page, _ := io.ReadAll(resp.Body); !strings.Contains(string(page), "\nmeshkv_log_dropped_lines_total 0\n") {
		t.Error("the count of dropped lines is not exported")
	}
	if r := a.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("after SIGTERM: got %+v", r)
	}
}
