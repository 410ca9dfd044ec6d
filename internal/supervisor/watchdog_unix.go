//go:build unix

package supervisor

import (
	"fmt"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// watchdogScript terminates the process group $1 if its input ends without a line, which
// happens when the supervisor dies. It waits up to $2 seconds between SIGTERM and SIGKILL,
// and stops early once the group is empty, because its ID could then be reused.
const watchdogScript = `trap '' HUP INT QUIT TERM
read -r line && exit
kill -s TERM -- "-$1" || exit
kill -s CONT -- "-$1"
i=0
while [ "$i" -lt "$2" ]; do
	sleep 1
	kill -s 0 -- "-$1" || exit
	i=$((i + 1))
done
kill -s KILL -- "-$1"`

// startWatchdog starts a shell that terminates a process group if this process is killed.
// Linux can signal the command itself in that case, but not its descendants, and it does not
// follow up with SIGKILL. The caller must call dismiss.
func startWatchdog(group int, killAfter time.Duration) (dismiss func(), err error) {
	seconds := int((killAfter + time.Second - 1) / time.Second)
	cmd := exec.Command("/bin/sh", "-c", watchdogScript, "meshkv-watchdog", strconv.Itoa(group), strconv.Itoa(seconds))
	cmd.Env = []string{"PATH=/usr/bin:/bin"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that a signal to the supervisor's group spares it
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	return func() {
		fmt.Fprintln(input)
		_ = cmd.Wait() // fails only if the watchdog was killed
	}, nil
}
