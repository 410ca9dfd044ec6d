package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

type dot = crdt.Dot

// keyspaceSeed is the Merkle tree hash seed of the simulated keyspace.
const keyspaceSeed = 0x666c656574

// A node is one simulated machine and the process running on it.
type node struct {
	id        int32
	name      string
	zone      string
	behindNAT bool // behind NAT; see Config.Hidden
	changes   []change

	run   int // incremented when a process starts or stops, to cancel the old one's timers
	since int64
	self  gossip.PeerID
	inc   crdt.Inc
	rep   *gossip.Replicator // nil while the process is down
	peers map[gossip.PeerID]*link
	hlc   crdt.HLC
	disk  image // state at the moment when the last process stopped
	saved image // state at the last periodic save; see Config.Persist
	old   image // state at the last Backup
	skew  time.Duration

	links   map[int32]*link
	wanted  []int32
	spare   []int32
	partner int32

	slow   int64 // factor by which the node's CPU costs are multiplied
	busy   int64 // time until which the node's CPU is busy
	inbox  []arrival
	head   int
	tickAt int64 // time of the next scheduled tick; 0 if none

	suspect         bool
	overloadedUntil int64 // see Fleet.overloaded
	awake           int64 // time until which the process is awake; see Fleet.wake
	phase           int64
}

// An arrival is a received frame that is waiting for the node's CPU.
type arrival struct {
	link *link
	end  uint8
	gen  uint32
	data []byte
}

// An image is a replica's state on disk. Images share their cells, which are immutable.
type image struct {
	cells   *crdt.MapCells
	clock   *crdt.Clock
	pending crdt.Dots
	inc     crdt.Inc // incarnation of the process that saved the image; 0 if it wrote no ops
}

// addNode adds a machine without starting a process on it.
func (f *Fleet) addNode() overlay.Member {
	id := int32(len(f.nodes))
	n := &node{
		id: id, name: fmt.Sprintf("n%05d", id), zone: fmt.Sprintf("z%d", int(id)%max(f.cfg.Zones, 1)),
		links: make(map[int32]*link), partner: -1, slow: 1, phase: f.rng.Int64N(int64(tick)),
	}
	if f.cfg.Skew > 0 {
		n.skew = f.between(-f.cfg.Skew, f.cfg.Skew)
	}
	f.nodes = append(f.nodes, n)
	f.ids[n.name] = id
	return overlay.Member{Name: n.name, Zone: n.zone}
}

// preload returns the initial replica state of all nodes, which has Config.Keys keys.
func (f *Fleet) preload() image {
	im := image{cells: crdt.NewMapCells(), clock: crdt.NewClock()}
	if f.cfg.Keys == 0 {
		return im
	}
	inc := crdt.NewInc(epoch/int64(time.Millisecond)-3_600_000, f.rng.Uint64())
	loader := crdt.NewReplica(crdt.State{Inc: inc, Cells: im.cells, Clock: im.clock})
	for i := range f.cfg.Keys {
		at := crdt.HLC(0).Next(epoch/int64(time.Millisecond) - 3_600_000)
		ops, err := loader.Put(crdt.Write{Key: Key(i), Kind: crdt.KindRegister, Value: make([]byte, f.cfg.ValueBytes), HLC: at})
		if err != nil {
			f.fail("preload: %v", err)
			break
		}
		f.ledger.Issued(ops[0].Dot, true, nil)
	}
	return im
}

// Key returns the name of the i-th key.
func Key(i int) string { return fmt.Sprintf("service/%024d", i) }

// start starts a process on n with the state in from. The process dials its peers after
// the given delay.
func (f *Fleet) start(n *node, from image, after time.Duration) {
	n.run++
	n.since = f.now
	n.inc = crdt.NewInc(f.clock(n).UnixMilli(), f.rng.Uint64())
	n.self = gossip.PeerID(fmt.Sprintf("%s/%s", n.name, n.inc))
	n.peers = make(map[gossip.PeerID]*link)
	n.inbox, n.head, n.tickAt = nil, 0, 0
	cells := crdt.NewMapCells()
	for c := range from.cells.All() {
		cells.Add(c)
		n.hlc = max(n.hlc, c.HLC)
	}
	n.rep = gossip.New(gossip.Config{
		Keyspace: "fleet", Self: n.self, Seed: keyspaceSeed, Limits: f.cfg.Limits,
		Rand: rand.New(rand.NewPCG(f.rng.Uint64(), f.rng.Uint64())),
	}, crdt.State{Inc: n.inc, Cells: cells, Clock: from.clock.Clone(), Pending: slices.Clone(from.pending)}, cells.All())
	n.rep.SetCausal(f.clock(n), f.cfg.Causal)
	if from.inc != 0 { // the new incarnation supersedes the previous one
		n.rep.CloseInc(from.inc)
	}
	if f.cfg.Persist > 0 {
		n.saved = n.image()
	}
	n.rep.Changes().Reset()
	run := n.run
	f.do(after, func() { f.rotatePartner(n, run) })
	if n.suspect = false; f.cfg.Cores > 0 {
		f.do(after+f.between(0, probeEvery), func() { f.probe(n, run) })
	}
}

// Join adds an empty node and returns its index. The new node knows the other members
// at once, and they learn of it after a short delay.
func (f *Fleet) Join() int {
	f.topology.Add(f.addNode())
	n := f.nodes[len(f.nodes)-1]
	for _, p := range f.splits {
		if p.to == 0 { // it joins those that are in no group
			p.group = append(p.group, 0)
			p.size[0]++
		}
	}
	n.changes = []change{{at: f.now, up: true}}
	f.record('j', uint64(n.id))
	f.start(n, image{cells: crdt.NewMapCells(), clock: crdt.NewClock()}, 10*time.Millisecond)
	f.viewsChanging(updateMax)
	return int(n.id)
}

// An End is a way in which a process stops.
type End int

// Ways in which a process can stop.
const (
	Leave End = iota // graceful shutdown that notifies the other members
	Kill             // the process is killed, and the kernel closes its connections
	Power            // power failure; peers notice only through timeouts
)

// Stop stops the process of node i, if it is running.
func (f *Fleet) Stop(i int, how End) {
	n := f.nodes[i]
	if n.rep == nil {
		return
	}
	f.record('s', uint64(i), uint64(how))
	n.disk = n.state()
	addStats(&f.stoppedStats, n.rep.Stats(), 1)
	n.rep, n.partner = nil, -1
	n.run++
	n.changes = append(n.changes, change{at: f.now, clean: how == Leave})
	for _, id := range sortedKeys(n.links) {
		f.processStopped(n.links[id], n, how)
	}
	f.dropRelayedLinks(n, how)
	n.wanted = n.wanted[:0]
	f.viewsChanging(failureMax)
}

// state returns the current state of n's replica without copying it.
func (n *node) state() image {
	r := n.rep.Replica()
	im := image{cells: r.Cells().(*crdt.MapCells), clock: r.Clock(), pending: r.Pending()}
	if im.clock.Entry(n.inc).Max() > 0 {
		im.inc = n.inc
	}
	return im
}

// image returns a copy of the current state of n's replica.
func (n *node) image() image {
	im := n.state()
	cells := crdt.NewMapCells()
	for c := range im.cells.All() {
		cells.Add(c)
	}
	im.cells, im.clock = cells, im.clock.Clone()
	return im
}

// persist saves n's state to its disk, and repeats every Config.Persist.
func (f *Fleet) persist(n *node) {
	if n.rep != nil {
		n.saved = n.image()
	}
	f.do(f.cfg.Persist, func() { f.persist(n) })
}

// Backup saves a copy of node i's state, for a later restart from [Older].
func (f *Fleet) Backup(i int) { f.nodes[i].old = f.nodes[i].image() }

// An Origin selects the state from which a process starts.
type Origin int

// States from which a process can start.
const (
	Current Origin = iota // everything that the previous process had when it stopped
	Disk                  // the last periodic save; see Config.Persist
	Older                 // the last Backup
	Nothing
)

// Restart kills the process of node i and immediately starts a new one from the given
// state.
func (f *Fleet) Restart(i int, from Origin) {
	f.Stop(i, Kill)
	f.Start(i, from)
}

// Start starts a process with a new incarnation on node i, from the given state.
func (f *Fleet) Start(i int, from Origin) {
	n := f.nodes[i]
	im := n.disk
	switch from {
	case Disk:
		im = n.saved
	case Older:
		im = n.old
	case Nothing:
		im = image{cells: crdt.NewMapCells(), clock: crdt.NewClock()}
	}
	if from != Nothing {
		im.inc = n.disk.inc
	}
	f.markLost(n, im.clock)
	n.disk = image{}
	f.record('r', uint64(i))
	n.changes = append(n.changes, change{at: f.now, up: true})
	f.start(n, im, 10*time.Millisecond)
	f.viewsChanging(updateMax)
}

// Slow multiplies the CPU costs of node i by times.
func (f *Fleet) Slow(i int, times int64) { f.nodes[i].slow = times }

// tick calls Replicator.Tick on n once it gets CPU time. A real node ticks every 50 ms,
// but the simulator schedules only the ticks that have work.
func (f *Fleet) tick(n *node, at int64) {
	if at != n.tickAt || n.rep == nil { // the tick has been rescheduled, or the process has stopped
		return
	}
	if at := f.wake(n, 0); at > f.now {
		n.tickAt = at
		f.queue.push(at, event{kind: doLateTick, node: n})
		return
	}
	f.tickNow(n)
}

func (f *Fleet) tickNow(n *node) {
	if n.rep == nil {
		return
	}
	n.tickAt = 0
	n.rep.Tick(f.clock(n))
	f.afterCall(n)
}

// armTick schedules n's next tick, for the time at which its Replicator has work.
func (f *Fleet) armTick(n *node) {
	due, ok := n.rep.NextDue()
	if !ok && !f.cfg.AllTicks {
		return
	}
	at := f.now + 1
	if !f.cfg.AllTicks {
		at = max(due.UnixNano()-epoch-f.skipped-int64(n.skew), at)
	}
	at += (n.phase - at%int64(tick) + int64(tick)) % int64(tick) // round up to the node's next 50 ms tick
	if n.tickAt == 0 || at < n.tickAt {
		n.tickAt = at
		f.queue.push(at, event{kind: doTick, node: n})
	}
}

// afterCall does the follow-up work that a Replicator requires after every call: it
// consumes the changes, delivers buffered ops, wakes the link writers and schedules the
// next tick.
func (f *Fleet) afterCall(n *node) {
	for more := true; more; more = n.rep.Deliver(f.clock(n)) {
		ch := n.rep.Changes()
		if f.changed != nil && !ch.Empty() {
			f.changed(n)
		}
		if len(f.probes) > 0 {
			for _, c := range ch.Added {
				f.reached(n, c.Dot)
			}
		}
		ch.Reset()
	}
	if n.rep.Lost() {
		f.fail("%s wrongly concluded that its incarnation was closed or reused", n.self)
	}
	if wakes := n.rep.TakeWakes(); len(wakes) > 0 {
		for _, p := range slices.Clone(wakes) {
			if l := n.peers[p]; l != nil {
				f.write(l, l.end(n))
			}
		}
	}
	f.armTick(n)
}

// Put writes a key at node i.
func (f *Fleet) Put(i int, key string, value []byte) dot { return f.PutField(i, key, "", value) }

// PutField writes the field path of the map key at node i. If path is empty, it writes
// key as a register.
func (f *Fleet) PutField(i int, key, path string, value []byte) dot {
	n := f.nodes[i]
	removes := n.dots(key, func(c *crdt.Cell) bool { return c.Path == path })
	kind := crdt.KindRegister
	if path != "" {
		kind = crdt.KindMap
	}
	d, err := n.rep.Put(f.clock(n), crdt.Write{Key: key, Path: path, Kind: kind, Value: value, HLC: f.nextHLC(n)})
	if err != nil {
		f.fail("put: %v", err)
		return d
	}
	f.issued(n, d, true, removes)
	return d
}

// Batch writes value to all keys at node i, in a single op.
func (f *Fleet) Batch(i int, keys []string, value []byte) {
	n := f.nodes[i]
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	var removes []dot
	for _, key := range keys {
		removes = append(removes, n.dots(key, all)...)
	}
	d, _, err := n.rep.Update(f.clock(n), f.nextHLC(n), all, func(d *crdt.Draft) error {
		for _, key := range keys { // delete first, because the key may hold a map
			if err := errors.Join(d.Delete(key), d.Put(key, value, crdt.Lifetime{})); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		f.fail("batch: %v", err)
		return
	}
	for seq := d.Seq + 1 - uint64(len(keys)); seq < d.Seq; seq++ {
		f.enter(n, dot{Inc: d.Inc, Seq: seq}, true, nil)
	}
	f.issued(n, d, true, removes)
}

// Collect removes the live cells among dots at node i, as the garbage collection of
// expired cells does. It returns the number removed.
func (f *Fleet) Collect(i int, dots []dot) int {
	n := f.nodes[i]
	cells := n.rep.Replica().Cells()
	live := slices.DeleteFunc(slices.Clone(dots), func(d dot) bool { return cells.ByDot(d) == nil })
	removed, err := n.rep.Remove(f.clock(n), live, f.nextHLC(n))
	if err != nil {
		f.fail("remove: %v", err)
	}
	if removed > 0 {
		f.issued(n, dot{Inc: n.inc, Seq: n.rep.Replica().Seq()}, false, live)
	}
	return removed
}

// Delete deletes key at node i and reports whether it existed.
func (f *Fleet) Delete(i int, key string) bool {
	n := f.nodes[i]
	removes := n.dots(key, all)
	d, deleted, err := n.rep.Delete(f.clock(n), key, f.nextHLC(n))
	if err != nil {
		f.fail("delete: %v", err)
	}
	if deleted {
		f.issued(n, d, false, removes)
	}
	return deleted
}

func (f *Fleet) issued(n *node, d dot, put bool, removes []dot) {
	f.record('w', uint64(n.id), uint64(d.Inc), d.Seq)
	f.enter(n, d, put, removes)
	n.rep.Changes().Reset()
	n.busy = max(n.busy, f.now)
	f.afterCall(n)
}

func (f *Fleet) enter(n *node, d dot, put bool, removes []dot) {
	f.ledger.Issued(d, put, removes)
	f.causal.issued(n, d)
}

// nextHLC advances n's HLC and returns the timestamp for its next write.
func (f *Fleet) nextHLC(n *node) crdt.HLC {
	n.hlc = max(n.hlc, n.rep.MaxHLC()).Next(f.clock(n).UnixMilli())
	return n.hlc
}

func all(*crdt.Cell) bool { return true }

func (n *node) dots(key string, match func(*crdt.Cell) bool) (dots []dot) {
	for _, c := range n.rep.Replica().Cells().ByKey(key) {
		if match(c) {
			dots = append(dots, c.Dot)
		}
	}
	return dots
}
