//go:build unix && integration

package supervisor

import (
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func TestWatchdogSignalsOnlyIfItIsNotDismissed(t *testing.T) {
	start := func() *watchdog {
		dog, err := startWatchdog(time.Second)
		if err != nil {
			t.Fatal(err)
		}
		return dog
	}
	start().dismiss() // as after a command that could not start

	for _, dismissed := range []bool{true, false} {
		cmd := exec.Command("sleep", "60")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		dog, want := start(), syscall.SIGTERM
		if err := dog.watch(cmd.Process.Pid); err != nil {
			t.Error(err)
		}
		if dismissed {
			dog.dismiss()
			want = syscall.SIGKILL
			cmd.Process.Kill()
		} else {
			dog.input.Close() // as if this process had died
			defer dog.shell.Wait()
		}
		cmd.Wait()
		if got := cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(); got != want {
			t.Errorf("dismissed %v: the command ended with signal %v, want %v", dismissed, got, want)
		}
	}
}
