package keyspace

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// historyLines returns key's history as one line per event, newest first: the type,
// origin and value, the removed values, and whether the value was visible.
func historyLines(t *testing.T, k *Keyspace, key string, o *client.HistoryOptions) (lines []string, h client.History) {
	t.Helper()
	h, err := k.History(t.Context(), key, o)
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[client.Version]string)
	for _, e := range h.Events {
		if e.Type == client.HistoryPut {
			values[e.Version] = string(e.Value)
		}
	}
	for i, e := range h.Events {
		line := fmt.Sprintf("%s by %q", e.Type, e.Origin)
		if e.Value != nil {
			line += " " + string(e.Value)
		}
		for _, v := range e.Removes {
			line += " -" + values[v]
		}
		if e.Shown {
			line += " shown"
		}
		lines = append(lines, line)
		if next := h.Events[min(i+1, len(h.Events)-1)]; next.Arrived.After(e.Arrived) {
			t.Errorf("event %d arrived before the next one: %+v, %+v", i, e, next)
		}
		if !e.Arrived.IsZero() && e.Arrived.Before(h.Since) && h.OpsSince.IsZero() {
			t.Errorf("event %d is older than %v: %+v", i, h.Since, e)
		}
	}
	return lines, h
}

func wantHistory(t *testing.T, when string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got\n\t%s\nwant\n\t%s", when, strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// Without peers there is no ring of recent ops, so the history has only visible values
// and does not record who deleted a key.
func TestHistoryAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		opened := time.Now()
		time.Sleep(time.Second)
		put(t, k, "k", "one", nil)
		put(t, k, "other", "x", nil)
		time.Sleep(time.Second)
		put(t, k, "k", "two", nil)
		mustDelete(t, k, "k")
		put(t, k, "k", "three", &client.PutOptions{TTL: time.Second})
		time.Sleep(2 * time.Second)
		k.Tick(time.Now())
		lines, h := historyLines(t, k, "k", nil)
		wantHistory(t, "alone", lines, `expired by "n1"`, `put by "n1" three shown`, `delete by "" -two`, `put by "n1" two -one shown`, `put by "n1" one shown`)
		if !h.Since.Equal(opened) || !h.OpsSince.IsZero() || h.More || h.Node != "n1" || h.Keyspace != "ks" || h.Key != "k" {
			t.Errorf("got %+v", h)
		}
		if first := h.Events[4]; !first.Arrived.Equal(opened.Add(time.Second)) || first.Lag() != 0 {
			t.Errorf("got %+v", first)
		}
		lines, h = historyLines(t, k, "k", &client.HistoryOptions{Limit: 2})
		if len(lines) != 2 || !h.More || h.Events[1].Type != client.HistoryPut {
			t.Errorf("two of them: got %+v", h)
		}
		if lines, h = historyLines(t, k, "never", nil); len(lines) != 0 || h.More {
			t.Errorf("of a key that never was: got %+v", h)
		}
	})
}

// Cells loaded from the store appear in the history, without an arrival time.
func TestHistoryOfStored(t *testing.T) {
	env := testEnv()
	at := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	cell := func(seq uint64, value string) *crdt.Cell {
		return &crdt.Cell{Key: "k", Dot: crdt.Dot{Inc: testInc, Seq: seq}, Kind: crdt.KindRegister, HLC: crdt.HLC(uint64(at.UnixMilli())<<16 + seq), Value: []byte(value)}
	}
	k := Open("ks", env, storage.KeyspaceState{Cells: []*crdt.Cell{cell(1, "older"), cell(2, "newer")}}, time.Now())
	lines, h := historyLines(t, k, "k", nil)
	wantHistory(t, "stored", lines, `put by "n1" newer shown`, `put by "n1" older`)
	if e := h.Events[0]; !e.Arrived.IsZero() || !e.Modified.Equal(at) || e.Lag() != 0 {
		t.Errorf("got %+v", e)
	}
}

// runWithClock runs the pair for d, advancing the synctest clock along with it.
func (p *pair) runWithClock(d time.Duration) {
	p.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		p.now = time.Now()
		p.run(100 * time.Millisecond)
	}
	p.now = time.Now()
}

// conflict returns a pair with two concurrent values for key "k". The one from b is
// newer.
func conflict(t *testing.T) *pair {
	p := newPair(t)
	p.runWithClock(time.Second)
	p.cut()
	put(t, p.a, "k", "from a", nil)
	time.Sleep(10 * time.Millisecond)
	put(t, p.b, "k", "from b", nil)
	p.link()
	p.runWithClock(3 * time.Second)
	p.check("merged", map[string]string{"k": "from b"})
	return p
}

// While the recent ops are available, the history on both nodes shows concurrent
// values, the put that resolves them and a delete, each with its origin. A minute later
// only the visible values remain.
func TestHistoryOfConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := conflict(t)
		lines, _ := historyLines(t, p.a, "k", nil)
		wantHistory(t, "conflict at a", lines, `put by "b" from b shown`, `put by "a" from a shown`)
		lines, _ = historyLines(t, p.b, "k", nil) // a's value arrived by anti-entropy and was never visible
		wantHistory(t, "conflict at b", lines, `put by "b" from b shown`, `put by "a" from a`)

		put(t, p.a, "k", "resolved", nil)
		p.now = p.now.Add(20 * time.Millisecond)
		time.Sleep(20 * time.Millisecond)
		p.runWithClock(time.Second)
		lines, h := historyLines(t, p.b, "k", nil)
		wantHistory(t, "resolved at b", lines[:1], `put by "a" resolved - -from b shown`)
		if e := h.Events[0]; len(e.Removes) != 2 || e.Lag() != 20*time.Millisecond {
			t.Errorf("resolved at b: got %+v, lag %v", e, e.Lag())
		}
		mustDelete(t, p.b, "k")
		p.runWithClock(time.Second)
		for _, k := range []*Keyspace{p.a, p.b} {
			lines, h := historyLines(t, k, "k", nil)
			wantHistory(t, "deleted, at "+k.env.Name, lines[:1], `delete by "b" -resolved`)
			if e := h.Events[0]; e.Version.IsZero() || h.OpsSince.IsZero() {
				t.Errorf("deleted, at %s: got %+v", k.env.Name, h)
			}
		}
		p.runWithClock(2 * time.Minute)
		lines, h = historyLines(t, p.a, "k", nil)
		wantHistory(t, "later", lines, `delete by "" -resolved`, `put by "a" resolved -from b shown`, `put by "b" from b shown`, `put by "a" from a shown`)
		if !h.OpsSince.IsZero() {
			t.Errorf("later: got %+v", h)
		}
	})
}

// An older sibling reappears when only the newer one is removed.
func TestHistoryReappears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := conflict(t)
		dot := p.b.index.Top("k").Dot
		p.b.drive(p.now, func() { p.b.remove(p.now, []crdt.Dot{dot}) }) // as garbage collection does
		p.runWithClock(time.Second)
		p.check("removed", map[string]string{"k": "from a"})
		lines, _ := historyLines(t, p.a, "k", nil)
		wantHistory(t, "at a", lines, `reappeared by "a" from a shown`, `removed by "b" -from b`, `put by "b" from b shown`, `put by "a" from a shown`)
		p.runWithClock(2 * time.Minute)
		lines, _ = historyLines(t, p.a, "k", nil)
		wantHistory(t, "at a, later", lines, `reappeared by "a" from a -from b shown`, `put by "b" from b shown`, `put by "a" from a shown`)
	})
}

// Expired cells are garbage-collected by one op for several keys. Each key's history
// shows only its own removal.
func TestHistoryOfCollection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.runWithClock(time.Second)
		for _, key := range []string{"k", "other", "third"} {
			put(t, p.a, key, "short "+key, &client.PutOptions{TTL: time.Second})
		}
		p.runWithClock(collectAfter + 10*time.Second)
		if n := p.b.index.Len(); n != 0 {
			t.Fatalf("%d cells are left", n)
		}
		for _, k := range []*Keyspace{p.a, p.b} {
			lines, h := historyLines(t, k, "k", nil)
			wantHistory(t, "at "+k.env.Name, lines, `removed by "a" -short k`, `expired by "a"`, `put by "a" short k shown`)
			if h.Events[1].Version != h.Events[2].Version {
				t.Errorf("expired: got %+v", h.Events[1])
			}
		}
		if lines, _ := historyLines(t, p.b, "never", nil); len(lines) != 0 {
			t.Errorf("of a key that never was: got %q", lines)
		}
	})
}

// A key's history shows only its own part of a batch.
func TestHistoryOfBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.runWithClock(time.Second)
		put(t, p.a, "k", "one", nil)
		put(t, p.a, "gone", "g", nil)
		p.runWithClock(time.Second)
		_, err := p.a.Update(t.Context(), []client.Change{
			{Verb: client.VerbPut, Key: "other", Value: []byte("x")},
			{Verb: client.VerbPut, Key: "k", Value: []byte("two")},
			{Verb: client.VerbDelete, Key: "gone"},
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.runWithClock(time.Second)
		for _, k := range []*Keyspace{p.a, p.b} {
			lines, _ := historyLines(t, k, "k", nil)
			wantHistory(t, "k at "+k.env.Name, lines, `put by "a" two -one shown`, `put by "a" one shown`)
			lines, _ = historyLines(t, k, "gone", nil)
			wantHistory(t, "gone at "+k.env.Name, lines, `delete by "a" -g`, `put by "a" g shown`)
			lines, _ = historyLines(t, k, "other", nil)
			wantHistory(t, "other at "+k.env.Name, lines, `put by "a" x shown`)
			if lines, _ = historyLines(t, k, "never", nil); len(lines) != 0 {
				t.Errorf("never at %s: got %q", k.env.Name, lines)
			}
		}
	})
}

// Once the change log has dropped old entries, Since reports how far back the history
// is complete. Changes of other keys do not appear.
func TestHistoryOfFullLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		opened := time.Now()
		put(t, k, "k", "forgotten", nil)
		put(t, k, "k", "there", nil)
		time.Sleep(time.Hour)
		for i := range feed.MaxChanges - 1 {
			put(t, k, fmt.Sprintf("other%d", i%1000), "", nil)
		}
		lines, h := historyLines(t, k, "k", nil)
		wantHistory(t, "at the brink", lines, `put by "n1" there - shown`)
		if !h.Since.Equal(opened) {
			t.Errorf("since %v, want %v", h.Since, opened)
		}
		put(t, k, "other", "", nil)
		lines, h = historyLines(t, k, "k", nil)
		wantHistory(t, "beyond", lines, `put by "n1" there shown`)
		if !h.Since.Equal(opened.Add(time.Hour)) || !h.Events[0].Arrived.IsZero() {
			t.Errorf("since %v, want an hour after %v; %+v", h.Since, opened, h.Events)
		}
	})
}

func TestHistoryBounds(t *testing.T) {
	k := openEmpty(testEnv())
	for range 12 {
		put(t, k, "k", strings.Repeat("v", 60_000), nil)
	}
	_, h := historyLines(t, k, "k", nil)
	values := 0
	for i, e := range h.Events {
		if (e.Value != nil) != (i < 4) || e.Bytes != 60_000 {
			t.Errorf("event %d: %d bytes, value of %d", i, e.Bytes, len(e.Value))
		}
		values += len(e.Value)
	}
	if len(h.Events) != 12 || values > historyValues {
		t.Errorf("%d events with %d bytes", len(h.Events), values)
	}
	if _, err := k.History(t.Context(), "", nil); err == nil {
		t.Error("History accepted an empty key")
	}
	if _, err := k.History(t.Context(), "k", &client.HistoryOptions{Limit: -1}); err == nil {
		t.Error("History accepted a negative limit")
	}
}

// BenchmarkHistoryOfFullLog measures the worst case: a key without history, for which
// the whole change log is scanned.
func BenchmarkHistoryOfFullLog(b *testing.B) {
	k := openEmpty(testEnv())
	for i := range feed.MaxChanges {
		if _, err := k.Put(b.Context(), fmt.Sprintf("other%d", i%10_000), []byte("v"), nil); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := k.History(b.Context(), "k", nil); err != nil {
			b.Fatal(err)
		}
	}
}
