package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// A mirror is a read-only copy of a strong (Raft) keyspace that is replicated by
// gossip.
//
// All of its ops carry the same writer ID, the origin (Config.Origin), which belongs to
// no process. Several nodes, the feeders, each produce the same ops in the same order,
// and each broadcasts them as if it had written them. All feeders are equal, and none
// needs to know the Raft leader.
//
// The origin's broadcast tree therefore has one root per feeder. Each node keeps the
// link that delivers an op first, and prunes its other links. A feeder needs no ops
// from peers, so it prunes all links.
//
// The op with the highest sequence number determines a key's value. A mirror never
// shows an older value after a newer one, even if ops arrive out of order. See
// adjustForOrder.

// Limits of a mirror (a read-only replica of a strong keyspace).
const (
	// maxDeleted limits the number of deleted keys that a mirror remembers in order to
	// ignore older puts that arrive late. Beyond the limit, a late put can make a
	// deleted key's old value visible until the remaining ops arrive.
	maxDeleted = 1 << 16
	// maxPendingPositions limits how many progress reports from the strong keyspace a
	// mirror remembers while it has not caught up with them. At the limit, every second
	// report is dropped, which makes the mirror overestimate its lag.
	maxPendingPositions = 64
	// maxArrived limits the number of cells that may arrive from peers while a snapshot
	// is being loaded, between BeginState and EndState.
	maxArrived = 1 << 20
	// feederAlive is how long after the last call to Feed this node still expects to
	// get new ops through Feed, rather than from peers.
	feederAlive = originAlive
)

// Errors returned by the mirror methods. A call that returns one of them has not
// changed the replica.
var (
	// ErrForeign means that an op or cell does not come from the strong keyspace that
	// this replica mirrors, or that the replica is not a mirror.
	ErrForeign = errors.New("data is not from this mirror's origin")
	// ErrFeed means that no snapshot load is in progress, or that too many cells
	// arrived during the load. Start again with BeginState.
	ErrFeed = errors.New("snapshot load must be restarted")
)

// A Position is a point in the history of a strong keyspace. A read-only replica
// (mirror) of that keyspace uses positions to measure how far behind it is.
type Position struct {
	Seq      uint64 // sequence number of the latest op
	Revision uint64 // the source keyspace's revision, as reported to Announce
	At       crdt.HLC
}

// newer reports whether p is later than q, by sequence number and then by time.
func (p Position) newer(q Position) bool {
	return cmp.Or(cmp.Compare(p.Seq, q.Seq), cmp.Compare(p.At, q.At)) > 0
}

// mirror holds the extra state of a read-only mirror. The zero value means that the
// keyspace is not a mirror.
type mirror struct {
	origin     crdt.Inc // the mirror's only writer; 0 if the keyspace is not a mirror
	isFeeder   bool
	lastFeedAt int64

	// deleted maps a key to the sequence number of the op that deleted the key. It
	// holds only keys that were deleted while older ops were still missing. When an
	// older put of such a key arrives, the put is ignored.
	deleted map[string]uint64
	pruned  uint64        // the map deleted no longer has entries at or below this sequence number
	load    *snapshotLoad // snapshot load in progress, or nil

	newest   Position   // latest announced position
	newestAt int64      // when newest was recorded, or 0
	pending  []Position // announced positions not reached yet, sorted by Seq
	reached  Position   // latest announced position that this replica has reached
}

// accepts reports whether op is valid in a read-only replica of a strong keyspace: it
// is not a batch, and it refers only to writes of that keyspace (m.origin).
func (m *mirror) accepts(op *crdt.Op) bool {
	foreign := func(sp crdt.Span) bool { return sp.Inc != m.origin }
	return op.Dot.Inc == m.origin && len(op.More) == 0 && !slices.ContainsFunc(op.Covers, foreign) && !slices.ContainsFunc(op.Removes, foreign)
}

// isForeign reports whether the keyspace is a mirror, and a peer's clock has writes of another origin. No round
// with that peer may conclude. Each side rejects the other's cells, so merging the clocks would mark them all as deleted.
func (m *mirror) isForeign(theirs *crdt.Clock) bool {
	return m.origin != 0 && slices.ContainsFunc(theirs.Incs(), func(inc crdt.Inc) bool { return inc != m.origin })
}

// Feed applies ops from the mirror's source and broadcasts them as if they had been
// written here. It ignores ops that are already applied. If any op is not from
// Config.Origin, Feed applies none of them and returns ErrForeign.
func (r *Replicator) Feed(now time.Time, ops []*crdt.Op) error {
	for _, op := range ops {
		if r.mirror.origin == 0 || !r.mirror.accepts(op) {
			return fmt.Errorf("cannot apply changes to a read-only replica, because they do not come from its strong keyspace: %w", ErrForeign)
		}
	}
	r.beginCall(now)
	r.mirror.isFeeder, r.mirror.lastFeedAt = true, r.nowNs
	for _, op := range ops {
		before := r.data.Root()
		if !r.applyInOrder(op) {
			continue
		}
		r.processChanges()
		r.noteOps(before, op)
		if len(r.sortedLinks) > 0 {
			r.broadcast(nil, op)
		}
	}
	return nil
}

// StopFeeding declares that Feed will no longer be called on this node, so the mirror
// must get its ops from peers.
func (r *Replicator) StopFeeding() {
	r.mirror.isFeeder, r.mirror.lastFeedAt, r.mirror.load = false, 0, nil
	r.wants.expedite(r.nowNs)
}

// Feeding reports whether the mirror gets its cells from this node, through Feed or
// SupplyState, rather than from peers.
func (r *Replicator) Feeding() bool { return r.mirror.isFeeder || r.mirror.load != nil }

// originates reports whether ops with the writer ID inc start their broadcast at this
// node. That is true for this replica's own writes, and for the ops of a mirror that
// this node supplies through Feed.
func (r *Replicator) originates(inc crdt.Inc) bool {
	return inc == r.replica.Inc() || r.mirror.isFeeder && inc == r.mirror.origin
}

// role returns the role that a link effectively has. A mirror treats the link between
// two zones (RoleBridge) as an ordinary tree link, on which the receiver can ask the
// sender to stop pushing. That way, a zone that gets the ops locally through Feed does
// not also receive them from other zones. Other roles are returned unchanged.
func (m *mirror) role(role Role) Role {
	if m.origin != 0 && role == RoleBridge {
		return RoleTree
	}
	return role
}

// fedLocally reports whether this node gets the ops of the writer inc through Feed, and
// so does not need them from peers. That is the case if inc is the mirror's writer ID
// and Feed has been called recently.
func (r *Replicator) fedLocally(inc crdt.Inc) bool {
	return r.mirror.isFeeder && inc == r.mirror.origin && r.nowNs-r.mirror.lastFeedAt < feederAlive
}

// applyInOrder applies op to a mirror without letting an older value of its key
// reappear. It reports whether the op was new.
func (r *Replicator) applyInOrder(op *crdt.Op) (fresh bool) {
	if !r.replica.Apply(r.adjustForOrder(op)) {
		return false
	}
	m := &r.mirror
	switch e := r.replica.Clock().Entry(m.origin); {
	case len(e.Islands) == 0: // no gaps, so no older op can still arrive
		clear(m.deleted)
	case op.Dot.Seq > e.Prefix && r.replica.Cells().Top(op.Key) == nil: // op is a delete, or a put that was already deleted
		m.noteDeleted(op.Key, op.Dot.Seq, e.Prefix, &r.stats)
	}
	return true
}

// noteDeleted records that key was deleted at sequence number seq, so that older puts
// of the key are ignored. The argument prefix is the sequence number up to which all
// ops have arrived. Recorded deletions up to that number can be evicted.
func (m *mirror) noteDeleted(key string, seq, prefix uint64, stats *Stats) {
	if len(m.deleted) >= maxDeleted && prefix > m.pruned {
		m.pruned = prefix
		for key, seq := range m.deleted {
			if seq <= prefix {
				delete(m.deleted, key)
			}
		}
	}
	if _, ok := m.deleted[key]; !ok && len(m.deleted) >= maxDeleted {
		stats.DropDeleted++
		return
	}
	if m.deleted == nil {
		m.deleted = make(map[string]uint64)
	}
	m.deleted[key] = max(m.deleted[key], seq)
}

// concludeInOrder applies the result of an anti-entropy round to a mirror. Like the
// replica's Conclude, it deletes the cells in drops. It also remembers their keys as
// deleted, so that a late put cannot bring back an older value. That could happen if
// both replicas lack older ops. Suppose ops 2, 4 and 5 put a key, and op 6 deletes it:
//
//	apply 5                                     value 5 is visible
//	conclude with a peer that has 1, 5 and 6    5 is dropped, leaving no trace of the key
//	apply 2                                     value 2 would become visible
//
// If op 2 arrives before the round instead, its cell is hidden by 5, and
// concludeInOrder drops both.
func (r *Replicator) concludeInOrder(known crdt.Known, drops []crdt.Dot) {
	m, clock, cells := &r.mirror, r.replica.Clock(), r.replica.Cells()
	if len(clock.Entry(m.origin).Islands)+len(known.Clock.Entry(m.origin).Islands) == 0 { // neither side is missing older ops
		r.replica.Conclude(known, slices.Values(drops))
		return
	}
	var gone []*crdt.Cell
	var older []crdt.Dot
	for _, d := range drops {
		c := cells.ByDot(d)
		gone = append(gone, c)
		for _, o := range cells.ByKey(c.Key) {
			if o.Dot.Seq < d.Seq {
				older = append(older, o.Dot)
			}
		}
	}
	dead := crdt.DotsOf(older...)
	known.Pending = known.Pending.Union(dead) // list the older cells as removed, as the peer would if it had the missing ops
	r.replica.Conclude(known, crdt.DotsOf(drops...).Union(dead).All())
	e := clock.Entry(m.origin)
	for _, c := range gone {
		if c.Dot.Seq > e.Prefix && cells.Top(c.Key) == nil {
			m.noteDeleted(c.Key, c.Dot.Seq, e.Prefix, &r.stats)
		}
	}
}

// adjustForOrder returns op, or a copy that is modified so that applying it out of
// order cannot expose an older value. Suppose a key holds the value of op 3, and ops 5
// and 7 are delayed:
//
//	apply  9 (put)                  value 9 is visible
//	apply 10 (delete, removes 9)    would expose 3, so it is changed to remove 3 too
//	apply  5 (put, removes 3)       would expose 5, so its cell is left out
//	apply  7 (delete, removes 5)
//
// Both changes only anticipate the effect of the missing ops, so replicas converge once
// they have all ops.
func (r *Replicator) adjustForOrder(op *crdt.Op) *crdt.Op {
	m, clock := &r.mirror, r.replica.Clock()
	e := clock.Entry(m.origin)
	if len(op.Covers) == 0 && len(e.Islands) == 0 && op.Dot.Seq == e.Prefix+1 || clock.Contains(op.Dot) {
		return op
	}
	var stale []crdt.Dot
	for _, c := range r.replica.Cells().ByKey(op.Key) {
		if c.Dot.Seq < op.Dot.Seq && !op.Removes.Contains(c.Dot) {
			stale = append(stale, c.Dot)
		}
	}
	late := op.Cell != nil && m.deletedSince(op.Cell)
	if len(stale) == 0 && !late {
		return op
	}
	changed := *op
	changed.Removes = op.Removes.Union(crdt.DotsOf(stale...))
	if late {
		changed.Cell = nil
	}
	return &changed
}

// deletedSince reports whether c's key was deleted after c was written.
func (m *mirror) deletedSince(c *crdt.Cell) bool { return m.deleted[c.Key] > c.Dot.Seq }

// rejectOp reports whether the keyspace is a mirror and op, received from a peer, is
// not from its origin. It counts rejected ops.
func (r *Replicator) rejectOp(op *crdt.Op) bool {
	if r.mirror.origin == 0 || r.mirror.accepts(op) {
		return false
	}
	r.stats.DropForeign++
	return true
}

// rejectCell reports whether a mirror must ignore a cell received through anti-entropy.
// A cell is ignored if it was not written by the mirror's origin, or if its key was
// deleted later. In the second case, the cell counts as deleted once the round
// concludes.
func (r *Replicator) rejectCell(c *crdt.Cell) bool {
	if r.mirror.origin == 0 {
		return false
	}
	if c.Dot.Inc != r.mirror.origin {
		r.stats.DropForeign++
		return true
	}
	return r.mirror.deletedSince(c)
}

// A snapshotLoad tracks the loading of a full snapshot into a mirror, from BeginState
// to EndState.
type snapshotLoad struct {
	arrived    []*crdt.Cell // cells added by ops or anti-entropy during the load
	overflowed bool         // more than maxArrived cells arrived, so the load must be restarted
}

// A Before is an immutable view of a mirror at the time of [Replicator.BeginState], for
// comparison with the snapshot that is being loaded. It is safe for concurrent use.
type Before struct {
	known crdt.Entry
	cells *reconcile.Trie
}

// Knows reports whether the mirror had already seen the op with sequence number seq.
func (b Before) Knows(seq uint64) bool { return b.known.Contains(seq) }

// Dead returns the dots of the cells in b that the snapshot has deleted. The snapshot
// reflects the source's ops up to seq, and the function holds reports whether the
// snapshot contains a cell. A cell has been deleted if its sequence number is at most
// seq and the snapshot does not contain the cell.
func (b Before) Dead(seq uint64, holds func(*crdt.Cell) bool) (dead []crdt.Dot) {
	for c := range b.cells.All {
		if c.Dot.Seq <= seq && !holds(c) {
			dead = append(dead, c.Dot)
		}
	}
	return dead
}

// BeginState starts loading a full snapshot of the source keyspace into a mirror. The
// load has the same effect as an anti-entropy round with the source. After BeginState,
// call SupplyState any number of times with the snapshot's cells, leaving out those for
// which [Before.Knows] is true. Then call EndState. The only possible error is
// ErrForeign.
func (r *Replicator) BeginState() (Before, error) {
	if r.mirror.origin == 0 {
		return Before{}, fmt.Errorf("cannot load a snapshot, because the keyspace is not a read-only replica of a strong keyspace: %w", ErrForeign)
	}
	r.mirror.load = &snapshotLoad{}
	return Before{r.replica.Clock().Entry(r.mirror.origin), r.data.Snapshot()}, nil
}

// SupplyState adds cells of the snapshot that is being loaded. They are readable
// immediately. It can fail with ErrForeign or ErrFeed.
func (r *Replicator) SupplyState(now time.Time, cells []*crdt.Cell) error {
	if r.mirror.load == nil {
		return fmt.Errorf("cannot load a snapshot into a read-only replica, because no load is in progress: %w", ErrFeed)
	}
	for _, c := range cells {
		if c.Dot.Inc != r.mirror.origin {
			return fmt.Errorf("cannot load a snapshot into a read-only replica, because the snapshot does not come from its strong keyspace: %w", ErrForeign)
		}
	}
	r.beginCall(now)
	for _, c := range cells {
		if !r.mirror.deletedSince(c) && r.replica.Provide(c) {
			r.stats.CellsProvided++
		}
	}
	st := r.mirror.load
	r.mirror.load = nil // hide the load from processChanges, which would record these cells as coming from peers
	r.processChanges()
	r.mirror.load = st
	return nil
}

// AbortState abandons the snapshot load, if one is in progress. Cells that were already
// supplied stay readable, but are not marked as seen in the clock. An aborted
// anti-entropy round has the same effect.
func (r *Replicator) AbortState() { r.mirror.load = nil }

// EndState atomically completes the load of a snapshot that reflects the source's ops
// up to seq. Later ops are kept. The argument dead is the result of [Before.Dead]. The
// function holds is called for cells that arrived during the load, and must report
// whether the snapshot contains the cell. The snapshot is authoritative, so the circuit
// breaker for mass deletions does not apply. The only possible error is ErrFeed.
func (r *Replicator) EndState(now time.Time, seq uint64, dead []crdt.Dot, holds func(*crdt.Cell) bool) error {
	st := r.mirror.load
	r.mirror.load = nil
	if st == nil || st.overflowed {
		return fmt.Errorf("cannot load a snapshot into a read-only replica, because no load is in progress or too many writes arrived during the load: %w", ErrFeed)
	}
	r.beginCall(now)
	r.mirror.isFeeder, r.mirror.lastFeedAt = true, r.nowNs
	clock := crdt.NewClock()
	if seq > 0 {
		clock.Add(crdt.Span{Inc: r.mirror.origin, Lo: 1, Hi: seq})
	}
	for _, c := range st.arrived {
		if c.Dot.Seq <= seq && !holds(c) {
			dead = append(dead, c.Dot)
		}
	}
	slices.SortFunc(dead, crdt.Dot.Compare)
	learned, before := r.unseenDots(clock), r.replica.Cells().Len()
	r.replica.Conclude(crdt.Known{Clock: clock}, slices.Values(dead))
	r.stats.CellsDropped += int64(before - r.replica.Cells().Len())
	r.announceLearned(nil, learned)
	r.processChanges()
	r.everSynced, r.join.matched = true, true
	return nil
}

// noteArrived records cells that were added to the replica during a snapshot load.
func (m *mirror) noteArrived(cells []*crdt.Cell) {
	if m.load == nil || m.load.overflowed {
		return
	}
	if len(m.load.arrived)+len(cells) > maxArrived {
		m.load.overflowed, m.load.arrived = true, nil
		return
	}
	m.load.arrived = append(m.load.arrived, cells...)
}
