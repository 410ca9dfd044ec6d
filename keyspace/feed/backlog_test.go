package feed

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// Reading the backlog from any change that it covers, and then the log, yields changes
// in ascending order and ends in the keyspace's state. The backlog covers everything
// that it has not explicitly dropped.
func TestBacklogConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := newFakeKeyspace()
		defer k.Close()
		b := newBacklog(1)
		shown := make(map[string]string)
		states := []map[string]string{maps.Clone(shown)} // the state after each change
		keys := rapid.IntRange(1, 2*pageChanges).Draw(t, "keys")
		for range rapid.IntRange(1, 12).Draw(t, "rounds") {
			deletes := rapid.IntRange(0, 3).Draw(t, "deletes of 4")
			for i := range rapid.IntRange(0, 3*pageChanges).Draw(t, "changes") {
				key := fmt.Sprint(i * 7919 % keys)
				if _, there := shown[key]; there && i%4 < deletes {
					if _, err := k.Delete(t.Context(), key, nil); err != nil {
						t.Fatal(err)
					}
					delete(shown, key)
				} else {
					shown[key] = fmt.Sprint(len(states))
					if _, err := k.Put(t.Context(), key, []byte(shown[key]), nil); err != nil {
						t.Fatal(err)
					}
				}
				states = append(states, maps.Clone(shown))
			}
			if !b.gather(&k.log, k.log.last.Load()) {
				t.Fatal("gather: got false, want true: the log has not dropped anything")
			}
			if rapid.IntRange(0, 4).Draw(t, "forget") == 0 && b.since.Load() < b.until.Load() {
				b.dropOldest()
			}
			last := k.log.last.Load()
			from := rapid.Uint64Range(1, last+1).Draw(t, "from")
			got, ok := follow(t, k, b, from, maps.Clone(states[from-1]))
			if known := from >= b.since.Load(); ok != known {
				t.Fatalf("change %d is known: got %v, want %v: the backlog begins at %d", from, ok, known, b.since.Load())
			}
			if ok && !maps.Equal(got, shown) {
				t.Fatalf("from change %d of %d on: got %v, want %v", from, last, got, shown)
			}
		}
		live := 0
		for i := range b.pages {
			if b.pages[i].Load() != nil {
				live++
			}
		}
		if live != b.numPages || len(b.newest) > keys {
			t.Fatalf("got %d pages and %d keys, want %d pages and at most %d keys", b.numPages, len(b.newest), live, keys)
		}
	})
}

// follow applies the changes from n onward to state, first from b and then from the
// log.
func follow(t *rapid.T, k *fakeKeyspace, b *backlog, n uint64, state map[string]string) (map[string]string, bool) {
	apply := func(ev client.Event) {
		if ev.Type == client.EventPut {
			state[ev.Entry.Key] = string(ev.Entry.Value)
		} else {
			delete(state, ev.Entry.Key)
		}
	}
	for n < b.until.Load() {
		page, next, ok := b.read(k.Feed, n)
		if !ok {
			return nil, false
		}
		for i, e := range page {
			if i > 0 && e.number <= page[i-1].number || e.number >= next {
				t.Fatalf("got change %d at %d of a page that ends before %d, want ascending numbers", e.number, i, next)
			}
			if e.number >= n {
				apply(e.Event)
			}
		}
		n = next
	}
	for ; n <= k.log.last.Load(); n++ {
		c, _, _ := k.log.at(n)
		var ev client.Event
		k.event(&ev, n, c)
		apply(ev)
	}
	return state, n >= b.since.Load()
}

// lateWatch returns a watch on prefix that has consumed everything in a newly filled
// backlog.
func lateWatch(t *testing.T, k *fakeKeyspace, prefix string, o *client.WatchOptions) client.Watch {
	w := mustWatch(t, k, prefix, o)
	t.Cleanup(func() { w.Close() })
	next(t, w)
	const changes = 4 * pageChanges
	for i := range changes {
		put(t, k, fmt.Sprint("k", i), "v")
	}
	k.fillBacklog()
	for range changes {
		next(t, w)
	}
	return w
}

// overrun writes enough data to push all earlier changes out of the log.
func overrun(t *testing.T, k *fakeKeyspace) {
	big := strings.Repeat("v", 64<<10)
	for i := range maxLogBytes / len(big) {
		put(t, k, fmt.Sprint("k", i%10), big)
	}
}

// A watch whose next change is in the gap between the backlog and the log gets a
// resync.
func TestLateWatchBehindTheBacklog(t *testing.T) {
	for _, prefix := range []string{"", "k"} {
		k := newFakeKeyspace()
		defer k.Close()
		w := lateWatch(t, k, prefix, &client.WatchOptions{UpdatesOnly: true})
		overrun(t, k)
		if ev := next(t, w); ev.Type != client.EventResync {
			t.Errorf("watch of %q: got a %s, want a resync", prefix, ev.Type)
		}
	}
}

// A watch that stalls in the backlog buffers a bounded number of bytes, as it does in
// the log.
func TestLateWatchIsBounded(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	cw := lateWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
	big := strings.Repeat("v", 64<<10)
	for i := range 2 * maxLogBytes / len(big) {
		put(t, k, fmt.Sprint("k", i), big)
		if i%pageChanges == 0 {
			k.fillBacklog()
		}
	}
	w := cw.(*watch)
	for i := range 3 * pageChanges {
		if ev := next(t, cw); ev.Entry.Key != fmt.Sprint("k", i) {
			t.Fatalf("event %d: got a %s of %q, want k%d", i, ev.Type, ev.Entry.Key, i)
		}
		if n := w.bufferedBytes(); n > 2*watchBytes {
			t.Fatalf("got %d bytes held, want at most %d", n, 2*watchBytes)
		}
	}
}

// A watch that filters by type must learn that a key changed type. If it has missed
// that change, it gets a resync.
func TestLateWatchOfOneType(t *testing.T) {
	for _, prefix := range []string{"", "k"} {
		k := newFakeKeyspace()
		defer k.Close()
		w := lateWatch(t, k, prefix, &client.WatchOptions{UpdatesOnly: true, Types: []client.Type{client.TypeRegister}})
		if _, err := k.Delete(t.Context(), "k11", nil); err != nil {
			t.Fatal(err)
		}
		k.set(crdt.KindCounter, "k11", nil)
		put(t, k, "k12", "w")
		for i := range pageChanges {
			put(t, k, fmt.Sprint("more", i), "v")
		}
		k.fillBacklog()
		overrun(t, k)
		if ev := next(t, w); ev.Type != client.EventResync {
			t.Errorf("watch of %q: got a %s of %q, want a resync", prefix, ev.Type, ev.Entry.Key)
		}
	}
}

// A lagging watch on a narrow prefix receives the latest versions of its keys without
// rendering unrelated changes, because there may be a thousand such watches.
func TestLateWatchOfFewKeys(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	w := mustWatch(t, k, "mine/", &client.WatchOptions{UpdatesOnly: true})
	defer w.Close()
	next(t, w)
	const versions = 3
	for i := range 5 * pageChanges {
		put(t, k, fmt.Sprint("others/", i), "v")
		if page := i / pageChanges; page > 0 && i%pageChanges < versions { // the backlog does not cover the first page
			put(t, k, fmt.Sprint("mine/", page), fmt.Sprint(i%pageChanges))
		}
		if i%pageChanges == 0 {
			k.fillBacklog()
		}
	}
	k.fillBacklog()
	overrun(t, k)
	for i := range 4 {
		ev := next(t, w)
		if ev.Entry.Key != fmt.Sprint("mine/", i+1) || string(ev.Entry.Value) != fmt.Sprint(versions-1) {
			t.Fatalf("event %d: got a %s of %q as %q, want the last version of mine/%d", i, ev.Type, ev.Entry.Key, ev.Entry.Value, i+1)
		}
	}
	b := k.hub.sched.useBacklog()
	for i := range b.rendered {
		if b.rendered[i].Load() != nil {
			t.Fatal("got the events of a whole page, want only those of the watched keys")
		}
	}
}

// Watches converge to the keyspace's state wherever they are when the log drops
// changes, during or after their snapshot.
func TestLateWatchesConverge(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	rapid.Check(t, func(t *rapid.T) {
		k := newFakeKeyspace()
		defer k.Close()
		k.hub.groupCapacity = rapid.SampledFrom([]uint64{minNumbers, maxNumbers}).Draw(t, "group capacity")
		write := func(keys, times int) {
			for i := range times {
				key, err := fmt.Sprint(i*7919%keys), error(nil)
				if i%5 == 4 {
					_, err = k.Delete(context.Background(), key, nil)
				} else {
					_, err = k.Put(context.Background(), key, nil, nil)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		write(3*pageKeys, 3*pageKeys)
		var all []*follower
		for _, p := range []string{"", "1", "12"} {
			f := &follower{k: k, prefix: p, skips: true}
			f.open(t, "")
			defer f.w.Close()
			all = append(all, f)
		}
		for range rapid.IntRange(1, 12).Draw(t, "rounds") {
			write(rapid.SampledFrom([]int{1, 7, 150, 400}).Draw(t, "keys"), rapid.IntRange(1, 3*pageChanges).Draw(t, "writes"))
			k.hub.route()
			k.hub.sched.mu.Lock()
			if !k.hub.sched.running { // otherwise the scheduler goroutine owns the backlog
				k.hub.sched.gather(k.hub.routed.Load())
			}
			k.hub.sched.mu.Unlock()
			k.mu.Lock()
			for range min(k.log.len(), rapid.IntRange(0, 6*pageChanges).Draw(t, "forgotten")) {
				k.log.dropOldest()
			}
			k.mu.Unlock()
			for _, f := range all {
				for range rapid.IntRange(0, 2*pageKeys).Draw(t, "events") {
					f.step(over, t)
				}
			}
		}
		for _, f := range all {
			for f.step(over, t) || f.w.(*watch).waitsTurn {
			}
			f.check(t)
		}
	})
}
