package calls_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A sequencer takes the calls of kind 1 and holds them until the test answers them.
type sequencer struct {
	handlerFunc
	mu    sync.Mutex // protects the fields below
	taken []func([]byte, error)
	order []string
}

func (s *sequencer) Take(_ string, kind calls.Kind, body []byte, answer func([]byte, error)) bool {
	if kind != 1 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken = append(s.taken, answer)
	s.order = append(s.order, string(body))
	return true
}

// runSequenced is like run, with s as the server's handler.
func runSequenced(t *testing.T, s *sequencer, server *calls.Options, test func(t *testing.T, r *fixture)) {
	t.Helper()
	run(t, s.handlerFunc, nil, server, func(t *testing.T, r *fixture) {
		r.server = calls.NewServer(s, server)
		test(t, r)
	})
}

// Calls made with Start arrive in order and do not block other calls. Their callbacks
// run when the server answers.
func TestStart(t *testing.T) {
	const n = 100
	s := &sequencer{handlerFunc: echo}
	runSequenced(t, s, nil, func(t *testing.T, r *fixture) {
		var got []string
		for i := range n {
			body := fmt.Append(nil, i)
			if err := r.client.Start("b", "g", 1, body, func(answer []byte, err error) { got = append(got, fmt.Sprint(string(answer), err)) }); err != nil {
				t.Fatal(err)
			}
			clear(body) // Start must not retain body
		}
		answer, err := r.client.Call(t.Context(), "b", "g", 2, []byte("beside"))
		if err != nil || string(answer) == "" {
			t.Fatalf("call that bypasses the sequencer: %q, %v", answer, err)
		}
		synctest.Wait()
		for i, body := range s.order {
			if body != fmt.Sprint(i) {
				t.Fatalf("call %d was %q", i, body)
			}
		}
		if len(s.order) != n || len(got) != 0 {
			t.Fatalf("%d calls arrived, %d were answered", len(s.order), len(got))
		}
		for i := range s.taken {
			if i%2 == 0 {
				s.taken[i]([]byte("done"), nil)
			} else {
				s.taken[i](nil, &calls.Refusal{Code: 3, Detail: "no"})
			}
		}
		synctest.Wait()
		if len(got) != n || got[0] != "done<nil>" || got[1] != "refused with code 3: no" {
			t.Fatalf("got %d, %q", len(got), got)
		}
	})
}

// A promptSequencer answers calls of kind 1 inside Take, on the reader goroutine.
type promptSequencer struct{ handlerFunc }

func (promptSequencer) Take(_ string, kind calls.Kind, body []byte, answer func([]byte, error)) bool {
	if kind == 1 {
		answer(body, nil)
	}
	return kind == 1
}

// A Sequencer may answer inside Take, even when the responses overflow the send buffer.
func TestAnswerInsideTake(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		r.server = calls.NewServer(promptSequencer{echo}, nil)
		const n = 40
		body := bytes.Repeat([]byte("x"), 100<<10)
		flow := testnet.Route{From: "b", To: "a", Traffic: testnet.Replies}
		r.mustCallUnsequenced()
		r.net.Block(flow)
		answered := 0
		for range n {
			if err := r.client.Start("b", "g", 1, body, func(answer []byte, err error) {
				if err == nil && bytes.Equal(answer, body) {
					answered++
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		r.net.Unblock(flow)
		synctest.Wait()
		if answered != n {
			t.Errorf("%d of %d calls were answered", answered, n)
		}
	})
}

// When the connection closes, every call made with Start fails, in order.
func TestStartedCallsFailWhenConnectionCloses(t *testing.T) {
	s := &sequencer{handlerFunc: echo}
	runSequenced(t, s, nil, func(t *testing.T, r *fixture) {
		var got []int
		for i := range 20 {
			err := r.client.Start("b", "g", 1, nil, func(_ []byte, err error) {
				wantErr(t, err, calls.ErrLost, io.EOF)
				got = append(got, i)
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		r.stop()
		synctest.Wait()
		for i, n := range got {
			if i != n {
				t.Fatalf("callbacks ran in the order %v", got)
			}
		}
		if len(got) != 20 || r.client.Stats.Lost.Load() != 20 {
			t.Fatalf("%d callbacks ran and Stats.Lost = %d, want 20 of each", len(got), r.client.Stats.Lost.Load())
		}
		for _, answer := range s.taken {
			answer([]byte("too late"), nil) // answering on a closed connection is harmless
		}
		if err := r.client.Start("b", "g", 1, nil, func([]byte, error) { t.Error("callback ran although Start failed") }); !errors.Is(err, calls.ErrNotSent) {
			t.Fatalf("got %v during the reconnect backoff, want ErrNotSent", err)
		}
		r.listen()
	})
}

// Calls held by a Sequencer count toward MaxCalls.
func TestSequencedCallsAreBounded(t *testing.T) {
	s := &sequencer{handlerFunc: echo}
	runSequenced(t, s, &calls.Options{MaxCalls: 5}, func(t *testing.T, r *fixture) {
		overloaded := 0
		for range 8 {
			if err := r.client.Start("b", "g", 1, nil, func(_ []byte, err error) {
				if errors.Is(err, calls.ErrOverloaded) {
					overloaded++
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if len(s.taken) != 5 || overloaded != 3 {
			t.Fatalf("%d taken, %d overloaded", len(s.taken), overloaded)
		}
		for _, answer := range s.taken {
			answer(nil, nil)
		}
		r.mustCallUnsequenced()
	})
}

// mustCallUnsequenced makes a call that the sequencer does not take, and fails the test
// if it returns an error.
func (r *fixture) mustCallUnsequenced() {
	r.t.Helper()
	if _, err := r.client.Call(r.t.Context(), "b", "g", 2, nil); err != nil {
		r.t.Fatal(err)
	}
}

// A dead connection is detected even if every call times out sooner than
// Options.Silence.
func TestSilenceWithShortCalls(t *testing.T) {
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		ended := 0
		r.client = calls.NewClient(r.net.Host("a").Dial, &calls.Options{Ended: func(node string) { ended++ }})
		r.mustCall()
		r.net.Cut("a", "b")
		r.net.Reconnect("a", "b")
		begin := time.Now()
		for time.Since(begin) < 10*time.Second {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			_, err := r.call(ctx)
			cancel()
			if err == nil {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(begin); took > 5*time.Second || ended != 1 {
			t.Errorf("first response after %v and %d closed connections, want at most 5s and 1", took, ended)
		}
	})
}
