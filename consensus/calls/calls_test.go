package calls_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

type handlerFunc func(ctx context.Context, group string, kind calls.Kind, body []byte) ([]byte, error)

func (f handlerFunc) Serve(ctx context.Context, group string, kind calls.Kind, body []byte) ([]byte, error) {
	return f(ctx, group, kind, body)
}

// A fixture is a client on host "a" and a server on host "b" of a simulated network.
type fixture struct {
	t      *testing.T
	net    *testnet.Network
	client *calls.Client
	server *calls.Server
	dials  atomic.Int64
	ended  chan error // receives the result of each ServeConn
	stop   func()     // stops the server and closes its connections
}

// run runs test in virtual time against a server with handler h. It then closes both
// ends; synctest reports leaked goroutines.
func run(t *testing.T, h handlerFunc, client, server *calls.Options, test func(t *testing.T, r *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, net: testnet.New(1), ended: make(chan error, 64), server: calls.NewServer(h, server)}
		dial := r.net.Host("a").Dial
		r.client = calls.NewClient(func(ctx context.Context, node string) (net.Conn, error) {
			r.dials.Add(1)
			return dial(ctx, node)
		}, client)
		r.listen()
		test(t, r)
		for range 2 {
			if err := r.client.Close(); err != nil {
				t.Error(err)
			}
		}
		if _, err := r.call(t.Context()); !errors.Is(err, calls.ErrClosed) || !errors.Is(err, calls.ErrNotSent) {
			t.Errorf("got %v from a closed client, want ErrClosed", err)
		}
		r.stop()
	})
}

// listen serves connections on "b" until r.stop is called.
func (r *fixture) listen() {
	r.t.Helper()
	ln, err := r.net.Host("b").Listen()
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { r.ended <- r.server.ServeConn(ctx, conn) })
		}
	})
	r.stop = func() {
		cancel()
		_ = ln.Close()
		wg.Wait()
	}
}

func (r *fixture) call(ctx context.Context) ([]byte, error) {
	return r.client.Call(ctx, "b", "g", 1, []byte("x"))
}

// start makes a call in the background and returns a channel that receives its error.
func (r *fixture) start(ctx context.Context) <-chan error {
	got := make(chan error, 1)
	go func() {
		_, err := r.call(ctx)
		got <- err
	}()
	synctest.Wait()
	return got
}

// mustCall makes a call and fails the test if it returns an error.
func (r *fixture) mustCall() {
	r.t.Helper()
	if _, err := r.call(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

func wantErr(t *testing.T, got error, want ...error) {
	t.Helper()
	for _, w := range want {
		if !errors.Is(got, w) {
			t.Errorf("got error %v, want %v", got, w)
		}
	}
	if errors.Is(got, calls.ErrNotSent) && errors.Is(got, calls.ErrLost) {
		t.Errorf("%v matches both ErrNotSent and ErrLost", got)
	}
}

// echo is a handler that returns its arguments as text.
func echo(_ context.Context, group string, kind calls.Kind, body []byte) ([]byte, error) {
	return fmt.Appendf(nil, "%s %d %s", group, kind, body), nil
}

// block is a handler that blocks until its context is done.
func block(ctx context.Context, _ string, _ calls.Kind, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAnswers(t *testing.T) {
	long := bytes.Repeat([]byte("x"), calls.MaxBody)
	h := func(ctx context.Context, group string, kind calls.Kind, body []byte) ([]byte, error) {
		switch kind {
		case 1:
			return echo(ctx, group, kind, body)
		case 2:
			return nil, fmt.Errorf("wrapped: %w", &calls.Refusal{Code: 3, Detail: strings.Repeat("d", calls.MaxDetail+1)})
		case 3:
			return nil, errors.New("the disk is gone")
		case 4:
			return body, nil
		}
		return append(body, 0), nil
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		ctx := t.Context()
		if got, err := r.client.Call(ctx, "b", "g#1", 1, []byte("body")); err != nil || string(got) != "g#1 1 body" {
			t.Errorf("got %q, %v", got, err)
		}
		_, err := r.client.Call(ctx, "b", "g", 2, nil)
		if refusal, ok := errors.AsType[*calls.Refusal](err); !ok || refusal.Code != 3 || len(refusal.Detail) != calls.MaxDetail {
			t.Errorf("got %v", err)
		}
		if _, err = r.client.Call(ctx, "b", "g", 3, nil); !errors.Is(err, calls.ErrLost) || !strings.Contains(err.Error(), "the disk is gone") {
			t.Errorf("got %v", err)
		}
		for _, n := range []int{0, 1, 60 << 10, 64 << 10, 1 << 20, calls.MaxBody} {
			if got, err := r.client.Call(ctx, "b", "g", 4, long[:n]); err != nil || !bytes.Equal(got, long[:n]) {
				t.Errorf("got %d bytes, %v, want %d", len(got), err, n)
			}
		}
		_, err = r.client.Call(ctx, "b", "g", 5, long)
		wantErr(t, err, calls.ErrLost)
		_, err = r.client.Call(ctx, "b", "g", 4, make([]byte, calls.MaxBody+1))
		wantErr(t, err, calls.ErrInvalid)
		_, err = r.client.Call(ctx, "b", strings.Repeat("g", calls.MaxGroup+1), 4, nil)
		wantErr(t, err, calls.ErrInvalid)
		c, s := &r.client.Stats, &r.server.Stats
		got := [...]uint64{c.Dials.Load(), c.Malformed.Load(), c.Calls.Load(), c.NotSent.Load(), c.Lost.Load(), s.Conns.Load(), s.Calls.Load(), s.Refused.Load(), s.Overloaded.Load()}
		if want := [...]uint64{1, 0, 10, 0, 2, 1, 10, 0, 0}; got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	})
}

// Slow calls do not block other calls, and responses may arrive in any order.
func TestConcurrentCalls(t *testing.T) {
	h := func(_ context.Context, _ string, kind calls.Kind, body []byte) ([]byte, error) {
		time.Sleep(time.Duration(255-kind) * time.Millisecond)
		return bytes.Clone(body), nil
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		start := time.Now()
		var wg sync.WaitGroup
		for i := range 2000 {
			wg.Go(func() {
				body := fmt.Append(nil, i)
				if got, err := r.client.Call(t.Context(), "b", fmt.Sprint("g", i), calls.Kind(i), body); err != nil || !bytes.Equal(got, body) {
					t.Errorf("got %q, %v, want %q", got, err, body)
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took != 255*time.Millisecond {
			t.Errorf("took %v", took)
		}
		if n := r.dials.Load(); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}

// Canceling the caller's context cancels the handler's context.
func TestCancel(t *testing.T) {
	var ends chan time.Duration // made in the bubble, so that waiting for it lets the clock advance
	var start time.Time
	h := func(ctx context.Context, _ string, kind calls.Kind, _ []byte) ([]byte, error) {
		if deadline, ok := ctx.Deadline(); ok && kind == 1 {
			t.Errorf("unexpected deadline %v", deadline)
		}
		<-ctx.Done()
		ends <- time.Since(start)
		return nil, ctx.Err()
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		ends = make(chan time.Duration, 1)
		start = time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		got := r.start(ctx)
		time.Sleep(time.Second)
		cancel()
		wantErr(t, <-got, calls.ErrLost, context.Canceled)
		if at := <-ends; at != time.Second {
			t.Errorf("handler returned after %v, want 1s", at)
		}
		wantErr(t, <-r.start(ctx), calls.ErrNotSent, context.Canceled)
	})
}

// The handler's context expires at the caller's deadline, even if the caller has become
// unreachable.
func TestDeadline(t *testing.T) {
	var ends chan time.Duration // made in the bubble, so that waiting for it lets the clock advance
	var start time.Time
	h := func(ctx context.Context, _ string, _ calls.Kind, _ []byte) ([]byte, error) {
		<-ctx.Done()
		ends <- time.Since(start)
		return nil, ctx.Err()
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		ends = make(chan time.Duration, 1)
		start = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got := r.start(ctx)
		// The handler returns at the same instant as the caller. Isolate the server so
		// that its response cannot win that race.
		r.net.Isolate("b")
		defer r.net.Heal()
		wantErr(t, <-got, calls.ErrLost, context.DeadlineExceeded)
		if at := <-ends; at != time.Second {
			t.Errorf("handler returned after %v, want 1s", at)
		}
	})
}

// A call that is canceled before its request is written is never executed.
func TestCanceledBeforeWriteIsNotDelivered(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		r.net.Cut("a", "b") // the dial blocks
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		first, second := r.start(ctx), r.start(t.Context())
		wantErr(t, <-first, calls.ErrNotSent, context.DeadlineExceeded)
		r.net.Reconnect("a", "b")
		if err := <-second; err != nil {
			t.Error(err)
		}
		if n := r.server.Stats.Calls.Load(); n != 1 {
			t.Errorf("%d calls were executed, want 1", n)
		}
	})
}

// A call redials a broken connection after a backoff that doubles from 50 ms to 1 s.
// Calls during the backoff fail immediately.
func TestBackoff(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		r.mustCall()
		r.stop()
		synctest.Wait()
		for i, pause := range []time.Duration{50, 100, 200, 400, 800, 1000, 1000} {
			pause *= time.Millisecond
			start := time.Now()
			for _, at := range []time.Duration{0, pause - time.Millisecond} {
				time.Sleep(time.Until(start.Add(at)))
				_, err := r.call(t.Context())
				wantErr(t, err, calls.ErrNotSent)
				if n := r.dials.Load(); n != int64(i+1) {
					t.Errorf("%d dials within a backoff of %v, want %d", n, pause, i+1)
				}
			}
			time.Sleep(time.Millisecond)
			if i == 6 {
				r.listen()
				r.mustCall()
				break
			}
			_, err := r.call(t.Context())
			wantErr(t, err, calls.ErrNotSent)
		}
		r.stop()
		synctest.Wait()
		time.Sleep(50 * time.Millisecond) // the successful call reset the backoff
		r.listen()
		r.mustCall()
	})
}

func TestResetBackoff(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		r.mustCall()
		r.stop()
		synctest.Wait()
		r.listen()
		_, err := r.call(t.Context())
		wantErr(t, err, calls.ErrNotSent)
		r.client.ResetBackoff("b")
		r.mustCall()
	})
}

// Both ends close a connection that has calls in flight and receives nothing for 4 s.
func TestSilence(t *testing.T) {
	var ends chan struct{} // made in the bubble, so that waiting for it lets the clock advance
	h := func(ctx context.Context, _ string, kind calls.Kind, _ []byte) ([]byte, error) {
		<-ctx.Done()
		close(ends)
		return nil, ctx.Err()
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		ends = make(chan struct{})
		got := r.start(t.Context())
		time.Sleep(time.Hour) // a slow handler on a healthy connection is not an error
		select {
		case err := <-got:
			t.Fatal(err)
		default:
		}
		r.net.Cut("a", "b")
		start := time.Now()
		wantErr(t, <-got, calls.ErrLost, calls.ErrSilent)
		<-ends
		if took := time.Since(start); took < 2*time.Second || took > 6*time.Second {
			t.Errorf("took %v", took)
		}
		wantErr(t, <-r.ended, calls.ErrSilent)
		r.net.Reconnect("a", "b")
	})
}

// An idle connection sends nothing, and still works an hour later.
func TestIdleIsQuiet(t *testing.T) {
	var written atomic.Int64
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		dial := r.net.Host("c").Dial
		client := calls.NewClient(func(ctx context.Context, node string) (net.Conn, error) {
			conn, err := dial(ctx, node)
			return countedConn{conn, &written}, err
		}, nil)
		call := func() {
			if _, err := client.Call(t.Context(), "b", "g", 1, nil); err != nil {
				t.Error(err)
			}
		}
		call()
		before := written.Load()
		time.Sleep(time.Hour)
		if n := written.Load(); n != before {
			t.Errorf("%d writes in an hour", n-before)
		}
		call()
		if err := client.Close(); err != nil {
			t.Error(err)
		}
		if n := r.server.Stats.Conns.Load(); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}

type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// Closing a connection fails its calls and cancels their handlers.
func TestServerStops(t *testing.T) {
	run(t, block, nil, nil, func(t *testing.T, r *fixture) {
		got := r.start(t.Context())
		r.stop()
		wantErr(t, <-got, calls.ErrLost)
		wantErr(t, <-r.ended)
	})
}

func TestCloseEndsCalls(t *testing.T) {
	run(t, block, nil, nil, func(t *testing.T, r *fixture) {
		got := r.start(t.Context())
		if err := r.client.Close(); err != nil {
			t.Error(err)
		}
		wantErr(t, <-got, calls.ErrLost)
		if err := <-r.ended; err != nil {
			t.Error(err)
		}
	})
	run(t, block, nil, nil, func(t *testing.T, r *fixture) {
		r.net.Cut("a", "b") // the dial never completes
		got := r.start(t.Context())
		if err := r.client.Close(); err != nil {
			t.Error(err)
		}
		wantErr(t, <-got, calls.ErrNotSent)
	})
}

// Both ends close a connection whose handshake does not complete in time.
func TestHandshakeTimeout(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		r.net.SetMTU(testnet.Route{From: "a", To: "b"}, 1) // lets the dial through, but not the handshake
		start := time.Now()
		wantErr(t, <-r.start(t.Context()), calls.ErrNotSent)
		if err := <-r.ended; err == nil {
			t.Error("ServeConn returned nil without a handshake")
		}
		if took := time.Since(start); took != 5*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

func TestOverload(t *testing.T) {
	few := &calls.Options{MaxCalls: 3}
	for name, o := range map[string][2]*calls.Options{"client": {few, nil}, "server": {nil, few}} {
		t.Run(name, func(t *testing.T) {
			run(t, block, o[0], o[1], func(t *testing.T, r *fixture) {
				ctx, cancel := context.WithCancel(t.Context())
				var waiting []<-chan error
				for range 3 {
					waiting = append(waiting, r.start(ctx))
				}
				_, err := r.call(t.Context())
				wantErr(t, err, calls.ErrOverloaded, calls.ErrNotSent)
				if n := r.client.Stats.Overloaded.Load(); n != 1 {
					t.Errorf("Stats.Overloaded = %d, want 1", n)
				}
				cancel()
				for _, got := range waiting {
					wantErr(t, <-got, calls.ErrLost)
				}
				synctest.Wait()
				again, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err = r.call(again)
				wantErr(t, err, calls.ErrLost)
			})
		})
	}
}

func TestBytesAreBounded(t *testing.T) {
	few := &calls.Options{MaxBytes: 1}
	t.Run("client", func(t *testing.T) {
		run(t, echo, few, nil, func(t *testing.T, r *fixture) {
			r.net.Cut("a", "b")
			got := r.start(t.Context())
			_, err := r.call(t.Context())
			wantErr(t, err, calls.ErrOverloaded)
			r.net.Reconnect("a", "b")
			if err := <-got; err != nil {
				t.Error(err)
			}
			r.mustCall()
		})
	})
	t.Run("server", func(t *testing.T) {
		run(t, block, nil, few, func(t *testing.T, r *fixture) {
			ctx, cancel := context.WithCancel(t.Context())
			got := r.start(ctx)
			_, err := r.call(t.Context())
			wantErr(t, err, calls.ErrOverloaded)
			cancel()
			wantErr(t, <-got, calls.ErrLost)
			synctest.Wait()
			again, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err = r.call(again)
			wantErr(t, err, calls.ErrLost)
		})
	})
}

func TestHandshakeClusterID(t *testing.T) {
	id := func(s string) *calls.Options { return &calls.Options{ClusterID: func() string { return s }} }
	for _, c := range []struct {
		client, server string
		want           error
	}{{"", "", nil}, {"x", "", nil}, {"", "x", nil}, {"x", "x", nil}, {"x", "y", calls.ErrCluster}} {
		t.Run(c.client+"-"+c.server, func(t *testing.T) {
			run(t, echo, id(c.client), id(c.server), func(t *testing.T, r *fixture) {
				_, err := r.call(t.Context())
				if c.want == nil {
					if err != nil {
						t.Error(err)
					}
					return
				}
				wantErr(t, err, c.want, calls.ErrNotSent)
				wantErr(t, <-r.ended, c.want)
				_, err = r.call(t.Context())
				wantErr(t, err, c.want, calls.ErrNotSent) // during the backoff: same error, no new dial
				if n := r.dials.Load(); n != 1 {
					t.Errorf("%d dials", n)
				}
				if n := r.server.Stats.Refused.Load(); n != 1 {
					t.Errorf("Stats.Refused = %d, want 1", n)
				}
			})
		})
	}
}

// When cancellations race with responses, no caller receives another call's response.
func TestCancelRacesWithResponse(t *testing.T) {
	h := func(ctx context.Context, _ string, _ calls.Kind, body []byte) ([]byte, error) {
		time.Sleep(time.Millisecond)
		return bytes.Clone(body), nil
	}
	run(t, h, nil, nil, func(t *testing.T, r *fixture) {
		var wg sync.WaitGroup
		for i := range 64 {
			wg.Go(func() {
				for j := range 50 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+(i+j)%2)*time.Millisecond)
					body := fmt.Append(nil, i, j)
					got, err := r.client.Call(ctx, "b", "g", 1, body)
					cancel()
					if err == nil && !bytes.Equal(got, body) {
						t.Errorf("got %q, want %q", got, body)
					}
					if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, calls.ErrLost) {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
	})
}
