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

// A cursor of a keyspace that was dropped and opened again in the same process says
// nothing about the changes of the new one, however many it has.
func TestCursorOfAnEarlierLife(t *testing.T) {
	env := testEnv()
	first := openEmpty(env)
	put(t, first, "gone", "v", nil)
	w, err := first.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	cursor := next(t, w).Cursor
	if err := first.Drop()(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := openEmpty(env)
	put(t, second, "a", "v", nil)
	put(t, second, "b", "v", nil)
	again, err := second.Watch(t.Context(), "", &client.WatchOptions{From: cursor})
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if ev := next(t, again); ev.Type != client.EventResync {
		t.Errorf("got %+v, want a resync", ev)
	}
}

// A watch without the node's own changes tells what others and time did to the same keys.
func TestWatchNotMine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		defer k.Close()
		put(t, k, "before", "v", nil)
		w, err := k.Watch(t.Context(), "", &client.WatchOptions{NotMine: true})
		if err != nil {
			t.Fatal(err)
		}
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

// One update of several keys tells of each what it was and what it is, whatever the order in which they were written before.
func TestWatchUpdateOfSeveralKeys(t *testing.T) {
	k := openEmpty(testEnv())
	defer k.Close()
	for _, key := range []string{"c", "deleted", "b", "a"} {
		put(t, k, key, "old "+key, nil)
	}
	w, err := k.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
	if err != nil {
		t.Fatal(err)
	}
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

// Many updates come in one frame, some of the same keys. Who follows a watch and keeps what it tells has what the keyspace has.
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
			w, err := to.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
			if err != nil {
				t.Fatal(err)
			}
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
			told := make(map[string]string)
			for {
				ev := next(t, w)
				if ev.Entry.Key == "end" {
					break
				}
				if was := told[ev.Entry.Key]; ev.Prev != nil && string(ev.Prev.Value) != was || ev.Prev == nil && was != "" {
					t.Errorf("%s was %q, got %+v", ev.Entry.Key, was, ev)
				}
				if delete(told, ev.Entry.Key); ev.Type == client.EventPut {
					told[ev.Entry.Key] = string(ev.Entry.Value)
				}
			}
			for _, k := range []*Keyspace{from, to} {
				have := make(map[string]string)
				for i := range 7 {
					if e, err := k.Get(t.Context(), fmt.Sprint(i), nil); err == nil {
						have[e.Key] = string(e.Value)
					}
				}
				if delete(told, "set"); !maps.Equal(told, have) {
					t.Errorf("told %q, %s has %q", told, k.env.Name, have)
				}
			}
		})
	}
}

// A watch ends with what is there, also where one frame brings what several nodes wrote at once and what replaced it.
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
			w, err := to.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			next(t, w) // synced
			put(t, nodes[0], "a", "1", nil)
			put(t, nodes[2], "a", "2", nil)
			pipes[1].move(t) // the younger node's comes first, while removals are listed by age
			pipes[0].move(t)
			update(t, relay, last, client.Change{Verb: client.VerbPut, Key: "b"})
			pipes[2].move(t)
			put(t, to, "end", "", nil)
			told := ""
			for {
				ev := next(t, w)
				if ev.Entry.Key == "end" {
					break
				}
				if ev.Entry.Key == "a" {
					if told = ""; ev.Type == client.EventPut {
						told = string(ev.Entry.Value)
					}
				}
			}
			if told != string(last.Value) {
				t.Errorf("the watch ends with %q, want %q", told, last.Value)
			}
			if e, err := to.Get(t.Context(), "b", nil); err != nil {
				t.Errorf("the frame has not come: %v %v", e, err)
			}
		})
	}
}

// A cell that came and went in one frame is not looked at when it would have expired.
func TestCameAndWentAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := openEmpty(testEnv()), openEmpty(peerEnv())
		p := newPipe(from, to)
		p.join(t)
		update(t, from, client.Change{Verb: client.VerbPut, Key: "a", TTL: time.Hour}, client.Change{Verb: client.VerbPut, Key: "b"})
		update(t, from, client.Change{Verb: client.VerbPut, Key: "a"}, client.Change{Verb: client.VerbPut, Key: "c"})
		if p.move(t); len(to.life.byOwner) > 0 {
			t.Errorf("it is kept: %v", to.life.byOwner)
		}
	})
}
