package feed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A watch allocates no buffer for changes outside its prefix, because there may be
// thousands of narrow watches.
func TestWatchIgnoresOtherPrefixes(t *testing.T) {
	k := newFakeKeyspace()
	cw := mustWatch(t, k, "mine/", &client.WatchOptions{UpdatesOnly: true})
	defer cw.Close()
	next(t, cw)
	w := cw.(*watch)
	w.at, w.buf = 0, nil
	for i := range watchBuffer {
		put(t, k, fmt.Sprint("others/", i), "v")
	}
	if wait := w.fill(); !wait || cap(w.buf) > 0 {
		t.Errorf("got wait %v with room for %d events, want true with none", wait, cap(w.buf))
	}
}

// follower applies the events of one watch.
type follower struct {
	k      *fakeKeyspace
	prefix string
	w      client.Watch
	seen   map[string]client.Version
	cursor client.Cursor
	skips  bool // the watch may skip versions, so repeated puts and deletes of unseen keys are allowed
}

func (f *follower) open(t fataler, from client.Cursor) {
	w, err := f.k.Watch(context.Background(), f.prefix, &client.WatchOptions{From: from})
	if err != nil {
		t.Fatal(err)
	}
	f.w = w
	if from == "" {
		f.seen = make(map[string]client.Version)
	}
}

type fataler interface {
	Fatal(...any)
	Fatalf(string, ...any)
}

// step applies the next event. It returns false if none is available.
func (f *follower) step(ctx context.Context, t fataler) bool {
	ev, err := f.w.Next(ctx)
	if err != nil {
		if ctx.Err() == nil {
			t.Fatal(err)
		}
		return false
	}
	key := ev.Entry.Key
	if !strings.HasPrefix(key, f.prefix) && key != "" {
		t.Fatalf("watch of %q: got a %s of %q, want keys with that prefix", f.prefix, ev.Type, key)
	}
	before, had := f.seen[key]
	switch ev.Type {
	case client.EventResync:
		clear(f.seen)
	case client.EventPut:
		if before == ev.Entry.Version && !f.skips {
			t.Fatalf("watch of %q: got the same put of %q twice, want it once", f.prefix, key)
		}
		f.seen[key] = ev.Entry.Version
	case client.EventDelete:
		if !had && !f.skips {
			t.Fatalf("watch of %q: got a delete of %q, want none: it was not shown", f.prefix, key)
		}
		delete(f.seen, key)
	}
	if !f.skips && ev.Prev != nil && ev.Cursor != "" && ev.Prev.Version != before {
		t.Fatalf("watch of %q: %s of %q: got prev %v, want %v", f.prefix, ev.Type, key, ev.Prev.Version, before)
	}
	f.cursor = ev.Cursor
	return true
}

func (f *follower) check(t fataler) {
	want := make(map[string]client.Version)
	for e, err := range f.k.List(context.Background(), f.prefix, nil) {
		if err != nil {
			t.Fatal(err)
		}
		want[e.Key] = e.Version
	}
	if !maps.Equal(f.seen, want) {
		t.Fatalf("watch of %q shows %v, the keyspace has %v", f.prefix, f.seen, want)
	}
}

// Watches on nested prefixes converge to the keyspace's state, however slowly they
// read, wherever they reconnect, and whether or not their group's index reaches back
// far enough.
func TestWatchesOfManyPrefixes(t *testing.T) {
	prefixes := []string{"", "a", "a", "a/", "a/1", "b", "b/22", "zzz"}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	rapid.Check(t, func(t *rapid.T) {
		k := newFakeKeyspace()
		defer k.Close()
		k.hub.groupCapacity = minNumbers
		var all []*follower
		for _, p := range prefixes {
			f := &follower{k: k, prefix: p}
			f.open(t, "")
			all = append(all, f)
		}
		some := rapid.Custom(func(t *rapid.T) *follower { return all[rapid.IntRange(0, len(all)-1).Draw(t, "watch")] })
		key := rapid.Custom(func(t *rapid.T) string {
			return rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "head") + rapid.SampledFrom([]string{"", "/", "/1", "/22", "/223"}).Draw(t, "tail")
		})
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				for range rapid.IntRange(1, 3*minNumbers).Draw(t, "times") {
					var err error
					if at := key.Draw(t, "key"); rapid.IntRange(0, 2).Draw(t, "what") == 0 {
						_, err = k.Delete(context.Background(), at, nil)
					} else {
						_, err = k.Put(context.Background(), at, nil, nil)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
			},
			"read": func(t *rapid.T) {
				f := some.Draw(t, "who")
				for range rapid.IntRange(1, 30).Draw(t, "events") {
					if !f.step(over, t) {
						break
					}
				}
			},
			"reopen": func(t *rapid.T) {
				f := some.Draw(t, "who")
				f.w.Close()
				f.open(t, f.cursor)
			},
			"overrun": func(t *rapid.T) {
				k.mu.Lock()
				defer k.mu.Unlock()
				for range rapid.IntRange(1, 100).Draw(t, "changes") {
					if k.log.len() > 0 {
						k.log.dropOldest()
					}
				}
			},
		})
		k.hub.route() // route now rather than wait for the end of the window
		for _, f := range all {
			for f.step(over, t) {
			}
			f.check(t)
			f.w.Close()
		}
		if len(k.hub.groups) > 0 || len(k.hub.lengths) > 0 {
			t.Fatalf("got %d groups of %d lengths after all watches were closed, want none", len(k.hub.groups), len(k.hub.lengths))
		}
	})
}

// No watch misses a wakeup when many readers and writers run concurrently.
func TestWatchesAreWoken(t *testing.T) {
	const rounds, writers = 300, 3
	k := newFakeKeyspace()
	defer k.Close()
	var wg sync.WaitGroup
	var left atomic.Int64
	for i := range 20 {
		f := &follower{k: k, prefix: []string{"", "w", "w/1", "w/2/"}[i%4]}
		f.open(t, "")
		left.Add(1)
		wg.Go(func() {
			defer left.Add(-1)
			defer f.w.Close()
			ends := 0
			for ends < writers {
				ev, err := f.w.Next(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				if ev.Type == client.EventPut && strings.HasSuffix(ev.Entry.Key, "/end") {
					ends++
				}
			}
		})
	}
	for i := range writers {
		wg.Go(func() {
			for n := range rounds {
				put(t, k, fmt.Sprintf("w/%d/%d", i, n%7), "v")
			}
			for _, p := range []string{"w/1", "w/2/"} { // every watch receives one end marker per writer
				put(t, k, fmt.Sprintf("%s%d/end", p, i), "v")
			}
		})
	}
	wg.Wait()
	if left.Load() != 0 {
		t.Errorf("got %d watches that did not end, want 0", left.Load())
	}
}

// Each change arrives just as the readers of the previous one go to sleep, and no later
// change can mask a lost wakeup.
func TestNoWatchSleepsThroughTheOnlyChange(t *testing.T) {
	const readers = 3
	rounds := tier.Size(1_000, 20_000)
	k := newFakeKeyspace()
	defer k.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	seen := make(chan struct{}, readers)
	for i := range readers {
		w, err := k.Watch(ctx, []string{"", "k"}[i%2], &client.WatchOptions{UpdatesOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		next(t, w)
		wg.Go(func() {
			defer w.Close()
			for range rounds {
				if _, err := w.Next(ctx); err != nil {
					return
				}
				seen <- struct{}{}
			}
		})
	}
	for n := range rounds {
		put(t, k, "k", "v")
		for range readers {
			select {
			case <-seen:
			case <-ctx.Done():
				t.Fatalf("change %d: got no event in some watch, want one in each", n)
			}
		}
	}
}

// bufferedBytes returns the size of the keys and values that w has buffered for its
// reader.
func (w *watch) bufferedBytes() (bytes int) {
	for _, ev := range w.buf[w.at:] {
		bytes += len(ev.Entry.Key) + len(ev.Entry.Value)
		if ev.Prev != nil {
			bytes += len(ev.Prev.Value)
		}
	}
	return bytes
}

// A watch with a stalled reader buffers little, regardless of the number and size of
// the changes. Once it has missed changes, it delivers a resync.
func TestStalledWatchIsBounded(t *testing.T) {
	const bound = 1 << 20
	k := newFakeKeyspace()
	defer k.Close()
	big := strings.Repeat("v", 64<<10)
	for i := range 3 * pageKeys {
		put(t, k, fmt.Sprintf("k%03d", i), big)
	}
	cw := mustWatch(t, k, "", nil)
	defer cw.Close()
	w := cw.(*watch)
	for i := range 3 * pageKeys { // stall repeatedly during the snapshot
		if ev := next(t, cw); ev.Type == client.EventSynced {
			t.Fatalf("got synced after %d entries, want %d first", i, 3*pageKeys)
		}
		for j := range 5 { // mostly overwrite keys that have already been delivered
			put(t, k, fmt.Sprintf("k%03d", (i+j)/2), big)
		}
		if n := w.bufferedBytes(); n > bound {
			t.Fatalf("in the snapshot: got %d bytes held, want at most %d", n, bound)
		}
	}
	for next(t, cw).Type != client.EventSynced {
	}
	for i := range watchBuffer + 10 {
		put(t, k, fmt.Sprint("k", i), "v")
	}
	next(t, cw)
	for i := range MaxChanges + 1 {
		put(t, k, fmt.Sprint("k", i%100), "v")
	}
	if len(w.buf) > 0 {
		t.Errorf("got %d events held, want none", len(w.buf))
	}
	if ev := next(t, cw); ev.Type != client.EventResync {
		t.Errorf("got %+v, want a resync", ev)
	}
}

// A watch that has fallen behind the log receives each key's newest state from the
// backlog, without duplicates. This holds for all keys, for a prefix, and in the middle
// of a snapshot.
func TestLateWatchSkipsVersions(t *testing.T) {
	for _, c := range []struct {
		name, prefix string
		o            *client.WatchOptions
		before       int // events consumed before the watch stalls
	}{
		{"all", "", &client.WatchOptions{UpdatesOnly: true}, 1},
		{"some", "k1", &client.WatchOptions{UpdatesOnly: true}, 1},
		{"in a snapshot", "", nil, pageKeys + 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := newFakeKeyspace()
			defer k.Close()
			const keys, every = 4 * pageKeys, 10_000
			want, got := make(map[string]string), make(map[string]string)
			write := func(i int) {
				key := fmt.Sprintf("k%04d", i%keys)
				put(t, k, key, fmt.Sprint(i))
				if strings.HasPrefix(key, c.prefix) {
					want[key] = fmt.Sprint(i)
				}
			}
			for i := range keys {
				write(i)
			}
			w := mustWatch(t, k, c.prefix, c.o)
			defer w.Close()
			events := 0
			take := func() {
				ev := next(t, w)
				if ev.Type == client.EventResync {
					t.Fatalf("got a resync after %d events, want none", events)
				}
				if events++; ev.Type == client.EventPut {
					got[ev.Entry.Key] = string(ev.Entry.Value)
				}
			}
			for range c.before {
				take()
			}
			for i := range MaxChanges + 3*keys {
				write(i)
				if i%every == 0 {
					k.fillBacklog()
				}
			}
			put(t, k, c.prefix+"~", "end")
			for got[c.prefix+"~"] != "end" {
				take()
			}
			delete(got, c.prefix+"~")
			if !maps.Equal(got, want) {
				t.Errorf("got %d keys that differ from %d", len(got), len(want))
			}
			if most := 3*keys + every; events > most {
				t.Errorf("%d events, want %d at most", events, most)
			}
		})
	}
}

// A prefix's group retains at most maxNumbers change numbers, and the empty prefix's
// group retains none.
func TestGroupIsBounded(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	for _, prefix := range []string{"", "k"} {
		w := mustWatch(t, k, prefix, nil)
		defer w.Close()
	}
	for i := range 3 * maxNumbers {
		put(t, k, fmt.Sprint("k", i%100), "v")
	}
	k.hub.route() // under load, routing is left to a goroutine that may not have run yet
	if nums := k.hub.groups[""].numbers.Load(); nums != nil {
		t.Errorf("the group of all: got %d numbers, want none", len(nums.at))
	}
	if n := len(k.hub.groups["k"].numbers.Load().at); n != maxNumbers {
		t.Errorf("a group keeps %d numbers, want %d", n, maxNumbers)
	}
}

// A map maintained from a watch ends up equal to the store, even if the watch stalls,
// falls behind the log or reconnects.
func TestWatchFollowsTheStore(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := newFakeKeyspace()
		ctx := context.Background()
		var w client.Watch
		var cursor client.Cursor
		seen := make(map[string]string)
		open := func() {
			var err error
			if w, err = k.Watch(ctx, "k", &client.WatchOptions{From: cursor}); err != nil {
				t.Fatal(err)
			}
			if cursor == "" {
				clear(seen)
			}
		}
		step := func(ctx context.Context) bool {
			ev, err := w.Next(ctx)
			if errors.Is(err, context.Canceled) {
				return false
			}
			if err != nil {
				t.Fatal(err)
			}
			if ev.Cursor != "" || ev.Type == client.EventResync {
				cursor = ev.Cursor
			}
			switch ev.Type {
			case client.EventResync:
				clear(seen)
			case client.EventPut:
				if old, ok := seen[ev.Entry.Key]; ok && old >= string(ev.Entry.Value) {
					t.Fatalf("%q: got version %s after %s, want a later one", ev.Entry.Key, ev.Entry.Value, old)
				}
				seen[ev.Entry.Key] = string(ev.Entry.Value)
			case client.EventDelete:
				if _, ok := seen[ev.Entry.Key]; !ok {
					t.Fatalf("got a delete of %q, want none: it was not shown", ev.Entry.Key)
				}
				delete(seen, ev.Entry.Key)
			}
			return true
		}
		open()
		ready, cancel := context.WithCancel(ctx) // a canceled context makes Next non-blocking
		cancel()
		n := 0
		write := func(times int) {
			for range times {
				key := fmt.Sprintf("k%03d", rapid.IntRange(0, 300).Draw(t, "key"))
				if rapid.IntRange(0, 3).Draw(t, "what") == 0 {
					if _, err := k.Delete(ctx, key, nil); err != nil {
						t.Fatal(err)
					}
					continue
				}
				n++
				if _, err := k.Put(ctx, key, fmt.Appendf(nil, "%08d", n), nil); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"write": func(*rapid.T) { write(20) },
			"read": func(t *rapid.T) {
				for range rapid.IntRange(1, 200).Draw(t, "events") {
					if !step(ready) {
						break
					}
				}
			},
			"reconnect": func(*rapid.T) { w.Close(); open() },
			"overrun": func(*rapid.T) { // drop everything from the log
				k.mu.Lock()
				for k.log.len() > 0 {
					k.log.dropOldest()
				}
				k.mu.Unlock()
			},
		})
		const last = "k~"
		if _, err := k.Put(ctx, last, []byte("end"), nil); err != nil {
			t.Fatal(err)
		}
		for seen[last] == "" {
			step(ctx)
		}
		want := make(map[string]string)
		for e, err := range k.List(ctx, "k", nil) {
			if err != nil {
				t.Fatal(err)
			}
			want[e.Key] = string(e.Value)
		}
		if !maps.Equal(seen, want) {
			t.Fatalf("watch shows %d keys, store %d", len(seen), len(want))
		}
	})
}
