//go:build linux

package workload

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// holderEnv is the environment variable that turns this binary into a lock holder: a
// child process that sends its events to the parent as lines of JSON. The value is a
// holderSpec in JSON.
const holderEnv = "MESHKV_JEPSEN_HOLDER"

type holderSpec struct{ Name, API, AccessToken, Keyspace string }

// monotonic reads the clock that all processes of the machine share.
func monotonic() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(fmt.Sprintf("read the monotonic clock: %v", err)) // always available on Linux
	}
	return time.Duration(ts.Nano())
}

// runProcess runs a holder as a child process in the namespace of a real node, and answers
// its writes to the resource. It pauses the holder with SIGSTOP.
func (h *holderRecorder) runProcess(ctx context.Context, at *lab.Node) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	spec, err := json.Marshal(holderSpec{h.name(), at.API, at.AccessToken(), h.w.s.Keyspace})
	if err != nil {
		return err
	}
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), holderEnv+"="+string(spec))
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	var text strings.Builder
	cmd.Stdout, cmd.Stderr = write, &text
	p, err := agents.Start(cmd, at.Namespace.Name)
	write.Close()
	if err != nil {
		return err
	}
	defer p.Kill()
	stop := context.AfterFunc(ctx, func() { in.Close() })
	defer stop()
	h.pause = func() {
		p.Signal(syscall.SIGSTOP) // fails only if the holder has exited
		h.w.paused.Go(func() {
			time.Sleep(holderPause)
			p.Signal(syscall.SIGCONT)
		})
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var r holderEvent
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			return fmt.Errorf("holder: %w", err)
		}
		r.At -= h.w.offset
		if h.handle(ctx, r); r.isWrite() {
			io.WriteString(in, "done\n") // fails only if the holder has exited
		}
	}
	if err := p.Wait(); err != nil && ctx.Err() == nil {
		return fmt.Errorf("holder: %w\n%s", err, text.String())
	}
	return nil
}

// holderMain is the main function of a lock holder. It returns when its standard input
// is closed.
func holderMain(spec string, in io.Reader, out io.Writer) error {
	var s holderSpec
	if err := json.Unmarshal([]byte(spec), &s); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	answers := make(chan string)
	go func() {
		defer cancel()
		for lines := bufio.NewScanner(in); lines.Scan(); {
			select {
			case answers <- lines.Text():
			case <-ctx.Done():
				return
			}
		}
	}()
	o := &client.DialOptions{AccessToken: s.AccessToken, MaxBackoff: 100 * time.Millisecond, PingInterval: time.Second}
	c, err := client.Dial(ctx, s.API, o)
	for err != nil && ctx.Err() == nil {
		wait.Sleep(ctx, 50*time.Millisecond)
		c, err = client.Dial(ctx, s.API, o)
	}
	if err != nil {
		return err
	}
	defer c.Close()
	ks, err := c.Strong(ctx, s.Keyspace)
	if err != nil {
		return err
	}
	events := json.NewEncoder(out)
	h := holder{name: s.Name, keyspace: ks, now: monotonic, report: func(e holderEvent) {
		if events.Encode(e); e.isWrite() {
			select {
			case <-answers:
			case <-ctx.Done():
			}
		}
	}}
	for ctx.Err() == nil {
		h.attempt(ctx)
	}
	return nil
}

// RunIfLockHolder runs this process as a lock holder and exits, if the lock workload
// started it as one. Otherwise it returns. A binary that runs workloads must call it at
// the start of main.
func RunIfLockHolder() {
	spec, ok := os.LookupEnv(holderEnv)
	if !ok {
		return
	}
	if err := holderMain(spec, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintf(os.Stderr, "holder: %v\n", err)
		os.Exit(1)
	}
	os.Exit(0)
}
