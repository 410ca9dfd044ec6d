package undolog

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const testKeys = 5

// A testNode is a replica with a log, and a model of that log: a copy of every state.
type testNode struct {
	t          testing.TB
	dir        string
	now        int64 // the node's clock
	free, size int64 // of the disk
	replica    *crdt.Replica
	store      *Store
	log        *Log
	stale      bool
	newest     crdt.HLC

	states []modelState
}

type modelState struct {
	at    int64
	cells []*crdt.Cell
}

func newTestNode(t testing.TB, inc crdt.Inc) *testNode {
	n := &testNode{t: t, dir: t.TempDir(), now: 1e6, free: 1 << 40, size: 1 << 40}
	n.replica = crdt.NewReplica(crdt.State{Inc: inc, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()})
	n.states = []modelState{{at: n.now}}
	n.open()
	return n
}

// open opens the log as a new process would. Records that were only queued are lost.
func (n *testNode) open() {
	n.store = NewStore(Options{
		Dir: n.dir, NoSync: true, Logger: slog.New(slog.DiscardHandler),
		Now:   func() time.Time { return time.UnixMilli(n.now) },
		Space: func() (int64, int64) { return n.free, n.size },
	})
	root := func() (sum uint64) {
		for _, c := range n.cells() {
			sum += rand.NewPCG(uint64(c.Dot.Inc), c.Dot.Seq).Uint64()
		}
		return sum
	}
	n.log = n.store.Open("ks")
	n.log.SetRetention(time.Hour)
	n.log.Attach(Replica{Mu: new(sync.Mutex), Root: root, Clock: n.replica.Clock, Node: func(inc crdt.Inc) string { return fmt.Sprint("n", uint64(inc)) }})
	n.log.Flush()
}

func (n *testNode) cells() (cells []*crdt.Cell) {
	cells, _ = n.AppendCells(nil, "", "")
	return cells
}

// Cells and AppendCells implement Live for the keys k0, k1 and so on.
func (n *testNode) Cells(key string) []*crdt.Cell { return n.replica.Cells().ByKey(key) }

func (n *testNode) AppendCells(cells []*crdt.Cell, _, from string) ([]*crdt.Cell, string) {
	for i := range testKeys {
		if key := fmt.Sprint("k", i); key >= from {
			cells = append(cells, setOf(n.Cells(key)).sorted()...)
		}
	}
	return cells, ""
}

func (n *testNode) record(repair bool) {
	ch := n.replica.Changes()
	if !ch.Empty() {
		n.log.Append(ch, Source{NowMs: n.now, Self: n.replica.Inc(), Newest: n.newest, Stale: n.stale, Repair: repair})
		n.states = append(n.states, modelState{n.now, n.cells()})
	}
	ch.Reset()
}

// put advances the clock by a second, and writes a value.
func (n *testNode) put(key, value string) []*crdt.Op {
	n.now += 1000
	ops, err := n.replica.Put(crdt.Write{Key: key, Kind: crdt.KindRegister, Value: []byte(value), HLC: crdt.HLCAt(n.now)})
	if err != nil {
		n.t.Fatal(err)
	}
	n.record(false)
	return ops
}

// pull runs an anti-entropy round.
func (n *testNode) pull(peer *testNode) {
	theirs := setOf(peer.cells())
	for _, c := range peer.cells() {
		n.replica.Provide(c)
	}
	n.record(false)
	var lacks []crdt.Dot
	for _, c := range n.cells() {
		if theirs[c.Dot] == nil {
			lacks = append(lacks, c.Dot)
		}
	}
	n.replica.Conclude(crdt.Known{Clock: peer.replica.Clock().Clone(), Pending: peer.replica.Pending()}, slices.Values(lacks))
	n.record(true)
}

func (n *testNode) read(at int64) (string, Coverage) {
	n.t.Helper()
	var cells []*crdt.Cell
	_, c, err := n.log.Keys(n.t.Context(), Query{AtMs: at}, "", false, n, func(t *Timeline) (bool, error) {
		t.Rewind()
		cells = append(cells, t.Cells()...)
		return true, nil
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return textOf(cells), c
}

func (n *testNode) want(at int64) string {
	for _, s := range slices.Backward(n.states) {
		if s.at <= at {
			return textOf(s.cells)
		}
	}
	return "before the first state"
}

func textOf(cells []*crdt.Cell) string {
	var parts []string
	for _, c := range cells {
		parts = append(parts, c.Key+"="+string(c.Value))
	}
	return strings.Join(parts, " ")
}

// Replicas with skewed clocks write concurrently, lose ops, restart, crash and run out of space.
// Every read returns the state that the node had, or is refused for a reason that the test knows.
func TestAgainstModel(t *testing.T) {
	first, answers, refusals := tier.Seed(t), 0, 0
	for seed := range tier.Size[uint64](20, 1000) {
		t.Run(fmt.Sprint(first+seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(first+seed, 0))
			type member struct {
				*testNode
				inbox     []*crdt.Op
				down, cut bool
				doubtful  int64      // times before this one may be refused
				since     int64      // when the node went down
				missed    [][2]int64 // downtimes that must be refused
			}
			var nodes []*member
			for i := range 3 {
				n := &member{testNode: newTestNode(t, crdt.Inc(i+1))}
				n.now += rng.Int64N(60_000)
				nodes = append(nodes, n)
			}
			for step := range 80 {
				elapsed := 1 + rng.Int64N(500)
				for _, n := range nodes {
					n.now += elapsed
				}
				n, peer := nodes[rng.IntN(3)], nodes[rng.IntN(3)]
				key := fmt.Sprint("k", rng.IntN(testKeys))
				var ops []*crdt.Op
				switch choice := rng.IntN(40); {
				case n.down:
					n.open()
					n.down, n.stale = false, true
					if before := textOf(n.cells()); !peer.down {
						if n.pull(peer.testNode); before != textOf(n.cells()) {
							n.missed = append(n.missed, [2]int64{n.since, n.now})
						}
						n.doubtful = n.now
					}
					n.stale = false
				case choice < 12:
					ops = n.put(key, fmt.Sprint(step))
				case choice < 16:
					ops = n.replica.Delete(key, crdt.HLCAt(n.now))
					n.record(false)
				case choice < 23:
					for _, op := range n.inbox {
						n.replica.Apply(op)
						n.newest = max(n.newest, op.HLC)
					}
					n.inbox = nil
					n.record(false)
				case choice < 25:
					n.cut = !n.cut
				case choice < 27 && !n.cut && !peer.cut && !peer.down:
					n.pull(peer.testNode)
				case choice < 28: // a clean stop
					n.log.Append(new(crdt.Changes), Source{NowMs: n.now})
					n.store.flush()
					n.down, n.since, n.inbox = true, n.now, nil
				case choice < 29: // a power cut
					n.down, n.since, n.inbox, n.doubtful = true, n.now, nil, 1<<62
				case choice < 30 && step%4 == 0:
					n.free = 0
					n.store.flush()
					n.free, n.doubtful = 1<<40, n.now
				case choice < 33:
					n.store.flush()
				default:
					at := n.now - rng.Int64N(n.now-1e6)
					got, c := n.read(at)
					missed := slices.ContainsFunc(n.missed, func(d [2]int64) bool { return d[0] < at && at < d[1] })
					switch {
					case c.Gap != "" && at >= n.doubtful:
						t.Fatalf("step %d: refused %d without a reason: %s", step, at, c.Gap)
					case c.Gap != "":
						refusals++
					case got != n.want(at) || missed:
						t.Fatalf("step %d: got %q at %d, want %q; the node was down and missed writes: %v", step, got, at, n.want(at), missed)
					default:
						answers++
					}
				}
				if !n.down {
					n.doubtful = min(n.doubtful, n.now)
				}
				for _, other := range nodes {
					if other != n && !other.down && !other.cut && !n.cut {
						other.inbox = append(other.inbox, ops...)
					}
				}
			}
		})
	}
	if t.Logf("%d answers, %d refusals", answers, refusals); answers < refusals || refusals == 0 {
		t.Error("want mostly answers, and some refusals")
	}
}

func TestClockSetBack(t *testing.T) {
	n := newTestNode(t, 1)
	n.now += 1e9
	n.put("k0", "future")
	n.now -= 1e9
	n.put("k0", "good")
	at := n.now
	n.put("k0", "bad")
	if got, c := n.read(at); got != "k0=good" {
		t.Errorf("got %q, %+v", got, c)
	}
}

// Each of the changes that are recorded together has its own time.
func TestMadeBefore(t *testing.T) {
	n, peer := newTestNode(t, 1), newTestNode(t, 2)
	for _, key := range []string{"k0", "k1"} {
		peer.replica.Apply(n.put(key, "old")[0])
	}
	ops := slices.Concat(peer.put("k2", "late"), peer.replica.Delete("k1", crdt.HLCAt(peer.now)))
	since := n.now + 10_000
	n.now, peer.now = since+10_000, since+5000
	n.replica.Apply(ops[0])
	n.replica.Delete("k0", crdt.HLCAt(n.now))
	n.replica.Apply(ops[1])
	n.replica.Apply(peer.put("k3", "delayed, but made in the period")[0])
	n.record(false)
	var late []string
	_, _, err := n.log.Keys(t.Context(), Query{AtMs: since}, "", true, n, func(t *Timeline) (bool, error) {
		if s, _ := t.Back(); s.MadeBefore(since) {
			late = append(late, t.Key)
		}
		return true, nil
	})
	if got := strings.Join(late, " "); got != "k1 k2" || err != nil {
		t.Errorf("got the late keys %q, %v", got, err)
	}
}
