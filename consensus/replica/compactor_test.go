package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
)

// History is limited by age, quota and memory, whichever is reached first, regardless
// of how many changes a revision has. Near the quota, history is dropped before writes
// are rejected.
func TestCompactionTarget(t *testing.T) {
	start := time.Unix(1000, 0)
	const each = 1000 // approximate bytes per change
	for _, tt := range []struct {
		name        string
		changes     int // number of overwrites
		data        int // number of keys that are never overwritten
		at          int // changes per revision
		age         time.Duration
		retention   time.Duration
		room        uint64
		quota       uint64
		least, most int // expected range of retained changes
	}{
		{name: "little", changes: 500, at: 1, quota: 10_000 * each, least: 500, most: 500},
		{name: "a quarter of the quota", changes: 500, at: 1, quota: 800 * each, least: 180, most: 200},
		{name: "large revisions", changes: 500, at: 50, quota: 800 * each, least: 150, most: 200},
		{name: "one large revision", changes: 500, at: 500, quota: 800 * each, least: 500, most: 500},
		{name: "half of what data leaves", changes: 300, data: 600, at: 1, quota: 1000 * each, least: 200, most: 230},
		{name: "quota reached", changes: 400, data: 600, at: 1, quota: 1000 * each, least: 1, most: 1},
		{name: "memory", changes: 500, at: 1, room: 100 * each, quota: 10_000 * each, least: 90, most: 100},
		{name: "old", changes: 500, at: 1, age: time.Hour, quota: 10_000 * each, least: 100, most: 100},
		{name: "short retention", changes: 500, at: 1, age: time.Minute, retention: time.Minute, quota: 10_000 * each, least: 100, most: 100},
		{name: "no limit on age", changes: 500, at: 1, age: 1000 * time.Hour, retention: -1, quota: 10_000 * each, least: 500, most: 500},
	} {
		m, index := machine.New(), uint64(0)
		apply := func(b machine.Body) {
			t.Helper()
			index++
			if err := m.Apply(index, encoded(t, b)).Err; err != nil {
				t.Fatal(err)
			}
		}
		value := make([]byte, each-208)
		for i := range tt.data {
			apply(&machine.Txn{Then: []machine.Op{&machine.Put{Key: fmt.Sprint("data", i), Value: value}}})
		}
		txn := &machine.Txn{}
		for i := range tt.at {
			txn.Then = append(txn.Then, &machine.Put{Key: fmt.Sprint(i), Value: value})
		}
		apply(txn) // create the keys that will be overwritten
		apply(&machine.Compact{Revision: m.View().Status().Revision})
		room := func(has uint64) uint64 { return has }
		if tt.room > 0 {
			room = func(uint64) uint64 { return tt.room }
		}
		h := newCompactor(&Replica{cfg: Config{HistoryRoom: room, HistoryRetention: cmp.Or(tt.retention, historyAge)}})
		for i := range tt.changes / tt.at {
			apply(txn)
			if i == 399 {
				h.target(start, m.View()) // records a sample, from which age is measured
			}
		}
		apply(&machine.SetQuota{Bytes: tt.quota})
		if goal := h.target(start.Add(tt.age), m.View()); goal > m.View().Status().Compacted {
			apply(&machine.Compact{Revision: goal})
		}
		if got := m.View().Status().Changes; got < tt.least || got > tt.most+1 {
			t.Errorf("%s: keeps %d changes, want %d to %d", tt.name, got, tt.least, tt.most)
		}
		if again := h.target(start.Add(tt.age), m.View()); again > m.View().Status().Compacted {
			t.Errorf("%s: compacts again, to %d of %d", tt.name, again, m.View().Status().Revision)
		}
	}
}

// History survives a leader change: on every replica, a watch can resume at an old
// revision, and a read can use it. An explicit compaction takes effect on every
// replica.
func TestHistoryOutlivesLeaders(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		old := r.leader()
		first := mustDo(t, old, put("key", []byte("0"))).Revision
		for i := range 3000 {
			mustDo(t, old, put("key", []byte(fmt.Sprint(i+1))))
		}
		r.isolate(old, true)
		now := r.leader(r.followers(old)...)
		last := mustDo(t, now, put("key", []byte("last")))
		time.Sleep(time.Minute) // let the new leader's compactor run
		r.isolate(old, false)
		for _, m := range r.members {
			if _, err := m.ViewAt(t.Context(), last.Index); err != nil {
				t.Fatal(err)
			}
			w, err := m.Watch("key", first)
			if err != nil {
				t.Fatalf("watch at %s: %v", m.node, err)
			}
			received := 0
			for received < 3002 {
				changes, err := w.Next(t.Context())
				if err != nil {
					t.Fatalf("after %d changes at %s: %v", received, m.node, err)
				}
				received += len(changes)
			}
			w.Close()
			res, err := m.View().Range(&machine.Get{Span: machine.Span{Key: "key"}, Revision: first})
			if err != nil || string(res.Entries[0].Value) != "0" {
				t.Errorf("at revision %d of %s: %v, %v", first, m.node, res.Entries, err)
			}
		}
		compacted := mustDo(t, now, &machine.Compact{Revision: first + 2})
		for _, m := range r.members {
			if _, err := m.ViewAt(context.Background(), compacted.Index); err != nil {
				t.Fatal(err)
			}
			if _, err := m.Watch("key", first+1); !errors.Is(err, machine.ErrCompacted) {
				t.Errorf("watch at %s from before the compacted revision: %v", m.node, err)
			}
			if w, err := m.Watch("key", first+2); err != nil {
				t.Errorf("watch at %s from the compacted revision: %v", m.node, err)
			} else {
				w.Close()
			}
		}
	})
}
