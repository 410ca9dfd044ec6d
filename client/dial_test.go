package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client/wire"
)

func TestWatchBufferIsBounded(t *testing.T) {
	for given, want := range map[int]int{-1: 1 << 20, 0: 1 << 20, 1: 1, wire.MaxCredit: wire.MaxCredit, 160 << 20: wire.MaxCredit} {
		if got := (&DialOptions{WatchBuffer: given}).withDefaults().WatchBuffer; got != want {
			t.Errorf("WatchBuffer %d: got %d, want %d", given, got, want)
		}
	}
}

// A dial error names the address and the cause exactly once.
func TestDialErrorNamesTheAddressOnce(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := ln.Addr().String()
	ln.Close()
	_, err = Dial(t.Context(), addr, nil)
	if !errors.Is(err, ErrUnavailable) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("got %v", err)
	}
	if text := err.Error(); strings.Count(text, addr) != 1 || strings.Count(text, "connect") != 2 { // "connect to", "connection refused"
		t.Errorf("got %q", text)
	}
}

// With several addresses, the dial error says that all of them failed.
// The mesh port closes a connection that starts with an HTTP request.
func TestDialErrorQuestionsThePort(t *testing.T) {
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		http.ReadRequest(bufio.NewReader(far))
	}()
	if _, err := new(Client).upgrade(near, "host:7950"); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "API port") {
		t.Errorf("got %v, want a question about the port", err)
	}
}

func TestDialErrorOfSeveralNodes(t *testing.T) {
	refuse := func(_ context.Context, addr string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	_, err := Dial(t.Context(), "a:1,b:2,c:3", &DialOptions{DialTo: refuse})
	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "all 3 nodes") || !strings.Contains(err.Error(), "c:3") {
		t.Fatalf("got %v", err)
	}
}

// A watch that gave up is not retried, even if its last attempt failed with a transient
// error.
func TestWatchThatGaveUpIsNotRetried(t *testing.T) {
	for _, err := range []error{ErrDraining, ErrOverloaded, ErrJoining, ErrUnavailable} {
		if !watchRetryable(err) || watchRetryable(fmt.Errorf("%w: %w", errGaveUp, err)) {
			t.Errorf("%v: retryable %v, after giving up %v; want true and false", err, watchRetryable(err), watchRetryable(fmt.Errorf("%w: %w", errGaveUp, err)))
		}
	}
}

// serve accepts the protocol upgrade like a node, and then reads the requests.
func serve(nc net.Conn) {
	defer nc.Close()
	r := bufio.NewReader(nc)
	if _, err := http.ReadRequest(r); err != nil {
		return
	}
	fmt.Fprintf(nc, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", wire.Protocol)
	io.Copy(io.Discard, r)
}

// Dial moves on to the next node if one accepts the connection but never responds, or
// never accepts it.
func TestDialSkipsNodesThatHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == "deaf" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			near, far := net.Pipe()
			if addr == "serves" {
				go serve(far)
			} else {
				go func() {
					io.Copy(io.Discard, far)
					far.Close()
				}()
			}
			return near, nil
		}
		c, err := Dial(t.Context(), "hangs,deaf,serves,deaf", &DialOptions{DialTo: dial})
		if err != nil {
			t.Fatal(err)
		}
		if c.Addr() != "serves" || time.Since(start) != 2*fallbackDelay { // exact, because time is virtual
			t.Errorf("connected to %s after %v", c.Addr(), time.Since(start))
		}
		c.Close()
		if _, err := Dial(t.Context(), "hangs,deaf", &DialOptions{DialTo: dial}); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "all 2 nodes") {
			t.Errorf("got %v", err)
		}
	})
}

// A silent connection is closed after three ping intervals, measured on the monotonic
// clock.
func TestSilenceIsMeasuredByTheMonotonicClock(t *testing.T) {
	if born := newConn(nil, nil, 1).created; born == born.Round(0) { // Round(0) strips the monotonic reading
		t.Error("silence is measured by the wall clock")
	}
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		cn := newConn(near, bufio.NewReader(near), 1)
		start := time.Now()
		cn.keepAlive(nil, time.Second)
		if silent := time.Since(start); silent != 4*time.Second || !errors.Is(cn.err, ErrUnavailable) {
			t.Errorf("given up after %v: %v", silent, cn.err)
		}
	})
}

// A Lazy client can be created before its node is up. Calls wait for the node, and
// report why it is unreachable.
func TestLazyDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up atomic.Bool
		o := DialOptions{Lazy: true, Timeout: time.Second, Dialer: func(context.Context) (net.Conn, error) {
			if !up.Load() {
				return nil, syscall.ECONNREFUSED
			}
			near, far := net.Pipe()
			go refuse(far, "not_found")
			return near, nil
		}}
		fast := o
		fast.FailFast = true
		for _, opts := range []*DialOptions{&o, &fast} {
			up.Store(false)
			c, err := Dial(t.Context(), "host-1", opts)
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			if _, err := c.Status(t.Context()); !errors.Is(err, ErrUnavailable) || !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("call before the node is up: got %v", err)
			}
			if waited := time.Since(start) > 0; waited == opts.FailFast { // exact, because time is virtual
				t.Errorf("FailFast %v, waited %v", opts.FailFast, waited)
			}
			up.Store(true)
			if !opts.FailFast {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the next attempt may be later than opts.Timeout
				if _, err := c.Status(ctx); !errors.Is(err, ErrNotFound) {
					t.Errorf("call after the node is up: got %v", err)
				}
				cancel()
			}
			c.Close()
			first, err := Dial(t.Context(), "host-1", opts)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := first.Status(t.Context()); !errors.Is(err, ErrNotFound) {
				t.Errorf("the first call: got %v", err)
			}
			first.Close()
		}
	})
}
