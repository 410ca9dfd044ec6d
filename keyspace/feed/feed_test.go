package feed

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/btree"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// pageKeys is the number of keys in one snapshot page of a fakeKeyspace.
const pageKeys = 128

// A fakeKeyspace is a minimal keyspace with a Feed and one cell per key.
type fakeKeyspace struct {
	*Feed
	mu     sync.Mutex // protects the fields below
	cells  btree.Map[string, *crdt.Cell]
	seq    uint64
	causal atomic.Bool
}

func newFakeKeyspace() *fakeKeyspace {
	b := new(fakeKeyspace)
	b.Feed = New(&b.mu, b)
	return b
}

func (b *fakeKeyspace) Entry(c *crdt.Cell) client.Entry {
	e := client.Entry{Key: c.Key, Value: c.Value, Version: client.Version{Inc: uint64(c.Dot.Inc), Seq: c.Dot.Seq}}
	if c.Kind == crdt.KindCounter {
		e.Type = client.TypeCounter
	}
	return e
}

func (b *fakeKeyspace) Page(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string, more bool) {
	n := 0
	b.cells.Ascend(from, func(key string, c *crdt.Cell) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		if n++; n > pageKeys {
			next, more = key, true
			return false
		}
		cells = append(cells, c)
		return true
	})
	return cells, next, more
}

func (b *fakeKeyspace) Causal() bool { return b.causal.Load() }

func (b *fakeKeyspace) set(kind crdt.Kind, key string, value []byte) client.Version {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.seq++
	c := &crdt.Cell{Key: key, Value: value, Kind: kind, Dot: crdt.Dot{Inc: 1, Seq: b.seq}}
	old, _ := b.cells.Set(key, c)
	b.Tell(Change{Prev: old, Next: c, Gone: old != nil})
	return b.Entry(c).Version
}

func (b *fakeKeyspace) Put(_ context.Context, key string, value []byte, _ *client.PutOptions) (client.Version, error) {
	return b.set(crdt.KindRegister, key, value), nil
}

func (b *fakeKeyspace) Delete(_ context.Context, key string, _ *client.DeleteOptions) (client.Deletion, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old, ok := b.cells.Delete(key)
	if ok {
		b.Tell(Change{Prev: old, Gone: true})
	}
	return client.Deletion{Deleted: ok}, nil
}

func (b *fakeKeyspace) Watch(_ context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Feed.Watch(prefix, o)
}

func (b *fakeKeyspace) List(_ context.Context, prefix string, _ *client.ListOptions) iter.Seq2[client.Entry, error] {
	return func(yield func(client.Entry, error) bool) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.cells.Ascend(prefix, func(key string, c *crdt.Cell) bool {
			return strings.HasPrefix(key, prefix) && yield(b.Entry(c), nil)
		})
	}
}

// Close ends the watches and waits for the goroutines of the Feed.
func (b *fakeKeyspace) Close() {
	b.mu.Lock()
	b.Feed.Close()
	b.mu.Unlock()
	b.Wait()
}

func put(t *testing.T, b *fakeKeyspace, key, value string) {
	t.Helper()
	b.set(crdt.KindRegister, key, []byte(value))
}

func mustWatch(t *testing.T, k *fakeKeyspace, prefix string, o *client.WatchOptions) client.Watch {
	t.Helper()
	w, err := k.Watch(t.Context(), prefix, o)
	if err != nil {
		t.Fatalf("watch %q: %v", prefix, err)
	}
	return w
}

func next(t *testing.T, w client.Watch) client.Event {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ev, err := w.Next(ctx)
	if err != nil {
		t.Fatalf("next: %v", err)
	}
	return ev
}

// A watch resumes only from a cursor that this feed issued. Other well-formed cursors
// cause a resync.
func TestCursors(t *testing.T) {
	b := newFakeKeyspace()
	defer b.Close()
	for range 3 {
		put(t, b, "k", "v")
	}
	for _, tt := range []struct {
		cursor string
		want   string
	}{
		{b.id + "-1", "put"},
		{b.id + "-4", "resync"}, // in the future
		{"00ff-1", "resync"},    // from another feed
		{"k-1", "error"},
		{b.id, "error"},
	} {
		got := "error"
		if w, err := b.Watch(t.Context(), "", &client.WatchOptions{From: client.Cursor(tt.cursor)}); err == nil {
			got = fmt.Sprint(next(t, w).Type)
			w.Close()
		}
		if got != tt.want {
			t.Errorf("cursor %q: got %s, want %s", tt.cursor, got, tt.want)
		}
	}
}

// fillBacklog copies all changes so far into the backlog. It routes them first, because
// under load the hub leaves routing to a goroutine that may not have run yet.
func (k *fakeKeyspace) fillBacklog() {
	k.hub.route()
	k.hub.sched.gather(k.hub.routed.Load())
}
