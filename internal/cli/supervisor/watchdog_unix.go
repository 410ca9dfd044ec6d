//go:build unix

package supervisor

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// watchdogScript reads the ID of a process group. It terminates that group if its input then
// ends without a second line, which happens when the supervisor dies. It waits up to $1
// seconds between SIGTERM and SIGKILL, and stops early once the group is empty, because the
// group's ID could then be reused.
const watchdogScript = `trap '' HUP INT QUIT TERM
read -r group && [ -n "$group" ] || exit
read -r line && exit
kill -s TERM -- "-$group" || exit
kill -s CONT -- "-$group"
i=0
while [ "$i" -lt "$1" ]; do
	sleep 1
	kill -s 0 -- "-$group" || exit
	i=$((i + 1))
done
kill -s KILL -- "-$group"`

// A watchdog is a shell that terminates a process group if this process is killed. Linux can
// signal the command itself in that case, but not its descendants, and it does not follow up
// with SIGKILL.
type watchdog struct {
	shell *exec.Cmd
	input io.WriteCloser
}

// startWatchdog starts a watchdog. The caller must dismiss it.
func startWatchdog(killAfter time.Duration) (*watchdog, error) {
	seconds := int((killAfter + time.Second - 1) / time.Second)
	cmd := exec.Command("/bin/sh", "-c", watchdogScript, "meshkv-watchdog", strconv.Itoa(seconds))
	cmd.Env = []string{"PATH=/usr/bin:/bin:" + os.Getenv("PATH")} // NixOS has sleep in neither directory
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}         // so that a signal to the supervisor's group spares it
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	return &watchdog{cmd, input}, nil
}

// watch selects the group that the process pid leads. It may be called once.
func (w *watchdog) watch(pid int) error {
	_, err := fmt.Fprintln(w.input, pid)
	return err
}

// dismiss ends the watchdog without signaling the group.
func (w *watchdog) dismiss() {
	fmt.Fprintln(w.input)
	_ = w.shell.Wait() // the shell's exit code has no meaning
}
