package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A traffic is a testCluster under load: its links take up to 20 ms, and a random node
// puts a key every millisecond.
type traffic struct {
	*testCluster
	keys int
	due  [8][]flight // frames in flight, indexed by the 5 ms step in which they arrive
}

func (f *traffic) run(d time.Duration) {
	f.t.Helper()
	for range int(d / (5 * time.Millisecond)) {
		f.now = f.now.Add(5 * time.Millisecond)
		f.steps++
		for range 5 {
			mustPut(f.t, f.nodes[f.rng.IntN(len(f.nodes))], f.now, fmt.Sprint("key", f.rng.IntN(f.keys)))
		}
		arrive := f.due[f.steps%len(f.due)]
		f.due[f.steps%len(f.due)] = nil
		for _, x := range arrive {
			mustStep(f.t, f.nodes[x.to], f.now, f.nodes[x.from].cfg.Self, x.frame)
		}
		for i, r := range f.nodes {
			if f.steps%10 == i%10 {
				r.Tick(f.now)
			}
			r.Changes().Reset()
			for _, j := range f.peers[i] {
				for {
					frame, ok := r.NextFrame(f.now, f.nodes[j].cfg.Self, nil, 64<<10)
					if !ok {
						break
					}
					if f.lost == nil || !f.lost(i, j, frame) {
						at := (f.steps + 1 + (i+j)%4) % len(f.due)
						f.due[at] = append(f.due[at], flight{i, j, frame})
					}
				}
			}
		}
	}
}

func newTraffic(t testing.TB, nodes, keys int) *traffic {
	f := &traffic{testCluster: newTestCluster(t, nodes, 1, Limits{}), keys: keys}
	f.run(10 * time.Second)
	return f
}

func (f *traffic) counted() (rounds, summaries int64) {
	for _, r := range f.nodes {
		s := r.Stats()
		rounds += s.SessionsOpened + s.SessionsAccepted
		summaries += s.SummariesReceived
	}
	return rounds, summaries
}

// Ops in flight do not trigger anti-entropy, but an op that was silently lost among
// them does.
func TestCutsUnderWrites(t *testing.T) {
	f := newTraffic(t, tier.Size(6, 24), 20_000)
	before, _ := f.counted()
	f.run(tier.Size(15*time.Second, time.Minute))
	after, summaries := f.counted()
	if after != before || summaries == 0 {
		t.Errorf("%d rounds after %d summaries, want no rounds", after-before, summaries)
	}
	for _, r := range f.nodes {
		if d := r.Divergences(); len(d) > 0 {
			t.Errorf("alarm: %+v", d)
		}
	}

	r := f.nodes[3]
	order := r.sortedLinks
	r.sortedLinks = nil // without links, the op is neither sent nor added to the ring
	lost := mustPut(t, r, f.now, "lost")
	r.sortedLinks = order
	f.run(time.Second)
	if n := f.numMissing(lost); n != len(f.nodes)-1 {
		t.Fatalf("%d nodes lack the lost op, want all but the writer", n)
	}
	took := time.Second
	for ; f.numMissing(lost) > 0 && took < 20*time.Second; took += 100 * time.Millisecond {
		f.run(100 * time.Millisecond)
	}
	if took > 10*time.Second {
		t.Errorf("the lost op took %s to reach all nodes", took)
	}
	t.Logf("repaired after %s", took)
}

func take(t *rapid.T, r *Replicator, op *crdt.Op) {
	if err := r.Step(start, "c", encoded(op)); err != nil {
		t.Fatal(err)
	}
}

// A cut equals the root of a replica that never received the later ops, in whatever
// order the ops for different keys arrived.
func TestCutExcludesLaterOps(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		past, later := newReplicator("a", 9, Limits{}), newReplicator("b", 9, Limits{})
		w := []writer{newWriter(1), newWriter(2)}
		ops := make([][]*crdt.Op, 3) // indexed by key
		base := start.UnixMilli() / bucketMs
		for i := range rapid.IntRange(1, 20).Draw(rt, "ops") {
			at := crdt.HLCAt((base + int64(i)) * bucketMs)
			x := rapid.IntRange(0, 1).Draw(rt, "writer")
			k := rapid.IntRange(0, len(ops)-1).Draw(rt, "key")
			key := fmt.Sprint("key", k)
			var made []*crdt.Op
			if rapid.IntRange(0, 3).Draw(rt, "delete") == 0 {
				made = w[x].Delete(key, at)
			} else {
				var err error
				if made, err = w[x].Put(crdt.Write{Key: key, Kind: crdt.KindRegister, HLC: at}); err != nil {
					rt.Fatal(err)
				}
			}
			for _, op := range made {
				w[1-x].Apply(op)
			}
			ops[k] = append(ops[k], made...)
		}
		last := base + rapid.Int64Range(-1, 20).Draw(rt, "last")
		for _, r := range []*Replicator{past, later} {
			r.LinkUp(start, "c", RoleQuiet)
		}
		for len(ops) > 0 {
			k := rapid.IntRange(0, len(ops)-1).Draw(rt, "arrives")
			if len(ops[k]) == 0 {
				ops = slices.Delete(ops, k, k+1)
				continue
			}
			op := ops[k][0]
			ops[k] = ops[k][1:]
			if op.HLC.WallMs()/bucketMs <= last {
				take(rt, past, op)
			}
			take(rt, later, op)
		}
		if got, want := later.cutAt(last), past.root(); got != want {
			rt.Fatalf("cut at %d: %+v, want %+v", last-base, got, want)
		}
	})
}

func TestTruncateEntry(t *testing.T) {
	e := crdt.Entry{Prefix: 5, Islands: []crdt.Interval{{Lo: 7, Hi: 9}, {Lo: 12, Hi: 12}}}
	for seq := uint64(1); seq < 15; seq++ {
		got := truncateEntry(e, seq)
		want := crdt.NewClock()
		for s := uint64(1); s < seq; s++ {
			if e.Contains(s) {
				want.Add(crdt.Span{Inc: 1, Lo: s, Hi: s})
			}
		}
		if !got.Equal(want.Entry(1)) {
			t.Errorf("truncateEntry(e, %d) = %+v, want %+v", seq, got, want.Entry(1))
		}
	}
}

func TestTimeBucketsAreBounded(t *testing.T) {
	r := newReplicator("a", 1, Limits{})
	now := start
	for i := range 2 * maxBuckets {
		at := crdt.HLCAt(now.UnixMilli() + int64(i)*bucketMs)
		if _, err := r.Put(now, crdt.Write{Key: fmt.Sprint(i), Kind: crdt.KindRegister, HLC: at}); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(r.buckets.all); n != maxBuckets {
		t.Errorf("%d time buckets", n)
	}
	var s timeBuckets
	for i := range maxFirstSeqs + 10 {
		s.add(0, crdt.Dot{Inc: crdt.Inc(i + 1), Seq: 1}, crdt.HLCAt(int64(i)), true, reconcile.Sum{})
	}
	if s.firstSeqs > maxFirstSeqs {
		t.Errorf("%d firstSeq entries", s.firstSeqs)
	}
	now = now.Add(time.Duration(bucketTTL))
	if r.beginCall(now); r.lastCut() != nil || r.buckets.firstSeqs != 0 {
		t.Errorf("%d time buckets remain after %s", len(r.buckets.all), time.Duration(bucketTTL))
	}
}
