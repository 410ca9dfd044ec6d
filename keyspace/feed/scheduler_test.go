package feed

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A backlog that no longer reaches the log is released even while the scheduler is
// running, because it retains deleted values.
func TestStaleBacklogIsReleased(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	lateWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
	overrun(t, k)
	cw := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
	defer cw.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for k.hub.sched.useBacklog() != nil {
		if ctx.Err() != nil {
			t.Fatal("got a backlog after a minute, want none")
		}
		k.hub.sched.enqueue(cw.(*watch))
	}
}

// Closed watches are skipped in the queue for turns.
func TestNoTurnForClosedWatches(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	var all []*watch
	for range 3 {
		w := mustWatch(t, k, "", nil)
		defer w.Close()
		all = append(all, w.(*watch))
	}
	queue := scheduler{hub: k.hub, waiting: slices.Clone(all)}
	all[0].Close()
	all[2].Close()
	if w, others := queue.next(); w != all[1] || others {
		t.Errorf("got the turn of %p, others %v; want that of the only open watch, %p", w, others, all[1])
	}
}

// A causal keyspace keeps no backlog, because its watches may not skip versions.
func TestNoBacklogInCausalOrder(t *testing.T) {
	k := newFakeKeyspace()
	defer k.Close()
	k.causal.Store(true)
	cw := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
	defer cw.Close()
	next(t, cw)
	for range backlogLag + 2*pageChanges {
		put(t, k, "k", "v")
	}
	k.hub.route()
	w := cw.(*watch)
	k.hub.sched.enqueue(w)
	<-w.woken
	if k.hub.sched.useBacklog() != nil {
		t.Error("got a backlog, want none")
	}
}

// The budget allows catching up with the whole log, and consuming each change once, but
// not twice.
func TestOverBudget(t *testing.T) {
	const last = 10 * MaxChanges
	for _, test := range []struct {
		name          string
		times         int // how often each change is consumed
		before, after int // changes consumed after an idle period, and then as they arrive
		want          bool
	}{
		{"nothing taken", 0, 0, 0, false},
		{"all that the log holds", 1, MaxChanges, 0, false},
		{"all that the log holds, twice", 2, MaxChanges, 0, true},
		{"each as it comes", 1, 0, last, false},
		{"each as it comes, twice", 2, 0, last, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			var q scheduler
			now := uint64(last)
			take := func(changes int) bool {
				q.spent.Add(int64(changes * test.times * entryCost))
				return q.overBudget(now)
			}
			if q.overBudget(now) {
				t.Fatal("over budget before any event was consumed")
			}
			got := take(test.before)
			for range test.after / maxOwed {
				now += maxOwed
				got = take(maxOwed)
			}
			if got != test.want {
				t.Errorf("got %v, want %v", got, test.want)
			}
			if q.overBudget(now + 2*MaxChanges) {
				t.Error("still over budget long after the last event was consumed")
			}
		})
	}
}
