package redis

import (
	"bufio"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A busyKeyspace rejects a given number of puts with a given error.
type busyKeyspace struct {
	client.Keyspace
	err  error
	left int
	puts int
}

// Put implements client.Keyspace.
func (k *busyKeyspace) Put(context.Context, string, []byte, *client.PutOptions) (v client.Version, err error) {
	if k.puts++; k.puts <= k.left {
		err = k.err
	}
	return v, err
}

// A limitError is an error caused by a keyspace's settings.
type limitError struct{ error }

func (b limitError) Unwrap() error { return b.error }
func (limitError) BySettings()     {}

// A command is retried while the node is overloaded, and fails if that lasts too long.
func TestBusyNode(t *testing.T) {
	for _, c := range []struct {
		name   string
		err    error
		left   int // number of puts to reject
		want   string
		puts   int // expected attempts; 0 means many
		atMost time.Duration
	}{
		{"for a moment", client.ErrOverloaded, 5, "+OK", 6, time.Second},
		{"indefinitely", client.ErrOverloaded, 1 << 30, "-TRYAGAIN", 0, 10 * time.Second},
		{"and may have written", fmt.Errorf("%w: %w", client.ErrUnknownOutcome, client.ErrOverloaded), 1, "-ERR", 1, 0},
		{"by its settings", limitError{client.ErrOverloaded}, 1, "-TRYAGAIN", 1, 0},
		{"and full", client.ErrFull, 1, "-OOM", 1, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				keyspace := &busyKeyspace{err: c.err, left: c.left}
				near := connect(t, newFakeServer(t, &fakeNode{keyspace}))
				begun := time.Now()
				fmt.Fprint(near, "SET a 1\r\n")
				got, err := bufio.NewReader(near).ReadString('\n')
				if err != nil || !strings.HasPrefix(got, c.want) {
					t.Errorf("got %q and %v, want %s", got, err, c.want)
				}
				if c.puts != 0 && keyspace.puts != c.puts {
					t.Errorf("got %d puts, want %d", keyspace.puts, c.puts)
				}
				if took := time.Since(begun); took > c.atMost {
					t.Errorf("it took %v, want at most %v", took, c.atMost)
				}
			})
		})
	}
}

// Stop interrupts commands that are waiting for an overloaded node.
func TestStopInterruptsRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(t, &fakeNode{&busyKeyspace{err: client.ErrOverloaded, left: 1 << 30}})
		near := connect(t, s)
		fmt.Fprint(near, "SET a 1\r\n")
		synctest.Wait()
		begun := time.Now()
		go s.Stop(t.Context())
		if got, err := bufio.NewReader(near).ReadString('\n'); err != nil || !strings.HasPrefix(got, "-TRYAGAIN") || !time.Now().Equal(begun) {
			t.Errorf("got %q and %v after %v, want TRYAGAIN at once", got, err, time.Since(begun))
		}
	})
}
