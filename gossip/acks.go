package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

// This file implements acknowledgements, which tell a writer (the origin) which members
// have received its ops.
//
// Acknowledgements are cumulative. The origin sends a request with a sequence number.
// Each member replies once it has all of the origin's ops up to that number. One
// member's reply is called a row. The numbers in a row only increase, so it is harmless
// if rows are duplicated, reordered or rerouted: the receiver keeps the maximum.
//
// Requests follow the origin's broadcast tree. Rows travel back hop by hop, over the
// link on which the newest request first arrived. Each hop keeps the rows that it has
// seen. If the link goes down, the hop resends them over the next link that delivers a
// request.
//
// An origin that is still waiting repeats its request, this time on all links. The
// retry recovers from a lost message, a broken return path or an evicted row.
const (
	// maxAckOrigins limits the number of remote writers whose acknowledgement requests
	// are tracked. At the limit, the writer with the oldest request is evicted. It is
	// tracked again when it sends its next request.
	maxAckOrigins = 256
	// maxAckRows limits the number of members whose acknowledgements are tracked for
	// one writer.
	maxAckRows = 4096
	// maxRowsInMessage limits the number of acknowledgements in one message. The rest
	// go in a later message.
	maxRowsInMessage = 512
	// minAckRetry is how long an origin waits without progress before it repeats its
	// request. The delay doubles with each retry, up to maxAckRetry.
	minAckRetry = int64(100 * time.Millisecond)
	maxAckRetry = int64(time.Second)
	// ackRequestTTL is how long a request is tracked after it was last sent or
	// received.
	ackRequestTTL = int64(time.Minute)
)

// An ackRequest asks every member to acknowledge the ops that origin wrote.
type ackRequest struct {
	origin crdt.Inc
	// generation numbers the origin's requests. It increases with every request, even
	// across restarts of the keyspace.
	generation uint64
	applied    uint64 // acknowledge once the ops up to this sequence number are applied; 0 if not requested
	synced     uint64 // acknowledge once the ops up to this sequence number are on disk; 0 if not requested
	flood      bool   // forward the request on all links, and resend all acknowledgements collected so far
}

// An Ack reports the sequence numbers up to which a member has all the ops of one
// origin, without a gap.
type Ack struct {
	Member  crdt.Inc
	Applied uint64
	Synced  uint64 // persisted on the member's disk; at most Applied
}

// merge raises the sequence numbers in the receiver to those in the Ack other, which
// must be from the same member. It reports whether the receiver changed.
func (a *Ack) merge(other Ack) (changed bool) {
	if other.Applied <= a.Applied && other.Synced <= a.Synced {
		return false
	}
	a.Applied, a.Synced = max(a.Applied, other.Applied, other.Synced), max(a.Synced, other.Synced)
	return true
}

// An ackRow is one member's acknowledgement. The flag unsent is true until the
// acknowledgement has been forwarded toward the writer that requested it.
type ackRow struct {
	Ack
	unsent bool
}

// An ackState holds the latest acknowledgement request of one writer (the origin), and
// the replies collected for it.
type ackState struct {
	ackRequest
	local bool // the writer is this replica, under its current or an earlier ID
	// parent is the link on which acknowledgements travel back to the writer: the link
	// that first delivered the latest request. It is nil if the writer is local or the
	// link is down.
	parent      *link
	rows        []ackRow
	requestedAt int64
	syncing     uint64 // highest sequence number that has been handed to the caller to persist; see TakeUnsynced

	// The remaining fields are used only if the origin is local.
	changed    bool   // rows changed since the last TakeAcks
	awaited    uint64 // lowest sequence number that a caller is waiting for; 0 if none
	retryAt    int64  // when to repeat the request
	retryDelay int64  // current backoff between repeats
}

// row returns the acknowledgement of member, creating an empty one if necessary. It
// returns nil if the limit of maxAckRows members is reached.
func (a *ackState) row(member crdt.Inc) *ackRow {
	i, found := slices.BinarySearchFunc(a.rows, member, func(row ackRow, inc crdt.Inc) int { return cmp.Compare(row.Member, inc) })
	if !found {
		if len(a.rows) >= maxAckRows {
			return nil
		}
		a.rows = slices.Insert(a.rows, i, ackRow{Ack: Ack{Member: member}})
	}
	return &a.rows[i]
}

// takeUnsent returns up to limit acknowledgements that have not been forwarded yet, and
// marks them as sent. It reports whether more remain.
func (a *ackState) takeUnsent(limit int) (rows []Ack, more bool) {
	for i := range a.rows {
		switch row := &a.rows[i]; {
		case !row.unsent:
		case len(rows) == limit:
			return rows, true
		default:
			row.unsent = false
			rows = append(rows, row.Ack)
		}
	}
	return rows, false
}

// An ackTracker holds the acknowledgement state of all origins.
type ackTracker struct {
	origins  []*ackState // sorted by origin
	unsynced bool        // TakeUnsynced has work: some ops must be acknowledged once they are on disk
	changed  bool        // new acknowledgements have arrived since the last TakeAcks
}

func (k *ackTracker) find(origin crdt.Inc) (int, bool) {
	return slices.BinarySearchFunc(k.origins, origin, func(a *ackState, inc crdt.Inc) int { return cmp.Compare(a.origin, inc) })
}

// get returns the state of origin, or nil if origin is not tracked.
func (k *ackTracker) get(origin crdt.Inc) *ackState {
	if i, found := k.find(origin); found {
		return k.origins[i]
	}
	return nil
}

// ackStateFor returns the acknowledgement state of the writer origin, creating it if
// necessary. If maxAckOrigins writers are already tracked, it first evicts the remote
// writer with the oldest request.
func (r *Replicator) ackStateFor(origin crdt.Inc, local bool) *ackState {
	k := &r.acks
	if a := k.get(origin); a != nil {
		return a
	}
	if !local && len(k.origins) >= maxAckOrigins {
		var oldest *ackState
		for _, a := range k.origins {
			if !a.local && (oldest == nil || a.requestedAt < oldest.requestedAt) {
				oldest = a
			}
		}
		if oldest != nil {
			r.stats.DropAsk++
			k.origins = slices.DeleteFunc(k.origins, func(a *ackState) bool { return a == oldest })
		}
	}
	a := &ackState{ackRequest: ackRequest{origin: origin}, local: local, requestedAt: r.nowNs}
	i, _ := k.find(origin)
	k.origins = slices.Insert(k.origins, i, a)
	return a
}

// AskAcks asks all members to acknowledge this replica's writes up to sequence number
// seq, once they have applied them or, if synced is true, persisted them. TakeAcks
// reports the replies. Call AskAcks right after the write, so that the request travels
// with the op.
func (r *Replicator) AskAcks(now time.Time, seq uint64, synced bool) {
	r.beginCall(now)
	a := r.ackStateFor(r.replica.Inc(), true)
	if synced {
		a.synced = max(a.synced, seq)
	} else {
		a.applied = max(a.applied, seq)
	}
	if a.awaited == 0 {
		r.awaitAck(a, seq)
	}
	// Members acknowledge a write only once. If the caller asks about an earlier write
	// again, report the acknowledgements that have already arrived.
	if slices.ContainsFunc(a.rows, func(row ackRow) bool { return row.Applied >= seq }) {
		a.changed, r.acks.changed = true, true
	}
	r.broadcastAckRequest(a, nil, false)
}

// broadcastAckRequest sends the acknowledgement request in a to the neighbors. If this
// replica is the writer, it issues a new request. Otherwise it forwards the request
// that arrived on the link from.
//
// The request normally follows the writer's broadcast tree. If flood is set, it goes to
// all neighbors.
func (r *Replicator) broadcastAckRequest(a *ackState, from *link, flood bool) {
	if a.local {
		// Deriving the generation from the clock keeps it increasing across restarts.
		// Requests are far rarer than one per nanosecond, so it never runs ahead of the
		// clock.
		a.generation = max(a.generation+1, uint64(r.nowNs))
	}
	a.flood, a.requestedAt = flood, r.nowNs
	for _, l := range r.sortedLinks {
		if l != from && l.role != RoleQuiet && (flood || r.forwardsTo(from, l, a.origin)) {
			r.queueAckRequest(l, a.origin)
		}
	}
}

// queueAckRequest schedules the latest request of origin to be sent on l.
func (r *Replicator) queueAckRequest(l *link, origin crdt.Inc) {
	if !slices.Contains(l.ackRequests, origin) {
		l.ackRequests = append(l.ackRequests, origin)
	}
	r.wake(l)
}

func (r *Replicator) awaitAck(a *ackState, seq uint64) {
	a.awaited, a.retryDelay, a.retryAt = seq, minAckRetry, r.nowNs+minAckRetry
}

// AwaitAcks tells the Replicator which local writes are still waiting for
// acknowledgements. The map lowest holds the lowest such sequence number for each
// writer ID (incarnation) that this replica has used. Until that number advances, Tick
// repeats the request with exponential backoff.
func (r *Replicator) AwaitAcks(now time.Time, lowest map[crdt.Inc]uint64) {
	r.beginCall(now)
	for _, a := range r.acks.origins {
		if seq := lowest[a.origin]; a.local && a.awaited != seq {
			r.awaitAck(a, seq)
		}
	}
}

// TakeAcks reports the acknowledgements of local writes. For every writer ID
// (incarnation) of this replica that has new acknowledgements since the last call, it
// passes all of that ID's acknowledgements to the callback each. They are sorted by
// member, and the callback may retain the slice.
func (r *Replicator) TakeAcks(each func(origin crdt.Inc, rows []Ack)) {
	if !r.acks.changed {
		return
	}
	r.acks.changed = false
	for _, a := range r.acks.origins {
		if !a.changed {
			continue
		}
		a.changed = false
		rows := make([]Ack, len(a.rows))
		for i := range a.rows {
			rows[i] = a.rows[i].Ack
		}
		each(a.origin, rows)
	}
}

// TakeUnsynced returns the ops that this replica must acknowledge once they are on
// disk. These ops are already applied here, and their writers have asked for such an
// acknowledgement. The result has one dot per writer, which stands for all of that
// writer's ops up to the dot. The result is usually nil.
//
// After the caller has persisted all changes made so far, it passes the result to
// Synced. A caller without persistent storage never calls Synced.
func (r *Replicator) TakeUnsynced() (dots []crdt.Dot) {
	if !r.acks.unsynced {
		return nil
	}
	r.acks.unsynced = false
	for _, a := range r.acks.origins {
		if a.local {
			continue
		}
		if prefix := r.replica.Clock().Entry(a.origin).Prefix; a.syncing < min(prefix, a.synced) {
			a.syncing = prefix
			dots = append(dots, crdt.Dot{Inc: a.origin, Seq: prefix})
		}
	}
	return dots
}

// Synced acknowledges that the ops named by dots are now on disk. The dots must be a
// result of TakeUnsynced.
func (r *Replicator) Synced(now time.Time, dots []crdt.Dot) {
	r.beginCall(now)
	for _, d := range dots {
		if a := r.acks.get(d.Inc); a != nil && !a.local {
			r.recordAck(a, Ack{Member: r.replica.Inc(), Applied: d.Seq, Synced: d.Seq})
		}
	}
}

// recordAck merges one member's acknowledgement into a. If the acknowledgement is new,
// it is forwarded toward the writer that requested it. If that writer is this replica,
// TakeAcks reports it instead.
func (r *Replicator) recordAck(a *ackState, ack Ack) {
	row := a.row(ack.Member)
	switch {
	case row == nil:
		r.stats.DropAck++
	case !row.merge(ack):
	case a.local:
		a.changed, r.acks.changed = true, true
	default:
		row.unsent = true
		r.queueAcks(a)
	}
}

// queueAcks schedules the unsent acknowledgements in a to be sent on the link that
// leads back to their writer.
func (r *Replicator) queueAcks(a *ackState) {
	l := a.parent
	if l == nil {
		return
	}
	if !slices.Contains(l.acks, a.origin) {
		l.acks = append(l.acks, a.origin)
	}
	r.wake(l)
}

// ackApplied records this replica's own reply to the acknowledgement request in a. The
// reply covers those of the requested ops that have been applied here.
func (r *Replicator) ackApplied(a *ackState) {
	if a.local {
		return
	}
	prefix := r.replica.Clock().Entry(a.origin).Prefix
	if want := min(prefix, a.applied); want > 0 {
		if row := a.row(r.replica.Inc()); row == nil || row.Applied < want {
			r.recordAck(a, Ack{Member: r.replica.Inc(), Applied: prefix})
		}
	}
	if a.syncing < min(prefix, a.synced) {
		r.acks.unsynced = true
	}
}

// handleAckRequest handles a request for acknowledgements that arrived on l.
func (r *Replicator) handleAckRequest(l *link, in ackRequest) {
	if in.origin == 0 || in.origin == r.replica.Inc() || r.mirror.origin != 0 {
		return
	}
	a := r.acks.get(in.origin)
	switch {
	case a == nil:
		a = r.ackStateFor(in.origin, false)
	case a.local:
		return
	case in.generation <= a.generation:
		if a.parent == nil && in.generation == a.generation { // the return link went down; use l instead
			r.setAckParent(a, l)
		}
		return
	}
	a.generation = in.generation
	a.applied, a.synced = max(a.applied, in.applied), max(a.synced, in.synced)
	if a.parent != l || in.flood {
		r.setAckParent(a, l)
	}
	r.ackApplied(a)
	r.broadcastAckRequest(a, l, in.flood)
}

// setAckParent makes l the link on which the acknowledgements in a travel back to their
// writer, and resends all of them on l.
func (r *Replicator) setAckParent(a *ackState, l *link) {
	a.parent = l
	for i := range a.rows {
		a.rows[i].unsent = true
	}
	if len(a.rows) > 0 {
		r.queueAcks(a)
	}
}

// handleAcks merges the acknowledgements for origin that a peer has forwarded.
func (r *Replicator) handleAcks(origin crdt.Inc, rows []Ack) {
	a := r.acks.get(origin)
	if a == nil {
		r.stats.DropAck += int64(len(rows))
		return
	}
	for _, row := range rows {
		r.recordAck(a, row)
	}
}

// ackClockChanges acknowledges newly applied ops. incs lists the incarnations whose
// clock entries have just changed.
func (r *Replicator) ackClockChanges(incs []crdt.Inc) {
	if len(r.acks.origins) == 0 {
		return
	}
	for _, inc := range incs {
		if a := r.acks.get(inc); a != nil {
			r.ackApplied(a)
		}
	}
}

// linkDown stops using l as the return link for acknowledgements.
func (k *ackTracker) linkDown(l *link) {
	for _, a := range k.origins {
		if a.parent == l {
			a.parent = nil
		}
	}
}

// ackLinkUp sends all current acknowledgement requests to the peer of l, which has just
// connected or restarted its replica.
func (r *Replicator) ackLinkUp(l *link) {
	for _, a := range r.acks.origins {
		switch {
		case a.parent == l: // the peer may have lost the acknowledgements sent earlier
			r.setAckParent(a, l)
		case l.role != RoleQuiet:
			r.queueAckRequest(l, a.origin)
		}
	}
}

// tickAcks repeats local requests that have made no progress, and drops requests older
// than ackRequestTTL.
func (r *Replicator) tickAcks() {
	for _, a := range r.acks.origins {
		if a.local && a.awaited != 0 && r.nowNs >= a.retryAt {
			r.stats.AsksRepeated++
			r.broadcastAckRequest(a, nil, true)
			a.retryDelay = backoff.Next(a.retryDelay, minAckRetry, maxAckRetry)
			a.retryAt = r.nowNs + a.retryDelay
		}
	}
	r.acks.origins = slices.DeleteFunc(r.acks.origins, func(a *ackState) bool {
		return a.awaited == 0 && r.nowNs-a.requestedAt >= ackRequestTTL
	})
}

// nextDue returns the next time at which tickAcks has work, or the argument due if that
// is earlier.
func (k *ackTracker) nextDue(due int64) int64 {
	for _, a := range k.origins {
		if a.awaited != 0 {
			due = min(due, a.retryAt)
		} else {
			due = min(due, a.requestedAt+ackRequestTTL)
		}
	}
	return due
}
