package keyspace

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
)

// A cursor from a keyspace that was dropped and reopened in the same process causes a
// resync, however many changes the new keyspace has.
func TestCursorOfDroppedKeyspace(t *testing.T) {
	env := testEnv()
	first := openEmpty(env)
	put(t, first, "gone", "v", nil)
	w := mustWatch(t, first, "", &client.WatchOptions{UpdatesOnly: true})
	defer w.Close()
	cursor := next(t, w).Cursor
	if err := first.Drop()(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := openEmpty(env)
	put(t, second, "a", "v", nil)
	put(t, second, "b", "v", nil)
	again := mustWatch(t, second, "", &client.WatchOptions{From: cursor})
	defer again.Close()
	if ev := next(t, again); ev.Type != client.EventResync {
		t.Errorf("got %+v, want a resync", ev)
	}
}

// A NotMine watch omits this node's own writes, but still reports the snapshot and
// expiries of the same keys.
func TestWatchNotMine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		defer k.Close()
		put(t, k, "before", "v", nil)
		w := mustWatch(t, k, "", &client.WatchOptions{NotMine: true})
		defer w.Close()
		if ev := next(t, w); ev.Type != client.EventPut || ev.Entry.Key != "before" {
			t.Errorf("got %+v, want the state", ev)
		}
		if ev := next(t, w); ev.Type != client.EventSynced {
			t.Errorf("got %+v, want synced", ev)
		}
		put(t, k, "mine", "v", nil)
		put(t, k, "short", "v", &client.PutOptions{TTL: time.Millisecond})
		k.Tick(time.Now().Add(time.Second))
		if ev := next(t, w); ev.Type != client.EventDelete || ev.Entry.Key != "short" || ev.Reason != client.ReasonExpired || ev.Mine {
			t.Errorf("got %+v, want the expiry", ev)
		}
	})
}

// An update of several keys produces one event per key with the old and new value,
// regardless of the order in which the keys were first written.
func TestWatchUpdateOfSeveralKeys(t *testing.T) {
	k := openEmpty(testEnv())
	defer k.Close()
	for _, key := range []string{"c", "deleted", "b", "a"} {
		put(t, k, key, "old "+key, nil)
	}
	w := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
	defer w.Close()
	next(t, w) // synced
	if _, err := k.Update(t.Context(), []client.Change{
		{Verb: client.VerbPut, Key: "a", Value: []byte("1")},
		{Verb: client.VerbPut, Key: "new", Value: []byte("2")},
		{Verb: client.VerbDelete, Key: "deleted"},
		{Verb: client.VerbPut, Key: "c", Value: []byte("3")},
		{Verb: client.VerbSetAdd, Key: "set", Path: []string{"x"}},
		{Verb: client.VerbSetAdd, Key: "set", Path: []string{"y"}},
		{Verb: client.VerbPut, Key: "b", Value: []byte("4")},
	}, nil); err != nil {
		t.Fatal(err)
	}
	got := make(map[string]string)
	for range 6 {
		ev := next(t, w)
		said := fmt.Sprint(ev.Type, " ", string(ev.Entry.Value))
		if ev.Prev != nil {
			said += " after " + string(ev.Prev.Value)
		}
		got[ev.Entry.Key] = said
	}
	want := map[string]string{
		"a": "put 1 after old a", "b": "put 4 after old b", "c": "put 3 after old c",
		"new": "put 2", "deleted": "delete  after old deleted", "set": "put ",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// When one frame carries many updates, some to the same keys, a map maintained from the
// watch still equals the keyspace.
func TestWatchOfManyUpdatesAtOnce(t *testing.T) {
	for name, rare := range map[string]client.Change{
		"puts":    {Verb: client.VerbPut, Key: "5", Value: []byte("again")},
		"deletes": {Verb: client.VerbDelete, Key: "5"},
		"sets":    {Verb: client.VerbSetAdd, Key: "set", Path: []string{"x"}},
		"expires": {Verb: client.VerbPut, Key: "5", Value: []byte("short"), Expires: time.Now()},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := openEmpty(testEnv()), openEmpty(peerEnv())
			p := newPipe(from, to)
			p.join(t)
			w := mustWatch(t, to, "", &client.WatchOptions{UpdatesOnly: true})
			defer w.Close()
			next(t, w) // synced
			for round := range 8 {
				for i := range 5 {
					changes := []client.Change{rare}
					for j := range 3 {
						changes = append(changes, client.Change{Verb: client.VerbPut, Key: fmt.Sprint((round + i*j) % 7), Value: fmt.Append(nil, round, i, j)})
					}
					update(t, from, changes...)
				}
				p.move(t)
			}
			put(t, to, "end", "", nil)
			received := make(map[string]string)
			for {
				ev := next(t, w)
				if ev.Entry.Key == "end" {
					break
				}
				if was := received[ev.Entry.Key]; ev.Prev != nil && string(ev.Prev.Value) != was || ev.Prev == nil && was != "" {
					t.Errorf("%s was %q, got %+v", ev.Entry.Key, was, ev)
				}
				if delete(received, ev.Entry.Key); ev.Type == client.EventPut {
					received[ev.Entry.Key] = string(ev.Entry.Value)
				}
			}
			for _, k := range []*Keyspace{from, to} {
				have := make(map[string]string)
				for i := range 7 {
					if e, err := k.Get(t.Context(), fmt.Sprint(i), nil); err == nil {
						have[e.Key] = string(e.Value)
					}
				}
				if delete(received, "set"); !maps.Equal(received, have) {
					t.Errorf("the watch delivered %q, %s has %q", received, k.env.Name, have)
				}
			}
		})
	}
}

// A watch ends in the correct state when one frame carries concurrent writes from
// several nodes and the op that replaces them.
func TestWatchOfSiblingsInOneFrame(t *testing.T) {
	for name, last := range map[string]client.Change{"deleted": {Verb: client.VerbDelete, Key: "a"}, "replaced": {Verb: client.VerbPut, Key: "a", Value: []byte("3")}} {
		t.Run(name, func(t *testing.T) {
			nodes := make([]*Keyspace, 4)
			for i := range nodes {
				env := testEnv()
				env.Name, env.Inc, env.Self = fmt.Sprint("n", i), testInc+crdt.Inc(i), gossip.PeerID(fmt.Sprint("n", i, "/1"))
				env.Owners.Set(env.Inc, Owner{Name: env.Name})
				nodes[i] = openEmpty(env)
			}
			relay, to := nodes[1], nodes[3]
			pipes := []*pipe{newPipe(nodes[0], relay), newPipe(nodes[2], relay), newPipe(relay, to)}
			for _, p := range pipes {
				for i, k := range p.sides {
					k.LinkUp(p.now, p.peer(i), gossip.RoleTree)
				}
			}
			for range 200 {
				for _, p := range pipes {
					p.move(t)
					p.tick(50 * time.Millisecond)
				}
			}
			w := mustWatch(t, to, "", &client.WatchOptions{UpdatesOnly: true})
			defer w.Close()
			next(t, w) // synced
			put(t, nodes[0], "a", "1", nil)
			put(t, nodes[2], "a", "2", nil)
			pipes[1].move(t) // the newer incarnation's write arrives first, but removals are sorted by incarnation
			pipes[0].move(t)
			update(t, relay, last, client.Change{Verb: client.VerbPut, Key: "b"})
			pipes[2].move(t)
			put(t, to, "end", "", nil)
			received := ""
			for {
				ev := next(t, w)
				if ev.Entry.Key == "end" {
					break
				}
				if ev.Entry.Key == "a" {
					if received = ""; ev.Type == client.EventPut {
						received = string(ev.Entry.Value)
					}
				}
			}
			if received != string(last.Value) {
				t.Errorf("the watch ends with %q, want %q", received, last.Value)
			}
			if e, err := to.Get(t.Context(), "b", nil); err != nil {
				t.Errorf("the frame has not come: %v %v", e, err)
			}
		})
	}
}

// A cell that is added and removed within one frame is not tracked for expiry.
func TestCellAddedAndRemovedInOneFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := openEmpty(testEnv()), openEmpty(peerEnv())
		p := newPipe(from, to)
		p.join(t)
		update(t, from, client.Change{Verb: client.VerbPut, Key: "a", TTL: time.Hour}, client.Change{Verb: client.VerbPut, Key: "b"})
		update(t, from, client.Change{Verb: client.VerbPut, Key: "a"}, client.Change{Verb: client.VerbPut, Key: "c"})
		if p.move(t); len(to.lifetimes.byOwner) > 0 {
			t.Errorf("the cell is still tracked: %v", to.lifetimes.byOwner)
		}
	})
}
