package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// syncedPair returns two linked replicas that have each written n cells and are in
// sync.
func syncedPair(t *testing.T, n int) (a, b *Replicator, now time.Time) {
	t.Helper()
	a, b = newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	for i := range n {
		mustPut(t, a, start, fmt.Sprint("a", i))
		mustPut(t, b, start, fmt.Sprint("b", i))
	}
	linkUp(start, a, b)
	now = run(t, start, 40*time.Second, a, b)
	equalRoots(t, a, b)
	return a, b, now
}

// corruptTrie adds a deleted cell to r's Merkle tree, which creates a difference that
// anti-entropy cannot repair. It returns the cell's dot.
func corruptTrie(t *testing.T, now time.Time, r *Replicator) crdt.Dot {
	t.Helper()
	d := mustPut(t, r, now, "ghost")
	ghost := r.Replica().Cells().ByDot(d)
	if _, _, err := r.Delete(now, "ghost", 1); err != nil {
		t.Fatal(err)
	}
	r.data.Insert(ghost)
	return d
}

// untilAlarm runs a and b for up to 60 s until either reports a divergence, and returns
// the time taken and the alarms. If busy is set, both keep writing.
func untilAlarm(t *testing.T, now time.Time, busy bool, a, b *Replicator) (took time.Duration, all []Divergence) {
	t.Helper()
	for begin := now; now.Sub(begin) < 60*time.Second; {
		if busy {
			mustPut(t, a, now, fmt.Sprint("busy", now.UnixMilli()%10_000))
			mustPut(t, b, now, fmt.Sprint("busy", now.UnixMilli()%7_000))
			a.Tick(now)
			b.Tick(now)
			// Deliver only one frame each way, so that an op is always in flight when
			// the summaries are made.
			carry(t, now, a, b, 64<<10)
			carry(t, now, b, a, 64<<10)
			now = now.Add(50 * time.Millisecond)
		} else {
			now = run(t, now, 50*time.Millisecond, a, b)
		}
		if all = append(a.Divergences(), b.Divergences()...); len(all) > 0 {
			return now.Sub(begin), all
		}
	}
	return 60 * time.Second, nil
}

func TestDivergenceIsSeen(t *testing.T) {
	for _, busy := range []bool{false, true} {
		t.Run(fmt.Sprintf("under writes %v", busy), func(t *testing.T) {
			a, b, now := syncedPair(t, 100)
			ghost := corruptTrie(t, now, a)
			took, all := untilAlarm(t, now, busy, a, b)
			if len(all) == 0 {
				t.Fatal("no alarm within 60 s")
			}
			t.Logf("after %s: %s", took, all[0].Reason)
			found := false
			for _, x := range all[0].Differs {
				found = found || x.Dot == ghost
			}
			if !found {
				t.Errorf("the sample %v lacks the cell that differs, %s", all[0].Differs, ghost)
			}
			if since := all[0].Since; since.Before(now) || since.After(now.Add(5*time.Second)) {
				t.Errorf("since %s, but it began at %s", since, now)
			}
			if n := a.Stats().DivergenceAlarms + b.Stats().DivergenceAlarms; n == 0 {
				t.Error("the alarm was not counted in Stats")
			}
		})
	}
}

// A wrong root hash raises the alarm too, although anti-entropy finds no differing
// cells.
func TestDivergenceWithoutDifferencesIsSeen(t *testing.T) {
	a, b, now := syncedPair(t, 100)
	a.clock.sum.Update(77, crdt.Entry{Prefix: 1})
	took, all := untilAlarm(t, now, false, a, b)
	if len(all) == 0 || all[0].Reason != ReasonStill || len(all[0].Differs) != 0 {
		t.Fatalf("after %s: %+v", took, all)
	}
	t.Logf("after %s", took)
}

// A peer that always differs and never completes an anti-entropy round raises the
// alarm.
func TestDivergenceWithoutRoundsIsSeen(t *testing.T) {
	a, b, now := syncedPair(t, 100)
	begin := now
	for i := range 60 * 20 {
		now = now.Add(50 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
		mustPut(t, b, now, fmt.Sprint("more", i))
		b.links["a"].ops.Drop() // lose the op
		for {
			if _, ok := a.NextFrame(now, "b", nil, 64<<10); !ok { // lose everything that a sends
				break
			}
		}
		carry(t, now, b, a, 64<<10)
		if all := a.Divergences(); len(all) > 0 {
			if all[0].Reason != ReasonUnsettled || now.Sub(begin) < 45*time.Second {
				t.Fatalf("after %s: %+v", now.Sub(begin), all)
			}
			t.Logf("after %s", now.Sub(begin))
			return
		}
	}
	t.Fatal("no alarm within 60 s")
}

// The alarm clears once the replicas are equal again.
func TestDivergenceEnds(t *testing.T) {
	a, b, now := syncedPair(t, 100)
	corruptTrie(t, now, a)
	took, all := untilAlarm(t, now, false, a, b)
	if len(all) == 0 {
		t.Fatal("no alarm")
	}
	for _, c := range []*crdt.Cell{{Dot: all[0].Differs[0].Dot, Key: "ghost", Kind: crdt.KindRegister}} {
		a.data.Remove(c)
	}
	run(t, now.Add(took), 5*time.Second, a, b)
	equalRoots(t, a, b)
	if all := append(a.Divergences(), b.Divergences()...); len(all) > 0 {
		t.Fatalf("the replicas are equal, but the alarm persists: %+v", all)
	}
}

// Steady writes, a stalled link and a slow anti-entropy round do not raise the
// divergence alarm.
func TestLagIsNoDivergence(t *testing.T) {
	t.Run("steady writes", func(t *testing.T) {
		a, b, now := syncedPair(t, 100)
		if took, all := untilAlarm(t, now, true, a, b); len(all) > 0 {
			t.Errorf("after %s: %+v", took, all)
		}
	})
	t.Run("stalled link", func(t *testing.T) {
		a, b, now := syncedPair(t, 100)
		mustPut(t, a, now, "k")
		for range 90 * 20 { // 90 s without delivering any frames
			now = now.Add(50 * time.Millisecond)
			a.Tick(now)
			b.Tick(now)
		}
		if all := append(a.Divergences(), b.Divergences()...); len(all) > 0 {
			t.Errorf("%+v", all)
		}
		run(t, now, 10*time.Second, a, b)
		equalRoots(t, a, b)
	})
	t.Run("slow round", func(t *testing.T) {
		a, b, now := syncedPair(t, 10)
		a.LinkDown("b")
		b.LinkDown("a")
		for i := range 40_000 {
			mustPut(t, a, now, fmt.Sprint("more", i))
		}
		linkUp(now, a, b)
		for range 90 * 10 { // at 1 KiB per 100 ms, the round takes more than 90 s
			now = now.Add(100 * time.Millisecond)
			a.Tick(now)
			b.Tick(now)
			carry(t, now, a, b, 1<<10)
			carry(t, now, b, a, 1<<10)
		}
		if b.Replica().Cells().Len() == a.Replica().Cells().Len() {
			t.Fatal("the round finished too soon for the test")
		}
		if all := append(a.Divergences(), b.Divergences()...); len(all) > 0 {
			t.Errorf("%+v", all)
		}
	})
}

// A replica that was behind when the peer's summary arrived repeats its own summary until
// it receives one that matches. The peer must send that summary, although it sees only
// matches. Otherwise the next brief mismatch would look like a lasting divergence.
func TestStaleMismatchEnds(t *testing.T) {
	a, b, now := syncedPair(t, 100)
	a.handleSummary(a.links["b"], summaryMessage{root: reconcile.Root{}, wallMs: uint64(now.UnixMilli())})
	run(t, now, 40*time.Second, a, b)
	if l := a.links["b"]; l.summaries.Differs() || l.divergence.since != 0 {
		t.Errorf("a still believes that it differs from b: %+v", l.divergence)
	}
}
