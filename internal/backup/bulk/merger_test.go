package bulk

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// A stubCaller answers each update with the result of its function.
type stubCaller struct {
	client.Caller
	update func(changes []client.Change) error
}

func (c stubCaller) Call(_ context.Context, call *client.Call) (client.Reply, error) {
	return client.Reply{}, c.update(call.Steps)
}

// mergeInto writes n keys into an empty keyspace whose updates are answered by update.
func mergeInto(ctx context.Context, n int, update func([]client.Change) error) (*Merger, error) {
	conn := &Conn{Caller: stubCaller{update: update}}
	m := &Merger{Target: &Target{Conn: conn, Keyspace: client.NewKeyspace(conn, "net"), Absent: true}}
	chunks := func(yield func([]client.Change, error) bool) {
		for i := range n {
			if !yield([]client.Change{{Verb: client.VerbPut, Key: fmt.Sprintf("%06d", i)}}, nil) {
				return
			}
		}
	}
	return m, m.Run(ctx, m.Contents(ctx), GroupByKey(chunks), n)
}

func TestMergerRetriesWhenOverloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		refusals := 2
		m, err := mergeInto(t.Context(), 1, func([]client.Change) error {
			if refusals > 0 {
				refusals--
				return client.ErrOverloaded
			}
			return nil
		})
		if err != nil || m.Put != 1 || refusals > 0 {
			t.Errorf("got %v and %d keys with %d rejections left", err, m.Put, refusals)
		}
	})
}

// A Merger stops soon after a batch has failed, and counts exactly the keys that it has written.
func TestMergerStopsAtFirstError(t *testing.T) {
	t.Parallel()
	const total = 3 * maxBatchesInFlight * client.MaxUpdateChanges
	var written atomic.Int64
	m, err := mergeInto(t.Context(), total, func(changes []client.Change) error {
		if changes[0].Key == "000000" {
			return client.ErrFull
		}
		written.Add(int64(len(changes)))
		return nil
	})
	if !errors.Is(err, client.ErrFull) || m.Put != int(written.Load()) || m.Put > total/2 {
		t.Errorf("got %v after %d of %d keys, of which %d were counted; want %v soon", err, written.Load(), total, m.Put, client.ErrFull)
	}
}
