package sim

import (
	"cmp"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	seeds = flag.Int("seeds", tier.Size(8, 300), "random schedules to run")
	first = flag.Uint64("seed", 0, "the first seed; 0 = a fixed one, or in the campaign a fresh one for random schedules")
	churn = flag.Int("churn", tier.Size(50, 500), "leave, rejoin and create schedules to run (F2)")
)

// firstSeed returns the seed for a test of invariants that hold for every seed.
func firstSeed(t *testing.T) uint64 {
	if *first != 0 {
		return *first
	}
	return tier.Seed(t)
}

// fixedSeed returns the seed for a test with bounds on latency, traffic or load.
// They hold for typical runs, and an unlucky seed can exceed them.
func fixedSeed() uint64 { return cmp.Or(*first, 1) }

func TestRandomSchedules(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+uint64(*seeds); seed++ {
		if _, err := Random(seed).Run(); err != nil {
			t.Fatalf("%v\nreproduce: go test ./gossip/sim -run 'TestRandomSchedules$' -seed %d -seeds 1", err, seed)
		}
	}
}

func TestSameSeedSameTrace(t *testing.T) {
	from := firstSeed(t)
	hashes := make(map[uint64]bool)
	for seed := from; seed < from+5; seed++ {
		a, err := Random(seed).Run()
		if err != nil {
			t.Fatal(err)
		}
		b, err := Random(seed).Run()
		if err != nil {
			t.Fatal(err)
		}
		if a.TraceHash() != b.TraceHash() || a.Events != b.Events {
			t.Fatalf("seed %d: trace %x with %d events, then %x with %d", seed, a.TraceHash(), a.Events, b.TraceHash(), b.Events)
		}
		hashes[a.TraceHash()] = true
	}
	if len(hashes) != 5 {
		t.Fatalf("5 seeds gave %d traces", len(hashes))
	}
}

// A tick before NextDue has no effect, so callers may skip it.
func TestIdleTicksDoNothing(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+tier.Size[uint64](5, 20); seed++ {
		p := Random(seed)
		p.LAN.Latency += 7013 // an odd number of nanoseconds, so that no frame arrives exactly at a tick
		due, err := p.Run()
		if err != nil {
			t.Fatal(err)
		}
		p.AllTicks = true
		all, err := p.Run()
		if err != nil {
			t.Fatal(err)
		}
		if all.TraceHash() != due.TraceHash() {
			t.Fatalf("seed %d: trace %x with all ticks, %x with those that are due\nreproduce: go test ./gossip/sim -run IdleTicks -seed %d",
				seed, all.TraceHash(), due.TraceHash(), seed)
		}
	}
}

// lan returns the configuration of a small, fully connected cluster with low latency.
func lan(seed uint64, nodes int) Config {
	return Config{
		Seed: seed, Nodes: nodes, LAN: LAN{Latency: time.Millisecond, Jitter: time.Millisecond},
		Cables: &Cables{Redial: 300 * time.Millisecond}, Persist: 5 * time.Second,
	}
}

// heal removes all faults and waits up to limit for the nodes to converge.
func (f *Fleet) heal(limit time.Duration) error {
	f.Heal()
	_, err := f.Settle(limit)
	return err
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func visibleValues(s *Fleet, i int, key string) (values []string) {
	for _, c := range s.Replicator(i).Replica().Cells().ByKey(key) {
		values = append(values, string(c.Value))
	}
	return values
}

func TestBroadcastReachesAllWithoutAntiEntropy(t *testing.T) {
	s := New(lan(fixedSeed(), 5))
	must(t, s.RunFor(2*time.Second))
	var before int64
	for i := range 5 {
		before += s.Replicator(i).Stats().SessionsOpened
	}
	for i := range 200 {
		s.Put(i%5, fmt.Sprintf("k%d", i), []byte("v"))
		must(t, s.RunFor(5*time.Millisecond))
	}
	must(t, s.RunFor(20*time.Millisecond))
	for i := range 5 {
		st := s.Replicator(i).Stats()
		if st.Cells != 200 || st.OpsDuplicate != 0 || st.GraftsSent != 0 {
			t.Errorf("node %d: %d cells, %d duplicates, %d grafts", i, st.Cells, st.OpsDuplicate, st.GraftsSent)
		}
		before -= st.SessionsOpened
	}
	if before != 0 {
		t.Errorf("%d anti-entropy rounds were needed, want 0", -before)
	}
	must(t, s.heal(time.Minute))
}

// After a partition with writes and deletes on both sides, the replicas converge to
// exactly the values that were not deleted or overwritten by a node that had seen them.
func TestPartitionHeals(t *testing.T) {
	s := New(lan(fixedSeed(), 5))
	for i := range 100 {
		s.Put(i%5, fmt.Sprintf("k%d", i), []byte("old"))
	}
	must(t, s.heal(time.Minute))
	s.Partition([]int{0, 1}, []int{2, 3, 4})
	must(t, s.RunFor(5*time.Second))
	for i := range 100 {
		key := fmt.Sprintf("k%d", i)
		switch i % 4 {
		case 0: // overwritten on both sides: siblings
			s.Put(0, key, []byte("left"))
			s.Put(2, key, []byte("right"))
		case 1: // deleted on one side, overwritten on the other: the write survives
			s.Delete(1, key)
			s.Put(3, key, []byte("right"))
		case 2: // deleted on both
			s.Delete(0, key)
			s.Delete(4, key)
		}
	}
	s.Put(1, "new-left", []byte("left"))
	s.Put(4, "new-right", []byte("right"))
	must(t, s.RunFor(time.Minute))
	before := s.Now()
	must(t, s.heal(5*time.Second)) // recovery must not wait for a 30 s timer (failure F6 in jepsen/README.md)
	t.Logf("settled in %s", s.Now()-before)
	for n := range 5 {
		for i := range 100 {
			got := len(visibleValues(s, n, fmt.Sprintf("k%d", i)))
			if want := []int{2, 1, 0, 1}[i%4]; got != want {
				t.Fatalf("node %d shows %d values of k%d, want %d", n, got, i, want)
			}
		}
		if len(visibleValues(s, n, "new-left")) != 1 || len(visibleValues(s, n, "new-right")) != 1 {
			t.Fatalf("node %d lacks a new key", n)
		}
	}
}

// A link that is too slow for the write rate sends only the newest value of each key.
func TestSlowLinkCoalesces(t *testing.T) {
	cfg := lan(fixedSeed(), 2)
	cfg.LAN.Bandwidth = 2_000
	s := New(cfg)
	must(t, s.RunFor(2*time.Second))
	for i := range 3_000 {
		s.Put(0, fmt.Sprintf("k%d", i%50), []byte("value"))
		if i%100 == 0 {
			must(t, s.RunFor(time.Millisecond))
		}
	}
	must(t, s.heal(2*time.Minute))
	st := s.Replicator(0).Stats()
	t.Logf("%d ops sent for 3,000, %d coalesced", st.OpsSent, st.OpsCoalesced)
	if st.OpsCoalesced < 2_000 || st.OpsSent > 500 || st.Overflows != 0 {
		t.Fatalf("%d sent, %d coalesced, %d overflows", st.OpsSent, st.OpsCoalesced, st.Overflows)
	}
}

// A queue overflow is repaired by one or two anti-entropy rounds, and loses no writes.
func TestOverflowCostsOneRound(t *testing.T) {
	cfg := lan(fixedSeed(), 2)
	cfg.LAN.Bandwidth = 20_000
	cfg.Limits = gossip.Limits{QueueRefs: 100}
	s := New(cfg)
	must(t, s.RunFor(3*time.Second))
	before := s.Replicator(0).Stats().SessionsOpened + s.Replicator(1).Stats().SessionsOpened
	for i := range 500 {
		s.Put(0, fmt.Sprintf("k%d", i), []byte("value"))
	}
	must(t, s.heal(time.Minute))
	st := s.Replicator(0).Stats()
	rounds := st.SessionsOpened + s.Replicator(1).Stats().SessionsOpened - before
	if st.Overflows == 0 || rounds == 0 || rounds > 2 {
		t.Fatalf("%d overflows, %d anti-entropy rounds", st.Overflows, rounds)
	}
}

// Ops that a broken link loses are fetched from the other peers that announce them.
func TestLossAtLinkBreakIsGrafted(t *testing.T) {
	cfg := lan(fixedSeed(), 3)
	cfg.Cables.Redial = 10 * time.Second
	s := New(cfg)
	must(t, s.heal(time.Minute))
	s.Break(0, 1)
	for i := range 20 {
		s.Put(0, fmt.Sprintf("k%d", i), []byte("v"))
	}
	must(t, s.RunFor(500*time.Millisecond))
	st := s.Replicator(1).Stats()
	if st.Cells != 20 || st.GraftsSent == 0 {
		t.Fatalf("%d cells, %d grafts", st.Cells, st.GraftsSent)
	}
	must(t, s.heal(time.Minute))
}

func TestCatchUp(t *testing.T) {
	s := New(lan(fixedSeed(), 3))
	must(t, s.heal(time.Minute))
	s.Partition([]int{2})
	must(t, s.RunFor(5*time.Second))
	for i := range 10_000 {
		s.Put(i%2, fmt.Sprintf("key-%d", i), make([]byte, 100))
		if i%100 == 0 {
			must(t, s.RunFor(10*time.Millisecond))
		}
	}
	must(t, s.RunFor(5*time.Second))
	s.Heal()
	must(t, s.RunFor(2*time.Second))
	if got := s.Replicator(2).Replica().Cells().Len(); got != 10_000 {
		t.Fatalf("%d cells after 2 s", got)
	}
	must(t, s.heal(10*time.Second))
}

// A delete that overtakes the put it removes still wins, and a put right after the
// delete is visible at once.
func TestF1DeleteBeforeCreate(t *testing.T) {
	cfg := lan(fixedSeed(), 3)
	cfg.LAN.Latency, cfg.LAN.Jitter = 20*time.Millisecond, 0
	s := New(cfg)
	must(t, s.heal(time.Minute))
	s.Break(0, 2) // so that node 2 receives the delete before the put
	s.Put(0, "k", []byte("one"))
	must(t, s.RunFor(25*time.Millisecond))
	if !s.Delete(1, "k") {
		t.Fatal("node 1 has nothing to delete")
	}
	must(t, s.RunFor(25*time.Millisecond))
	if got := visibleValues(s, 2, "k"); len(got) != 0 {
		t.Fatalf("node 2 shows %q", got)
	}
	s.Put(1, "k", []byte("two"))
	must(t, s.RunFor(25*time.Millisecond))
	if got := visibleValues(s, 2, "k"); len(got) != 1 || got[0] != "two" {
		t.Fatalf("node 2 shows %q at once after the new create", got)
	}
	must(t, s.heal(time.Minute))
	for i := range 3 {
		if got := visibleValues(s, i, "k"); len(got) != 1 || got[0] != "two" {
			t.Fatalf("node %d shows %q", i, got)
		}
	}
}

// Nodes converge although they restart and reconnect at random while a few keys are
// rapidly deleted and recreated.
func TestF2LeaveRejoinCreate(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+uint64(*churn); seed++ {
		p := Random(seed)
		p.Names, p.Steps, p.Pause = 3, 60, 15*time.Millisecond
		p.Put, p.Delete, p.Collect, p.Break, p.Partition, p.Heal, p.Restart, p.Backup = 10, 5, 0, 3, 1, 3, 4, 1
		p.Cables.Redial, p.Origins = 10*time.Millisecond, []Origin{Current, Current, Disk, Nothing}
		if _, err := p.Run(); err != nil {
			t.Fatalf("%v\nreproduce: go test ./gossip/sim -run TestF2 -seed %d -churn 1", err, seed)
		}
	}
}

// There are no tombstones that could expire, so a replica that was away for hours
// resurrects nothing. After convergence, the links are almost idle.
func TestF3StaleCopyNeverReturns(t *testing.T) {
	s := New(lan(fixedSeed(), 4))
	for i := range 50 {
		s.Put(0, fmt.Sprintf("k%d", i), []byte("v"))
	}
	must(t, s.heal(time.Minute))
	s.Partition([]int{3})
	for i := range 50 {
		s.Delete(i%3, fmt.Sprintf("k%d", i))
	}
	must(t, s.RunFor(2*time.Hour))
	must(t, s.heal(time.Minute))
	for i := range 4 {
		st := s.Replicator(i).Stats()
		if st.Cells != 0 || st.Pending != 0 {
			t.Fatalf("node %d: %d cells, %d pending removals", i, st.Cells, st.Pending)
		}
	}
	must(t, s.RunFor(time.Minute))
	before := s.traffic.Total()
	must(t, s.RunFor(10*time.Minute))
	perLink := (s.traffic.Total() - before) / 6 / 2 / 10 // bytes per link, direction and minute
	t.Logf("%d bytes a minute each way on an idle link", perLink)
	if perLink > 100 {
		t.Fatalf("idle links carry %d bytes a minute", perLink)
	}
}

// Restarting from an old backup, an empty disk or the last saved state resurrects no
// deleted keys.
func TestF4RestoredBackupResurrectsNothing(t *testing.T) {
	for _, from := range []Origin{Older, Nothing, Disk} {
		s := New(lan(fixedSeed(), 3))
		for i := range 50 {
			s.Put(i%3, fmt.Sprintf("k%d", i), []byte("v"))
		}
		must(t, s.heal(time.Minute))
		s.Backup(2)
		for i := range 40 {
			s.Delete(i%3, fmt.Sprintf("k%d", i))
		}
		s.Put(1, "k0", []byte("revived"))
		must(t, s.heal(time.Minute))
		must(t, s.RunFor(10*time.Minute))
		s.Restart(2, from)
		s.Put(2, "after", []byte("v"))
		must(t, s.heal(time.Minute))
		if got := s.Replicator(2).Replica().Cells().Len(); got != 12 {
			t.Fatalf("origin %d: %d cells, want 12", from, got)
		}
	}
}

// A write from a node whose clock is far ahead is still replaced by a later write that
// has seen it, and does not advance the other nodes' clocks.
func TestF14ClockFarAhead(t *testing.T) {
	s := New(lan(fixedSeed(), 3))
	must(t, s.heal(time.Minute))
	s.nodes[0].skew = 365 * 24 * time.Hour
	s.Put(0, "k", []byte("future"))
	must(t, s.RunFor(time.Second))
	s.Put(1, "k", []byte("now"))
	must(t, s.RunFor(time.Second))
	for i := range 3 {
		if got := visibleValues(s, i, "k"); len(got) != 1 || got[0] != "now" {
			t.Fatalf("node %d shows %q", i, got)
		}
	}
	for i := 1; i < 3; i++ {
		if ahead := s.Replicator(i).MaxHLC().WallMs() - s.clock(s.nodes[i]).UnixMilli(); ahead > 5_000 {
			t.Errorf("node %d's clock may follow to %d ms ahead", i, ahead)
		}
		if s.Replicator(i).Stats().OpsFarAhead == 0 {
			t.Errorf("node %d did not count it", i)
		}
	}
	must(t, s.heal(time.Minute))
}

// If another process writes under a replica's incarnation, as after a data directory is
// copied, the replica detects it, keeps the write, and continues under a new
// incarnation.
func TestOwnDotNotIssuedHere(t *testing.T) {
	s := New(lan(fixedSeed(), 2))
	must(t, s.heal(time.Minute))
	forged := crdt.Dot{Inc: s.nodes[1].inc, Seq: 7}
	now := s.clock(s.nodes[0])
	twin := gossip.New(gossip.Config{Self: "twin", Seed: keyspaceSeed}, crdt.State{Inc: forged.Inc, Seq: 6, Cells: crdt.NewMapCells()}, nil)
	r := s.Replicator(1)
	r.LinkUp(now, "twin", gossip.RoleDirect)
	hello, _ := r.NextFrame(now, "twin", nil, 1<<16)
	twin.LinkUp(now, "n", gossip.RoleDirect)
	must(t, twin.Step(now, "n", hello))
	if _, err := twin.Put(now, crdt.Write{Key: "k", Kind: crdt.KindRegister}); err != nil {
		t.Fatal(err)
	}
	frame, _ := twin.NextFrame(now, "n", nil, 1<<16)
	must(t, r.Step(now, "twin", frame))
	if !r.Lost() || r.Stats().ForeignDots != 1 || r.Replica().Cells().ByDot(forged) == nil {
		t.Fatalf("lost %v, %d foreign dots", r.Lost(), r.Stats().ForeignDots)
	}
	if _, err := r.Put(now, crdt.Write{Key: "k", Kind: crdt.KindRegister}); err != gossip.ErrRenew {
		t.Fatalf("put under the old Inc: %v", err)
	}
	r.Renew(forged.Inc + 1)
	d, err := r.Put(now, crdt.Write{Key: "k", Kind: crdt.KindRegister})
	if err != nil || d != (crdt.Dot{Inc: forged.Inc + 1, Seq: 1}) {
		t.Fatalf("put under the new Inc: %v, %v", d, err)
	}
}
