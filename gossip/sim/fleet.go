package sim

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// Config configures a [Fleet].
type Config struct {
	Seed  uint64
	Nodes int
	Zones int // default 1
	// Far is the additional one-way latency between zones.
	Far time.Duration
	// Cores, if nonzero, puts all nodes on one machine with that many cores. CPU
	// contention then delays messages and timers, and a node that answers probes too
	// late is declared failed. If Cores is zero, each node has its own machine.
	Cores int
	// Hidden is the number of nodes, counted from the last, that are each behind their
	// own NAT. They can dial out but cannot be dialed.
	Hidden int
	// Released makes the nodes behave like the first release, which has no bridges
	// between zones and does not back off on an overloaded machine.
	Released bool
	// Keys is the number of keys preloaded on every node, and ValueBytes the size of
	// each value.
	Keys, ValueBytes int
	LAN              LAN
	Limits           gossip.Limits
	// Writers is how many nodes write in a scenario. Default 16.
	Writers int

	// Cables, if not nil, connects every pair of nodes with an unreliable link.
	// Otherwise the links follow the topology and each node's view of the membership.
	Cables *Cables
	// Skew is the maximum offset of a node's clock, in either direction.
	Skew time.Duration
	// Persist is the interval at which each node saves the state that a restart from
	// [Disk] recovers. Zero means never.
	Persist time.Duration
	// Frame is the frame size limit in bytes. Default 64 KiB.
	Frame int
	// Causal turns on causal delivery. Watch checks for violations of causal order,
	// whether or not Causal is set; see [Fleet.Anomalies].
	Causal, Watch bool
	// AllTicks calls Replicator.Tick even when NextDue reports no work. This must not
	// change the outcome.
	AllTicks bool
}

// Cables configures a full mesh of unreliable connections without a membership model:
// nodes never declare each other failed, and keep redialing.
type Cables struct {
	Redial time.Duration // maximum delay before a broken connection is redialed
	Ghosts float64       // probability that a frame lost with a broken connection is delivered on the next one
}

// epoch is the wall-clock time at which every simulation starts, in Unix nanoseconds.
var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()

// tick is the period of Replicator.Tick.
const tick = 50 * time.Millisecond

// A Fleet is a simulated cluster. It is not safe for concurrent use.
type Fleet struct {
	cfg      Config
	lan      LAN
	rng      *rand.Rand
	now      int64 // virtual time since the start, in nanoseconds
	skipped  int64 // total time passed to Skip; added to the nodes' clocks
	queue    queue
	nodes    []*node
	ids      map[string]int32
	topology *overlay.Zones

	splits    []*split
	oneWay    map[[2]int32]bool
	unsettled int64 // membership views may keep changing until this time
	viewing   bool

	ledger       ledger
	causal       causalChecker
	changed      func(*node) // optional hook, called after each change to a node's replica
	probes       map[dot]*Probe
	traffic      Traffic
	across       Traffic // the part of traffic that crossed between zones
	host         Host
	freeAt       int64        // time until which the shared cores are busy
	stoppedStats gossip.Stats // accumulated counters of processes that have exited
	trace        *xxhash.Digest
	buf          [8]byte
	err          error

	// Events counts the events processed, Lost the frames lost, and Breaks the
	// connections that Break has broken.
	Events, Lost, Breaks int
	InboxMax             int // longest inbox of any node since the last call to Sizes
}

// New returns a fleet at time zero. All processes start at once, and dial their links
// within the first second.
func New(cfg Config) *Fleet {
	if cfg.LAN == (LAN{}) && cfg.Cables == nil {
		cfg.LAN = DefaultLAN
	}
	if cfg.Frame == 0 {
		cfg.Frame = 64 << 10
	}
	f := &Fleet{
		cfg: cfg, lan: cfg.LAN, rng: rand.New(rand.NewPCG(cfg.Seed, 0x666c656574)), ids: make(map[string]int32),
		oneWay: make(map[[2]int32]bool), ledger: ledger{Ops: make(map[dot]*Op)}, probes: make(map[dot]*Probe), trace: xxhash.New(),
	}
	if cfg.Watch {
		f.causal.clocks = make(map[dot]*crdt.Clock)
		f.changed = f.checkCausal
	}
	members := make([]overlay.Member, cfg.Nodes)
	for i := range members {
		members[i] = f.addNode()
	}
	f.topology = overlay.NewZones(members, !cfg.Released)
	full := f.preload()
	for i, n := range f.nodes {
		n.behindNAT = i >= cfg.Nodes-cfg.Hidden
		n.changes = []change{{at: -int64(time.Hour), up: true}}
		f.start(n, full, time.Duration(f.rng.Int64N(int64(time.Second))))
		if cfg.Persist > 0 {
			n.old = n.image()
			f.do(f.between(0, cfg.Persist), func() { f.persist(n) })
		}
	}
	return f
}

// Now returns the virtual time since the start, excluding skipped time.
func (f *Fleet) Now() time.Duration { return time.Duration(f.now) }

// Len returns the number of nodes, including those that are down.
func (f *Fleet) Len() int { return len(f.nodes) }

// TraceHash returns a hash of all events so far, in order. Identical runs have equal
// hashes.
func (f *Fleet) TraceHash() uint64 { return f.trace.Sum64() }

// Replicator returns the replicator of node i, or nil if the node is down.
func (f *Fleet) Replicator(i int) *gossip.Replicator { return f.nodes[i].rep }

// clock returns the current time on n's wall clock, including its skew.
func (f *Fleet) clock(n *node) time.Time { return time.Unix(0, epoch+f.now+f.skipped+int64(n.skew)) }

// Skip moves the clocks of all nodes forward by d without running any events. It saves
// simulating the periodic summaries of an idle fleet, and is meant for times when
// nothing is in flight.
func (f *Fleet) Skip(d time.Duration) { f.skipped += int64(d) }

func (f *Fleet) after(d int64, e event) { f.queue.push(f.now+d, e) }

func (f *Fleet) do(d time.Duration, do func()) { f.after(int64(d), event{do: do}) }

// between returns a random duration in [from, to].
func (f *Fleet) between(from, to time.Duration) time.Duration {
	return from + time.Duration(f.rng.Int64N(int64(to-from)+1))
}

// record adds an event, described by numbers, and the current time to the trace hash.
func (f *Fleet) record(numbers ...uint64) {
	for _, u := range numbers {
		binary.LittleEndian.PutUint64(f.buf[:], u)
		_, _ = f.trace.Write(f.buf[:])
	}
	binary.LittleEndian.PutUint64(f.buf[:], uint64(f.now))
	_, _ = f.trace.Write(f.buf[:])
}

// fail records a violated invariant, which stops the simulation. Only the first is
// kept.
func (f *Fleet) fail(format string, args ...any) {
	if f.err == nil {
		f.err = fmt.Errorf("at %s: "+format, append([]any{f.Now()}, args...)...)
	}
}

// RunFor advances the simulation by d. It stops early and returns an error if an
// invariant is violated.
func (f *Fleet) RunFor(d time.Duration) error {
	end := f.now + int64(d)
	for f.err == nil {
		at, ok := f.queue.next()
		if !ok || at > end {
			break
		}
		e := f.queue.pop()
		f.now = at
		f.Events++
		switch e.kind {
		case doFunc:
			e.do()
		case doFrame:
			f.arrive(e)
		case doRun:
			f.runInbox(e.node)
		case doWrite:
			f.resume(e.link, e.end, e.gen)
		case doTick:
			f.tick(e.node, at)
		case doLateFrame:
			f.receive(e)
		case doLateTick:
			f.tickNow(e.node)
		}
	}
	f.now = end
	return f.err
}

// Settle runs the simulation until all running nodes have converged and no ops are
// queued, and then calls Check. It returns the time taken, rounded up to 250 ms. It
// fails if the nodes have not converged within limit.
func (f *Fleet) Settle(limit time.Duration) (took time.Duration, err error) {
	for took < limit {
		if err := f.RunFor(250 * time.Millisecond); err != nil {
			return took, err
		}
		took += 250 * time.Millisecond
		if f.Differing() == 0 && f.queued() == 0 && f.cablesIdle() {
			return took, f.Check()
		}
	}
	return took, fmt.Errorf("%d nodes have not converged after %s", f.Differing(), limit)
}
