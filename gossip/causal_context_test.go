package gossip

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

// drawClock returns a copy of c with random dots added from up to 80 incarnations,
// which is more than a Past can list.
func drawClock(t *rapid.T, c *crdt.Clock, label string) *crdt.Clock {
	c = c.Clone()
	for range rapid.IntRange(0, 90).Draw(t, label) {
		inc := crdt.Inc(rapid.Uint64Range(1, 80).Draw(t, "inc"))
		lo := rapid.Uint64Range(1, 4).Draw(t, "lo")
		c.Add(crdt.Span{Inc: inc, Lo: lo, Hi: lo + rapid.Uint64Range(0, 2).Draw(t, "more")})
	}
	return c
}

func replicatorOf(c *crdt.Clock) *Replicator {
	return New(Config{Self: "r"}, crdt.State{Inc: 1000, Cells: crdt.NewMapCells(), Clock: c.Clone()}, nil)
}

// If Lacks reports nothing missing and is not unsure, the replica has every dot that
// the Past's source had.
func TestLacksIsSound(t *testing.T) {
	sure, equal := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		common := drawClock(t, crdt.NewClock(), "common")
		theirs := drawClock(t, common, "theirs")
		a := replicatorOf(theirs)
		spans := rapid.IntRange(0, 40).Draw(t, "spans")
		p := a.Past(spans)
		if len(p.Dots) > spans {
			t.Fatalf("%d spans, %d are allowed", len(p.Dots), spans)
		}
		if missing, unsure := a.Lacks(p); len(missing) > 0 || unsure {
			t.Fatalf("a replica lacks %v of what it knows itself", missing)
		}
		ours := common
		if rapid.Bool().Draw(t, "caught up") {
			ours = common.Clone()
			ours.Merge(theirs)
		}
		// Without this choice, equal clocks would be so rare that a run could have none.
		if rapid.Bool().Draw(t, "knows more") {
			ours = drawClock(t, ours, "ours")
		}
		b := replicatorOf(ours)
		missing, unsure := b.Lacks(p)
		if ours.Equal(theirs) {
			if equal++; unsure {
				t.Fatal("Lacks is unsure although the clocks are equal")
			}
		}
		if len(missing) > 0 || unsure {
			return
		}
		sure++
		for _, inc := range theirs.Incs() {
			if lacks := ours.Missing(theirs.Entry(inc).Dots(inc)); len(lacks) > 0 {
				t.Fatalf("%v is missing, but Lacks did not report it", lacks)
			}
		}
	})
	t.Logf("%d cases were satisfied, %d had equal clocks", sure, equal)
	if sure == 0 || equal == 0 {
		t.Errorf("%d cases were satisfied, %d had equal clocks; the test needs both kinds", sure, equal)
	}
}

// A Past lists the most recent writers explicitly, so their further writes do not make
// Lacks unsure.
func TestPastListsRecentWriters(t *testing.T) {
	clock := crdt.NewClock()
	for inc := range crdt.Inc(200) {
		clock.Add(crdt.Span{Inc: inc + 1, Lo: 1, Hi: 1})
	}
	a, b := replicatorOf(clock), replicatorOf(clock)
	writers := []writer{}
	for _, r := range []*Replicator{a, b} {
		r.LinkUp(start, "w", RoleDirect)
	}
	for i := range 3 {
		w := newWriter(crdt.Inc(3 + 10*i))
		w.put(t, "k", "") // skip the dot that both clocks already contain
		writers = append(writers, w)
	}
	write := func(w writer, to ...*Replicator) {
		op := encoded(w.put(t, "k", ""))
		for _, r := range to {
			mustStep(t, r, start, "w", op)
		}
	}
	for _, w := range writers {
		write(w, a, b)
	}
	p := a.Past(8)
	for _, w := range writers {
		write(w, b)
	}
	write(newWriter(5000), b) // an incarnation newer than any in the Past
	if missing, unsure := b.Lacks(p); len(missing) > 0 || unsure {
		t.Errorf("missing %v, unsure %v", missing, unsure)
	}
	write(writers[0], a)
	write(writers[0], a)
	if missing, unsure := b.Lacks(a.Past(8)); len(missing) != 1 || unsure {
		t.Errorf("with an op that only a has: missing %v, unsure %v", missing, unsure)
	}
}

// Seek requests dots that do not arrive on their own.
func TestSeek(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	pump(t, start, a, b)
	now := start.Add(time.Second)
	d := mustPut(t, a, now, "k")
	for ok := true; ok; { // discard the frames
		_, ok = a.NextFrame(now, "b", nil, 64<<10)
	}
	b.Seek(now, 1, crdt.DotsOf(d))
	b.Seek(now, 1, crdt.DotsOf(d))
	if n := len(b.wants); n != 1 {
		t.Errorf("%d entries for one dot", n)
	}
	for range 100 {
		now = now.Add(time.Millisecond)
		b.Tick(now)
		pump(t, now, a, b)
		if b.Replica().Clock().Contains(d) {
			return
		}
	}
	t.Error("the dot was never fetched")
}
