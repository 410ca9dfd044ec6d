package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/op"
)

// A slowReplica is a node with one strong keyspace, whose linearizable reads wait for a
// value on confirm. Every key but "missing" has its own name as its value.
type slowReplica struct {
	client.Caller
	confirm chan struct{}
	views   atomic.Int32 // calls of ReadKeys
}

func (r *slowReplica) Call(ctx context.Context, c *client.Call) (reply client.Reply, err error) {
	if op.IsNonBlocking(ctx) {
		return client.Reply{Document: r}, op.ErrWouldBlock
	}
	get, err := r.ReadKeys(ctx)
	if err == nil {
		reply.Entry, err = get(c.Key)
	}
	return reply, err
}

func (r *slowReplica) ReadKeys(ctx context.Context) (func(string) (client.Entry, error), error) {
	r.views.Add(1)
	select {
	case <-r.confirm:
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", client.ErrNoQuorum, ctx.Err())
	}
	return func(key string) (client.Entry, error) {
		if key == "missing" {
			return client.Entry{}, client.ErrNotFound
		}
		return client.Entry{Key: key, Value: []byte(key)}, nil
	}, nil
}

// withSlowReplica runs test with a connection to a slowReplica, and then checks that the
// connection has released all its requests.
func withSlowReplica(t *testing.T, test func(t *testing.T, r *slowReplica, c rawConn)) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowReplica{confirm: make(chan struct{})}
		s, ln := New(r, Options{}), listen(t)
		go s.Serve(ln)
		defer s.Shutdown(t.Context())
		c := rawDial(t, ln.Addr().String())
		test(t, r, c)
		c.Close()
		s.conns.Wait()
		if n := s.inflightBytes.Used(); n != 0 {
			t.Errorf("%d bytes are still in flight", n)
		}
	})
}

func getFrame(t *testing.T, id uint64, key string, timeout time.Duration) []byte {
	return requestOf(t, wire.Head{ID: id, Timeout: timeout}, &client.Call{Op: client.OpGet, Keyspace: "s", Key: key})
}

func TestGetsThatArriveTogetherShareAView(t *testing.T) {
	withSlowReplica(t, func(t *testing.T, r *slowReplica, c rawConn) {
		// The incomplete frame at the end must not delay the Gets before it. It must not use
		// their view either, because that was requested before the frame arrived.
		late := getFrame(t, 4, "late", 0)
		c.write(t, slices.Concat(getFrame(t, 1, "a", 0), getFrame(t, 2, "missing", 0), getFrame(t, 3, "b", 0), late[:len(late)-1]))
		synctest.Wait()
		if n := r.views.Load(); n != 1 {
			t.Fatalf("three Gets requested %d views, want 1", n)
		}
		c.write(t, late[len(late)-1:])
		synctest.Wait()
		r.confirm <- struct{}{}
		for id := range uint64(3) {
			if got := c.receive(t); got.ID != id+1 || (got.Type == wire.Error) != (got.ID == 2) {
				t.Errorf("reply %d: got %+v", id+1, got)
			}
		}
		r.confirm <- struct{}{}
		if got := c.receive(t); got.ID != 4 || got.Type == wire.Error {
			t.Errorf("got %+v, want the reply to the late Get", got)
		}
	})
}

func TestGetsOfABatchKeepTheirOwnTimeouts(t *testing.T) {
	withSlowReplica(t, func(t *testing.T, r *slowReplica, c rawConn) {
		start := time.Now()
		expect := func(id uint64, fails bool, after time.Duration) {
			t.Helper()
			if got := c.receive(t); got.ID != id || (got.Type == wire.Error) != fails || time.Since(start) != after {
				t.Fatalf("got %+v after %v, want reply %d after %v", got, time.Since(start), id, after)
			}
		}
		c.write(t, slices.Concat(getFrame(t, 1, "a", 3*time.Second), getFrame(t, 2, "b", 100*time.Millisecond), getFrame(t, 3, "c", 0)))
		expect(2, true, 100*time.Millisecond)
		expect(1, true, 3*time.Second)
		r.confirm <- struct{}{}
		expect(3, false, 3*time.Second)

		start = time.Now()
		c.write(t, slices.Concat(getFrame(t, 4, "a", 0), getFrame(t, 5, "b", 0)))
		c.signal(t, wire.Head{ID: 5, Type: wire.Cancel})
		expect(5, true, maxSharedWait)
	})
}

// The replies to a batch are passed to the sender in several parts if they are large.
func TestEveryGetOfALargeBatchIsAnswered(t *testing.T) {
	withSlowReplica(t, func(t *testing.T, r *slowReplica, c rawConn) {
		const keyBytes = 1000 // a reply has the key twice
		const gets = maxSharedReplies / keyBytes
		close(r.confirm)
		var frames []byte
		for id := range uint64(gets) {
			frames = append(frames, getFrame(t, id+1, strings.Repeat("k", keyBytes), 0)...)
		}
		c.write(t, frames)
		answered := map[uint64]bool{}
		for range gets {
			got := c.receive(t)
			if got.Type != wire.Found || answered[got.ID] {
				t.Fatalf("got %+v after %d replies", got, len(answered))
			}
			answered[got.ID] = true
		}
	})
}
