package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
)

const (
	// repruneAfter is the minimum time between two PRUNE messages ("stop pushing this
	// writer's ops") for the same writer on one link. A PRUNE has to be repeated if the
	// peer evicts its state for that writer and starts pushing again.
	repruneAfter = int64(time.Second)
	// provenAfter is how long a link must have carried a writer's small ops before it
	// is also used to push the writer's large ops. If the peer has not sent PRUNE by
	// then, it probably gets the ops from no other node, so a large op will not be a
	// duplicate.
	provenAfter = int64(time.Second)
)

// A mark is a set of flags that records whether one writer's ops are pushed on one
// link, or only announced. It overrides the default behavior of the link's role.
type mark uint8

const (
	pruned    mark = 1 << iota // the peer sent PRUNE: only announce the origin's ops
	grafted                    // the peer sent GRAFT: push the origin's ops
	tried                      // at least one small op has been pushed
	pruneSent                  // this side sent PRUNE to the peer
)

// An origin holds this node's part of the broadcast tree for the ops of one writer
// incarnation.
type origin struct {
	inc crdt.Inc
	// parent is the link on which this writer's ops arrive first. It is valid only
	// while parent.epoch equals the epoch field below. To remove a link as the parent
	// of all writers at once, it is therefore enough to increment the link's epoch.
	parent       *link
	epoch        int
	gaplessSince int64   // since when the parent has delivered ops without gaps
	deliveredAt  int64   // when the parent last delivered a new op
	windowStart  int64   // start of the current one-second window for counting ops
	count        int     // ops delivered in the current window
	prevCount    int     // ops delivered in the previous window; 0 if that window was not recent
	pushedAt     int64   // when the first small op was pushed, or 0
	marks        []mark  // indexed by link.slot; missing entries are zero
	prunedAt     []int64 // when PRUNE was last sent, indexed by link.slot; missing entries mean never

	older, newer *origin
}

// mark returns the state of l in o's broadcast tree.
func (o *origin) mark(l *link) mark {
	if l.slot < len(o.marks) {
		return o.marks[l.slot]
	}
	return 0
}

// set updates the flags of l in o's broadcast tree. It first removes the flags in the
// argument clear, and then adds the flags in the argument set.
func (o *origin) set(l *link, clear, set mark) {
	old := o.mark(l)
	m := old&^clear | set
	if m == old {
		return
	}
	for l.slot >= len(o.marks) {
		o.marks = append(o.marks, 0)
	}
	o.marks[l.slot] = m
	l.marked = true
}

// lastPruneAt returns when a PRUNE for o was last sent on l, or 0 if none was.
func (o *origin) lastPruneAt(l *link) int64 {
	if l.slot < len(o.prunedAt) {
		return o.prunedAt[l.slot]
	}
	return 0
}

// notePruneSent records that a PRUNE for o is being sent on l.
func (o *origin) notePruneSent(l *link, nowNs int64) {
	o.set(l, 0, pruneSent)
	for l.slot >= len(o.prunedAt) {
		o.prunedAt = append(o.prunedAt, 0)
	}
	o.prunedAt[l.slot] = nowNs
}

// parentLink returns the link that delivers o's ops first, or nil if there is none.
func (o *origin) parentLink() *link {
	if o.parent == nil || o.parent.epoch != o.epoch {
		return nil
	}
	return o.parent
}

func (o *origin) setParent(l *link, nowNs int64) {
	if o.parentLink() != l {
		o.gaplessSince = nowNs
	}
	o.parent, o.epoch, o.deliveredAt = l, l.epoch, nowNs
	if age := nowNs - o.windowStart; age >= int64(time.Second) {
		o.prevCount = 0
		if age < 2*int64(time.Second) {
			o.prevCount = o.count
		}
		o.windowStart, o.count = nowNs, 0
	}
	o.count++
}

// steady reports whether o's ops have recently been arriving at a rate of at least
// steadyOps per second.
func (o *origin) steady(nowNs int64) bool {
	return nowNs-o.windowStart < 2*int64(time.Second) && max(o.count, o.prevCount) >= steadyOps
}

// A tree holds the broadcast trees of all origins. If there are more than tree.max
// origins, it evicts the least recently used one. Each link is assigned a slot number,
// which is the link's index in every origin's per-link slices.
type tree struct {
	max            int
	origins        map[crdt.Inc]*origin
	oldest, newest *origin
	slots          []*link
	evicted        int64
}

func newTree(max int) tree { return tree{max: max, origins: make(map[crdt.Inc]*origin)} }

// touch returns the state of the origin inc, creating it if necessary, and marks it as
// most recently used.
func (t *tree) touch(inc crdt.Inc) *origin {
	if t.newest != nil && t.newest.inc == inc {
		return t.newest
	}
	o := t.origins[inc]
	if o != nil {
		t.unlink(o)
	} else {
		if len(t.origins) >= t.max {
			t.evicted++
			delete(t.origins, t.oldest.inc)
			t.unlink(t.oldest)
		}
		o = &origin{inc: inc}
		t.origins[inc] = o
	}
	if o.older = t.newest; o.older != nil {
		o.older.newer = o
	} else {
		t.oldest = o
	}
	t.newest = o
	return o
}

func (t *tree) unlink(o *origin) {
	if o.older != nil {
		o.older.newer = o.newer
	} else {
		t.oldest = o.newer
	}
	if o.newer != nil {
		o.newer.older = o.older
	} else {
		t.newest = o.older
	}
	o.older, o.newer = nil, nil
}

// addLink assigns a free slot to l.
func (t *tree) addLink(l *link) {
	for i, x := range t.slots {
		if x == nil {
			t.slots[i], l.slot = l, i
			return
		}
	}
	l.slot = len(t.slots)
	t.slots = append(t.slots, l)
}

// resetLink clears the flags of l in every writer's broadcast tree, and stops treating
// l as the link on which any writer's ops arrive (the parent).
func (t *tree) resetLink(l *link) {
	l.epoch++
	if !l.marked {
		return
	}
	l.marked = false
	for o := t.oldest; o != nil; o = o.newer {
		o.set(l, ^mark(0), 0)
	}
	l.marked = false
}

// removeLink removes l from all broadcast trees and frees its slot.
func (t *tree) removeLink(l *link) {
	t.resetLink(l)
	t.slots[l.slot] = nil
	for o := t.oldest; o != nil; o = o.newer {
		if o.parent == l {
			o.parent = nil // let the link be garbage collected
		}
	}
}

// eager reports whether an op written by o is pushed on l, rather than only announced.
// The argument from is the link on which the op arrived, or nil for a local write.
func (r *Replicator) eager(from, l *link, o *origin) bool {
	switch l.role {
	case RoleTree:
		return o.mark(l)&pruned == 0
	case RoleDirect:
		return o.mark(l)&grafted != 0 || r.originates(o.inc) && o.mark(l)&pruned == 0 || forwardsByDefault(from, l)
	case RoleBridge:
		return o.mark(l)&grafted != 0 || forwardsByDefault(from, l)
	}
	return false
}

// forwardsByDefault reports whether a message is forwarded on l, judging only by the
// link roles and ignoring PRUNE and GRAFT. The argument from is the link on which the
// message arrived, and may be nil.
//
// A node that receives an op from outside its zone always pushes the op to all members
// of the zone. It does so even if the ops entered through another node during an
// outage. Duplicates within a zone are cheap, and this way the members need not rebuild
// their broadcast trees after the outage.
func forwardsByDefault(from, l *link) bool {
	outside := from != nil && (from.role == RoleBridge || from.role == RoleReserve)
	switch l.role {
	case RoleTree:
		return true
	case RoleBridge:
		return !outside
	case RoleDirect:
		return outside || from != nil && from.role == RoleTree
	}
	return false
}

// proven reports whether l is an established edge of the writer o's broadcast tree.
// Large ops are pushed only on such edges, where they are unlikely to be duplicates.
//
// Small ops do not wait for this. A writer's first small ops flood all links until the
// peers reply with PRUNE, because announcing them and waiting for a request would add
// 20 ms per hop.
func (r *Replicator) proven(l *link, o *origin) bool {
	m := o.mark(l)
	return l.role == RoleDirect || l.role == RoleBridge || m&grafted != 0 ||
		m&tried != 0 && r.nowNs-max(o.pushedAt, l.since) >= provenAfter
}

// broadcast forwards a newly applied op to the neighbors. It pushes the op along the
// origin's broadcast tree and announces the op on the other links. The argument from is
// the link on which the op arrived, which is skipped; it is nil for a local write.
func (r *Replicator) broadcast(from *link, op *crdt.Op) {
	r.ring.push(r.nowNs, op)
	o := r.tree.touch(op.Dot.Inc)
	bytes := outbox.OpBytes(op)
	large := bytes > r.cfg.Limits.LargeBytes
	children, planned := r.plannedChildren(op)
	if from != nil && from.role == RoleQuiet { // the op has bypassed the tree, in which this node may be a leaf
		planned = false
	}
	for _, l := range r.sortedLinks {
		l.summaries.NoteOp(r.nowNs)
		switch {
		case l == from || l.role == RoleQuiet:
		case slices.Contains(children, l), planned && l.role == RoleTree && o.mark(l)&grafted != 0:
			r.enqueue(l, op, bytes)
		case planned && l.role == RoleTree:
			r.announceOp(l, op, large)
		case !r.eager(from, l, o) || large && !r.proven(l, o):
			r.announceOp(l, op, large)
		default:
			if !large {
				if o.pushedAt == 0 {
					o.pushedAt = r.nowNs
				}
				o.set(l, 0, tried)
			}
			r.enqueue(l, op, bytes)
		}
	}
	r.chargeBudget()
}

// directToOrigin reports whether l is a full-mesh link to the writer o itself. This
// node prefers to receive o's ops on such a link, even if another link is faster.
func directToOrigin(l *link, o *origin) bool { return l.role == RoleDirect && l.peerInc == o.inc }

// noteDelivered is called when l has delivered a new op from the writer o. It makes l
// the parent in o's broadcast tree, unless this node has sent PRUNE on l. In that case
// the peer sent the op before it received the PRUNE, and will send no more.
func (r *Replicator) noteDelivered(l *link, o *origin) {
	if o.inc == r.replica.Inc() || l.role == RoleReserve { // a backup link between zones only announces ops, so it cannot be a parent
		return
	}
	if r.fedLocally(o.inc) {
		r.prune(l, o)
		return
	}
	if o.mark(l)&pruneSent != 0 && l.role != RoleBridge {
		l.control.FlushPrunes() // see noteDuplicateOp
		if o.parentLink() != nil || r.nowNs-o.lastPruneAt(l) < repruneAfter {
			return
		}
		o.set(l, pruneSent, 0) // the peer has forgotten the PRUNE, and there is no other parent
	}
	if p := o.parentLink(); p != nil && p != l && directToOrigin(p, o) {
		return
	}
	o.setParent(l, r.nowNs)
	if len(r.replica.Clock().Entry(o.inc).Islands) > 0 {
		o.gaplessSince = r.nowNs
	}
}

// noteDuplicateOp is called when l has delivered an op that was already known.
//
// A writer's first op that has no tree crosses every link in both directions, and in a fleet
// most writers rarely send a second. The PRUNE therefore waits for the next frame or the writer's next
// op, and this node withdraws its own copy if that is still queued.
func (r *Replicator) noteDuplicateOp(l *link, op *crdt.Op) {
	o := r.tree.touch(op.Dot.Inc)
	if p := o.parentLink(); op.Dot.Seq > 1 || l.role != RoleTree || p == nil || p == l || o.mark(l)&pruneSent != 0 || l.control.Prunes() >= maxPrunes {
		r.noteDuplicate(l, o)
		return
	}
	o.notePruneSent(l, r.nowNs)
	l.control.Prune(o.inc)
	if l.ops.Withdraw(op.Dot) {
		r.stats.OpsUnqueued++
		o.set(l, tried, pruned) // the peer would have answered the copy with PRUNE
		r.updateQueuedBytes(l)
	}
}

// noteDuplicate updates the broadcast tree of the writer o after l delivered an op that
// was already known. Normally it asks the peer to stop pushing o's ops (PRUNE). It does
// not do so if l is the link on which o's ops usually arrive first (the parent): there,
// the likely cause is that anti-entropy delivered the same write earlier.
func (r *Replicator) noteDuplicate(l *link, o *origin) {
	p := o.parentLink()
	switch {
	case o.inc == r.replica.Inc(), r.fedLocally(o.inc):
		r.prune(l, o)
	case p == l:
	case l.role == RoleReserve: // we requested the op on this backup link, but the primary path was slow rather than broken
	case l.role == RoleBridge && p != nil && p != l && !directToOrigin(p, o):
		// The current parent is a fallback path into this zone, but the regular link
		// between the zones (the bridge l) is delivering ops. Make l the parent again.
		if p.role == RoleBridge {
			r.prune(p, o)
			r.prune(l, o)
		}
		o.setParent(l, r.nowNs)
	case p == nil:
		if o.mark(l)&pruneSent == 0 {
			o.setParent(l, r.nowNs)
		}
	case directToOrigin(l, o) && o.mark(l)&pruneSent == 0:
		o.setParent(l, r.nowNs)
		r.prune(p, o)
	default:
		r.prune(l, o)
	}
}

// prune asks the peer of l to stop pushing the ops of o.
func (r *Replicator) prune(l *link, o *origin) {
	if o.mark(l)&pruneSent != 0 && r.nowNs-o.lastPruneAt(l) < repruneAfter {
		l.control.FlushPrunes() // the earlier PRUNE may still be waiting for a frame
		return
	}
	if l.control.Prunes() >= maxPrunes {
		r.stats.DropPrune++ // the next duplicate op triggers another PRUNE
		l.control.FlushPrunes()
		return
	}
	o.notePruneSent(l, r.nowNs)
	l.control.Prune(o.inc)
	l.control.FlushPrunes()
}

// handlePrune handles a PRUNE message, in which the peer asks this node to stop pushing
// the ops of the writers in incs. Ops from those writers that are already queued on l
// are replaced by announcements when the next frame is built.
func (r *Replicator) handlePrune(l *link, incs []crdt.Inc) {
	for _, inc := range incs {
		if o := r.tree.origins[inc]; o != nil {
			if l.role == RoleBridge { // a link between zones stays in the tree; PRUNE only undoes an earlier GRAFT
				o.set(l, grafted, 0)
				continue
			}
			o.set(l, grafted|tried, pruned)
			l.hasPruned = l.role != RoleQuiet
		}
	}
}

// unqueuePruned removes the ops from l's send queues whose writers the peer has asked
// not to be sent (PRUNE), and announces those ops instead.
func (r *Replicator) unqueuePruned(l *link) {
	l.hasPruned = false
	originPruned := func(inc crdt.Inc) bool {
		o := r.tree.origins[inc]
		return o != nil && o.mark(l)&pruned != 0 && (l.role != RoleDirect || r.originates(inc)) // ops entering a full mesh are pushed regardless; see forwardsByDefault
	}
	opPruned := func(op *crdt.Op) bool {
		if children, _ := r.plannedChildren(op); slices.Contains(children, l) {
			return false // a PRUNE shapes the learned tree, whose other links do not push this op
		}
		return originPruned(op.Dot.Inc) && !slices.ContainsFunc(op.Covers, func(sp crdt.Span) bool { return !originPruned(sp.Inc) })
	}
	for _, op := range l.ops.Extract(opPruned) {
		r.stats.OpsUnqueued++
		r.announceOp(l, op, false)
	}
	r.updateQueuedBytes(l)
}

// graft queues a GRAFT message on l. The message requests the ops with the given dots,
// and asks the peer to push future ops from the same writers.
func (r *Replicator) graft(l *link, dots crdt.Dots) {
	l.control.Graft(dots)
	var last crdt.Inc
	for _, sp := range dots {
		if sp.Inc != last {
			last = sp.Inc
			if o := r.tree.origins[sp.Inc]; o != nil {
				o.set(l, pruneSent, 0)
			}
		}
	}
}

// markGrafted handles a peer's GRAFT request for dots: from now on, ops from the same
// writers are pushed on l instead of only being announced.
func (r *Replicator) markGrafted(l *link, dots crdt.Dots) {
	var last crdt.Inc
	for _, sp := range dots {
		if sp.Inc != last {
			last = sp.Inc
			if o := r.tree.origins[sp.Inc]; o != nil {
				o.set(l, pruned, grafted)
			}
			if r.acks.get(sp.Inc) != nil { // the acknowledgement request took the old path, so resend it on l
				r.queueAckRequest(l, sp.Inc)
			}
		}
	}
}

// splitUrgent divides the dots that a peer announced on the link announcer into two
// sets. The urgent dots must be requested now, because no link is going to push their
// ops. The rest may still arrive unrequested.
//
// A dot is urgent in two cases:
//   - No link currently pushes its writer's ops (the writer has no parent link).
//   - The op is large, and the parent link announced it instead of pushing it.
//
// Dots announced on a backup link between zones (RoleReserve) are never urgent. Such
// announcements normally arrive before the primary path delivers the op. Nor are ops that
// follow a computed tree, unless the writer's parent link has been lost.
func (r *Replicator) splitUrgent(announcer *link, dots crdt.Dots, large bool) (urgent, rest crdt.Dots) {
	return dotset.Split(dots, func(inc crdt.Inc) bool {
		var parent *link
		if o := r.tree.origins[inc]; o != nil {
			parent = o.parentLink()
		}
		urgent := announcer.role != RoleReserve && (parent == nil || large && parent == announcer)
		lostParent := parent == nil && r.tree.origins[inc] != nil
		return urgent && (lostParent || announcer.role != RoleTree || !r.arePlanned(dots, inc))
	})
}
