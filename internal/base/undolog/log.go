package undolog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/iomutex"
)

// A Replica is the replica of an eventual keyspace whose changes a [Log] records.
type Replica struct {
	// Mu serializes the changes of the replica. It is held when the functions are called.
	Mu sync.Locker
	// Root returns a hash of the live cells.
	Root func() uint64
	// Clock returns the writes that the replica has seen.
	Clock func() *crdt.Clock
	// Node returns the name of the node that writes as inc, or "" if it is unknown.
	Node func(inc crdt.Inc) string
	// ClockLag, if not nil, returns how far the clock of a node is known to be behind this one's.
	ClockLag func(node string) time.Duration
}

// A fingerprint identifies the state of a replica. It includes the number of writes, because a
// put and a delete of the same key leave the cells as they were. That number only grows while the
// horizon of the replica's clock stays the same. In a strong keyspace, Writes is the revision.
type fingerprint struct{ Root, Writes, Horizon uint64 }

func (r *Replica) fingerprint() fingerprint {
	return fingerprint{r.Root(), r.writes(), uint64(r.Clock().Horizon())}
}

func (r *Replica) writes() (n uint64) {
	clock := r.Clock()
	for _, inc := range clock.Incs() {
		e := clock.Entry(inc)
		n += e.Prefix
		for _, island := range e.Islands {
			n += island.Hi - island.Lo + 1
		}
	}
	return n
}

// A Log is the history of one replica. It is safe for concurrent use.
type Log struct {
	store       *Store
	name        string
	retention   atomic.Int64 // in milliseconds; 0 means no limit
	bytes       atomic.Int64 // the disk space of the segments
	recentReach atomic.Pointer[Reach]
	deleted     atomic.Bool
	erased      atomic.Pointer[func(*crdt.Cell) bool] // see EraseCells
	rewriteMu   iomutex.Mutex                         // serializes EraseCells and Inherit; acquired before fileMu

	fileMu iomutex.Mutex // protects files; acquired before Replica.Mu
	files

	mu         sync.Mutex // protects the fields below; acquired after Replica.Mu
	replica    *Replica   // nil unless a replica of an eventual keyspace is attached
	queue      batch
	dirty      bool     // the log is in the store's list of logs to flush
	writes     uint64   // a recent result of replica.writes
	writer     crdt.Inc // the last writer that replica.Node has named
	writerNode string
}

// A batch holds what has happened since the last flush.
type batch struct {
	start    *start // not nil if a replica was attached before the records
	records  []record
	removed  []*crdt.Cell // backs the records' slices, as does added
	added    []cellID
	bytes    int64
	gaps     []Gap
	copiedAt int64       // when the replica last received cells in its initial sync; 0 if it has not
	end      fingerprint // the replica after the last record; only valid if ended is set
	ended    bool
}

// A start describes a replica at the time when the log began to follow it.
type start struct {
	atMs  int64
	state fingerprint
	whole bool // the keyspace has had no writes
}

// Name returns the name of the log in its store.
func (l *Log) Name() string { return l.name }

// SetRetention sets for how long records are kept. If d is not positive, only the store's budget
// limits them.
func (l *Log) SetRetention(d time.Duration) { l.retention.Store(max(d.Milliseconds(), 0)) }

// Attach starts to record the changes of r. If the log does not end with the current state of r,
// it gets a gap. The caller must hold r.Mu. Attach does no I/O.
func (l *Log) Attach(r Replica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := r.fingerprint()
	l.store.queued.Add(-l.queue.bytes) // the unwritten records of an earlier replica become part of the gap
	l.queue = batch{start: &start{atMs: l.store.opts.Now().UnixMilli(), state: state, whole: state.Writes == 0}}
	l.replica, l.writes = &r, state.Writes
	l.markDirty()
}

// Detach undoes Attach. The caller must hold Replica.Mu, and must not call Append afterwards.
func (l *Log) Detach() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.end, l.queue.ended = l.replica.fingerprint(), true
	l.replica = nil
}

// Attached reports whether the log follows a replica of an eventual keyspace.
func (l *Log) Attached() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replica != nil
}

// A Source says how a change has reached a replica.
type Source struct {
	NowMs  int64
	Self   crdt.Inc      // the incarnation under which the replica writes
	Author author.Author // of a local write
	Newest crdt.HLC      // the newest timestamp that the replica has received from a peer
	Stale  bool          // the replica may be missing writes, after a restart or a partition
	Repair bool          // the change concludes an anti-entropy round
	// Joining is true while the replica copies the keyspace from its peers. The copied cells are not
	// changes, so the log starts over or has a gap.
	Joining bool
}

// Append records a change that has just been applied to the attached replica. An empty change
// records only that the replica was running. The caller must hold Replica.Mu.
//
// Append never waits. If the disk cannot keep up, the log gets a gap.
func (l *Log) Append(ch *crdt.Changes, from Source) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markDirty()
	r := l.describe(ch, from)
	copied := len(ch.Added) + len(ch.Removed)
	for _, run := range ch.Runs {
		copied -= run.EndAdded - run.FirstAdded + run.EndRemoved - run.FirstRemoved
	}
	if from.Joining && (copied > 0 || r.flags&flagUndated != 0) {
		l.queue.copiedAt = from.NowMs
		return
	}
	if len(ch.Added)+len(ch.Removed) == 0 {
		if r.flags&flagUndated != 0 || ch.Empty() {
			l.enqueue(r, nil, nil)
		}
		return
	}
	unattributed := r // for the cells outside the runs, whose deletes have no time
	if absence := l.longestAbsence(ch, copied, r.at); absence > 0 {
		unattributed.flags |= flagUndated
		unattributed.delay = absence
		if len(ch.Added) > 0 {
			unattributed.delay = max(absence, r.delay)
		}
	}
	removed, added := 0, 0 // the cells before these indexes are queued
	for _, run := range ch.Runs {
		l.enqueueCells(unattributed, ch.Removed[removed:run.FirstRemoved], ch.Added[added:run.FirstAdded])
		part := r
		if part.writer, part.author = run.Inc, author.Parse(run.Author); run.Inc == from.Self {
			part.author = from.Author
		}
		if part.author.Node == "" {
			part.author.Node = l.nodeOf(run.Inc)
		}
		switch { // r has the delay of the oldest of all its changes
		case run.Inc == from.Self:
			part.delay = 0
		case run.FirstAdded == run.EndAdded:
			part.delay = l.delayOf(run.Inc, part.at-run.Newest.WallMs())
		}
		removed, added = run.EndRemoved, run.EndAdded
		l.enqueueCells(part, ch.Removed[run.FirstRemoved:removed], ch.Added[run.FirstAdded:added])
	}
	l.enqueueCells(unattributed, ch.Removed[removed:], ch.Added[added:])
}

// describe returns the record for ch, without its author and its cells.
func (l *Log) describe(ch *crdt.Changes, from Source) record {
	r := record{at: from.NowMs}
	if len(ch.Clock) > 0 {
		r.writer = ch.Clock[0]
	}
	for _, inc := range ch.Clock {
		if inc != r.writer { // the changes of several writers have arrived together
			r.writer = 0
		}
	}
	if from.Stale {
		r.flags |= flagStale
	}
	if r.writer == from.Self && !from.Repair || ch.Empty() {
		return r
	}
	written := from.Newest
	for i, c := range ch.Added {
		if i == 0 || c.HLC < written {
			written = c.HLC
		}
	}
	r.delay = l.delayOf(r.writer, r.at-written.WallMs())
	if !from.Stale && !from.Repair {
		return r
	}
	// Anti-entropy does not say when a cell was removed. It also omits the cells that were
	// added and removed meanwhile, which show only in the number of writes.
	before := l.writes
	if l.writes = l.replica.writes(); l.writes == before && len(ch.Added)+len(ch.Removed) == 0 {
		return r
	}
	if from.Stale {
		r.flags |= flagCatchUp
	}
	if from.Repair || len(ch.Added) == 0 {
		r.flags |= flagUndated
		if len(ch.Added) == 0 {
			r.delay = 0
		}
	}
	return r
}

// delayOf returns for how long a write was under way, given its age in milliseconds by its timestamp.
func (l *Log) delayOf(writer crdt.Inc, age int64) int64 {
	if age <= lateMs || writer == 0 || l.replica.ClockLag == nil {
		return age
	}
	return age - l.replica.ClockLag(l.nodeOf(writer)).Milliseconds()
}

// longestAbsence returns for how many milliseconds before nowMs one of the writers of ch may have been
// unreachable. It returns 0 if ch removes no cell, or if all its cells are in runs.
func (l *Log) longestAbsence(ch *crdt.Changes, outsideRuns int, nowMs int64) (longest int64) {
	absentSince := l.store.opts.AbsentSince
	if absentSince == nil || outsideRuns == 0 || len(ch.Removed) == 0 {
		return 0
	}
	for _, inc := range ch.Clock {
		if since := absentSince(l.nodeOf(inc)); !since.IsZero() {
			longest = max(longest, nowMs-since.UnixMilli())
		}
	}
	return longest
}

// nodeOf names the node of a writer. Records store the name, because the cluster forgets old
// incarnations.
func (l *Log) nodeOf(inc crdt.Inc) string {
	if inc != l.writer || l.writerNode == "" {
		l.writer, l.writerNode = inc, l.replica.Node(inc)
	}
	return l.writerNode
}

// enqueueCells calls enqueue if there are any cells.
func (l *Log) enqueueCells(r record, removed, added []*crdt.Cell) {
	if len(removed)+len(added) > 0 {
		l.enqueue(r, removed, added)
	}
}

// enqueue queues r with the given cells. Cells are immutable, so they are encoded later, without
// the replica's lock. One change of any size fits in a queue that is not full.
func (l *Log) enqueue(r record, removed, added []*crdt.Cell) {
	q := &l.queue
	if l.store.queued.Load() >= maxQueued {
		q.gaps = addGap(q.gaps, Gap{r.at - 1, r.at, "the disk was too slow for the writes"})
		return
	}
	firstRemoved, firstAdded := len(q.removed), len(q.added)
	q.removed = append(q.removed, removed...)
	for _, c := range added {
		q.added = append(q.added, cellID{c.Key, c.Dot})
	}
	r.removed, r.added = q.removed[firstRemoved:], q.added[firstAdded:]
	size := int64(r.size())
	q.records, q.bytes = append(q.records, r), q.bytes+size
	l.store.reserve(size)
}

// markDirty has the log flushed soon. The caller must hold l.mu.
func (l *Log) markDirty() {
	if !l.dirty {
		l.dirty = true
		l.store.schedule(l)
	}
}

// take replaces the queue with the empty batch next, and returns it.
func (l *Log) take(next batch) batch {
	l.mu.Lock()
	r := l.replica
	l.mu.Unlock()
	if r != nil {
		r.Mu.Lock()
		defer r.Mu.Unlock()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.queue
	if r != nil && r == l.replica {
		b.end, b.ended = r.fingerprint(), true
		l.writes = b.end.Writes
	}
	l.queue, l.dirty = next, false
	return b
}

// strand is take for a log whose files cannot be opened. The next change tries again. Records beyond
// maxStranded become a gap, because the other logs need the store's queue.
func (l *Log) strand() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dirty = false
	if q := &l.queue; q.bytes > maxStranded {
		q.gaps = addGap(q.gaps, Gap{q.records[0].at - 1, q.records[len(q.records)-1].at, "its files could not be opened"})
		l.store.queued.Add(-q.bytes)
		q.records, q.removed, q.added, q.bytes = nil, nil, nil, 0
	}
}

// emptied returns an empty batch with the memory of b, if b has used a good part of it.
func (b *batch) emptied() batch {
	if cap(b.records) > 4*len(b.records) || cap(b.removed)+cap(b.added) > 1<<15 {
		return batch{}
	}
	clear(b.records)
	clear(b.removed)
	clear(b.added)
	return batch{records: b.records[:0], removed: b.removed[:0], added: b.added[:0]}
}

// A Revision is a change of a strong keyspace, whose entries are represented as cells.
type Revision struct {
	Number         uint64
	AtMs           int64
	Author         author.Author
	Removed, Added []*crdt.Cell
}

// LastRevision returns the number of the last revision that the log has written or skipped, or
// 0 if the log is new.
func (l *Log) LastRevision() (uint64, error) {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	err := l.flush()
	return l.end.Writes, err
}

// SkipTo makes the log of a strong keyspace continue after the given revision, which was the
// newest at atMs. A new log starts there, and any other gets a gap. whole is true if the keyspace
// has had no writes.
func (l *Log) SkipTo(revision uint64, atMs int64, whole bool) {
	l.Flush()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.start = &start{atMs: atMs, state: fingerprint{Writes: revision}, whole: whole}
	l.queue.end, l.queue.ended = l.queue.start.state, true
	l.markDirty()
}

// AppendRevision records the next revision of a strong keyspace. Like Append, it never waits.
func (l *Log) AppendRevision(r Revision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markDirty()
	l.enqueue(record{at: r.AtMs, revision: r.Number, author: r.Author}, r.Removed, r.Added)
	l.queue.end, l.queue.ended = fingerprint{Writes: r.Number}, true
}

// AdvanceTo notes that a strong keyspace has reached a revision that changes no key.
func (l *Log) AdvanceTo(revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markDirty()
	l.queue.end, l.queue.ended = fingerprint{Writes: revision}, true
}
