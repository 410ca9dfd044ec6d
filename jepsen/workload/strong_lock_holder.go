//go:build linux

package workload

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// holderEnv is the environment variable that turns this binary into a lock holder: a
// child process that acquires a lock in a loop, and that can be paused while it holds
// the lock. The value is a holderSpec in JSON.
const holderEnv = "MESHKV_JEPSEN_HOLDER"

type holderSpec struct {
	Name, API, AccessToken, Keyspace, Lock string
	TTL                                    time.Duration
}

// A holderEvent is a line of JSON that a lock holder sends to its parent. Times are on
// the monotonic clock that all processes of the machine share.
type holderEvent struct {
	Kind   string        // "call", "grant", "write", "late", "end" or "error"
	Claim  string        // identifies the lock attempt; also stored as the lock's value
	Token  uint64        `json:",omitempty"`
	At     time.Duration // for a write, taken before the holder checks whether it has lost the lock
	Detail string        `json:",omitempty"`
}

func monotonic() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(fmt.Sprintf("read the monotonic clock: %v", err)) // always available on Linux
	}
	return time.Duration(ts.Nano())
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
	h, err := c.Strong(ctx, s.Keyspace)
	if err != nil {
		return err
	}
	events := json.NewEncoder(out)
	for n := 0; ctx.Err() == nil; n++ {
		claim := fmt.Sprintf("%s/%d", s.Name, n)
		if err := hold(ctx, h, s, claim, events, answers); err != nil {
			events.Encode(holderEvent{Kind: "error", Claim: claim, At: monotonic(), Detail: err.Error()})
			wait.Sleep(ctx, 50*time.Millisecond)
		}
	}
	return nil
}

// hold acquires the lock once, writes to the protected resource several times, and
// releases the lock.
func hold(ctx context.Context, h client.Strong, s holderSpec, claim string, events *json.Encoder, answers <-chan string) error {
	events.Encode(holderEvent{Kind: "call", Claim: claim, At: monotonic()})
	waiting, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	lock, err := h.Lock(waiting, s.Lock, &client.LockOptions{TTL: s.TTL, Value: []byte(claim)})
	if err != nil {
		return err
	}
	token := uint64(lock.Token())
	r := holderEvent{Claim: claim, Token: token, At: monotonic()}
	r.Kind = "grant"
	events.Encode(r)
	lost := false
	for n := 0; n < 5 && !lost; n++ {
		r.Kind, r.At = "write", monotonic()
		select {
		case <-lock.Lost():
			// Write anyway, like a client that does not check. The resource must reject
			// the write if a later holder has written.
			r.Kind, lost = "late", true
		default:
		}
		events.Encode(r)
		select {
		case <-answers:
		case <-ctx.Done():
			return ctx.Err()
		}
		wait.Sleep(ctx, 20*time.Millisecond)
	}
	unlocking, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	err = lock.Unlock(unlocking)
	events.Encode(holderEvent{Kind: "end", Claim: claim, Token: token, At: monotonic()})
	if lost && errors.Is(err, client.ErrSessionLost) {
		return nil
	}
	return err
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
