package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func TestLagBins(t *testing.T) {
	for ms := int64(-3); ms < 1<<21; ms += 1 + ms/100 {
		i := lagBin(ms)
		if i < lagBins-1 && lagBound(i) <= time.Duration(ms)*time.Millisecond {
			t.Fatalf("%d ms is in bin %d, which ends at %s", ms, i, lagBound(i))
		}
		if i > 0 && lagBound(i-1) > time.Duration(ms)*time.Millisecond {
			t.Fatalf("%d ms is in bin %d, but the previous bin ends at %s", ms, i, lagBound(i-1))
		}
	}
}

func TestLagQuantiles(t *testing.T) {
	var g lagTracker
	now := start.UnixNano()
	for i := range 1000 {
		ms := int64(1)
		if i >= 980 { // the slowest 2%
			ms = 400
		}
		g.record(g.origin(7), ms, now)
	}
	want := LagSummary{Recent: 1000, P50: 2 * time.Millisecond, P99: 512 * time.Millisecond}
	if got := g.total.summary(); got != want {
		t.Errorf("total %+v, want %+v", got, want)
	}
	if got := g.origins[7].history.summary(); got != want {
		t.Errorf("origin %+v, want %+v", got, want)
	}
	g.tick(now)
	if got := g.total.summary(); got != want {
		t.Errorf("after one rotation: %+v, want %+v", got, want)
	}
	g.tick(now + int64(lagWindow))
	want = LagSummary{}
	if got := g.total.summary(); got != want {
		t.Errorf("after the window %+v, want %+v", got, want)
	}
	if len(g.origins) != 0 {
		t.Error("a silent origin is kept beyond the window")
	}
}

func TestLagOriginsAreBounded(t *testing.T) {
	r := newReplicator("a", 1, Limits{})
	r.LinkUp(start, "b", RoleTree)
	r.LinkUp(start, "c", RoleDirect)
	at := crdt.HLCAt(start.UnixMilli())
	for i := range maxOrigins + 10 {
		r.handleBeacon(r.links["b"], beacon{origin: crdt.Inc(100 + i), at: at})
	}
	if n := len(r.lags.origins); n != maxOrigins {
		t.Errorf("%d origins are kept", n)
	}
	if n := len(r.links["c"].beacons); n != maxBeacons {
		t.Errorf("%d beacons wait", n)
	}
	if got, want := r.Stats().DropBeacon, int64(10+maxOrigins-maxBeacons); got != want {
		t.Errorf("%d drops counted, want %d", got, want)
	}
	if _, origins := r.Lags(20); len(origins) != 20 {
		t.Errorf("%d origins given, want 20", len(origins))
	}
}

// run advances the time by d in ticks of 50 ms, delivering all frames instantly, and
// returns the new time.
func run(t testing.TB, now time.Time, d time.Duration, all ...*Replicator) time.Time {
	t.Helper()
	for end := now.Add(d); now.Before(end); {
		now = now.Add(50 * time.Millisecond)
		tickAndPump(t, now, all...)
	}
	return now
}

// An origin sends beacons for one minute after a write. In a full mesh, every member
// receives each beacon once, directly from the origin.
func TestBeaconsFollowWrites(t *testing.T) {
	a, b, c := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newReplicator("c", 3, Limits{})
	linkUp(start, a, b, c)
	now := run(t, start, 5*time.Second, a, b, c)
	if a.Stats().BeaconsSent+b.Stats().BeaconsSent > 0 {
		t.Fatal("beacons were sent in a keyspace without writes")
	}
	mustPut(t, a, now, "k")
	pump(t, now, a, b, c)
	now = run(t, now, time.Minute, a, b, c)
	if sent := a.Stats().BeaconsSent; sent != 2*11 {
		t.Errorf("%d beacons sent to two peers in the minute after a write, want 22", sent)
	}
	for _, r := range []*Replicator{b, c} {
		if got := r.Stats().BeaconsReceived; got != 11 {
			t.Errorf("%s: %d beacons received, want 11", r.cfg.Self, got)
		}
		_, origins := r.Lags(10)
		if len(origins) != 1 || origins[0].Origin != 1 || origins[0].Recent != 12 || origins[0].P99 != time.Millisecond {
			t.Errorf("%s: %+v", r.cfg.Self, origins)
		}
	}
	before := a.Stats().BeaconsSent
	run(t, now, 2*time.Minute, a, b, c)
	if sent := a.Stats().BeaconsSent - before; sent != 0 {
		t.Errorf("%d beacons more than a minute after the last write", sent)
	}
}

// A sparse topology measures the lag by the ops alone, so rarely writing origins cause almost no frames.
func TestManyWritersAreQuiet(t *testing.T) {
	const nodes = 40
	var all []*Replicator
	for i := range nodes {
		all = append(all, newReplicator(PeerID(fmt.Sprintf("n%02d", i)), crdt.Inc(i+1), Limits{}))
	}
	for i, r := range all {
		for _, hop := range []int{1, 4, 13} {
			r.LinkUp(start, all[(i+hop)%nodes].cfg.Self, RoleTree)
			r.LinkUp(start, all[(i+nodes-hop)%nodes].cfg.Self, RoleTree)
		}
		mustPut(t, r, start, fmt.Sprint("k", i))
	}
	now := run(t, start, 25*time.Second, all...)
	count := func() (frames float64) {
		for _, r := range all {
			frames += float64(r.Stats().FramesSent)
		}
		return frames
	}
	before := count()
	run(t, now, 30*time.Second, all...)
	if rate := (count() - before) / 30 / nodes; rate > 0.2 {
		t.Errorf("%.2f frames per node and second, want at most 0.2", rate)
	}
	if _, origins := all[0].Lags(nodes); len(origins) != nodes-1 {
		t.Errorf("the lag of %d origins is known, want %d", len(origins), nodes-1)
	}
}

func TestBeaconFarAheadIsDropped(t *testing.T) {
	r := newReplicator("a", 1, Limits{})
	r.LinkUp(start, "b", RoleTree)
	r.beginCall(start)
	r.handleBeacon(r.links["b"], beacon{origin: 9, at: crdt.HLCAt(start.Add(time.Hour).UnixMilli())})
	r.handleBeacon(r.links["b"], beacon{origin: 9, at: crdt.HLCAt(start.Add(time.Second).UnixMilli())})
	if st := r.Stats(); st.DropBeacon != 1 || r.lags.origins[9].history.summary().Recent != 1 {
		t.Fatalf("%d dropped, %d noted", st.DropBeacon, r.lags.origins[9].history.summary().Recent)
	}
}
