package keyspace

import (
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// A Renewal counts what [Keyspace.Renew] did with the cells that had to be written
// again under the new incarnation. These are this process's ephemeral cells or, if
// peers rejected the old incarnation as too old, all its cells.
type Renewal struct {
	Put        int // rewritten under the new incarnation
	Superseded int // not rewritten, because the key has been written since
	Expired    int
}

// A Cause is the reason why a process must switch to a new writer ID (incarnation).
type Cause uint8

// Causes, in increasing order of severity. When keyspaces disagree, the highest
// applies.
const (
	CauseAge     Cause = iota // the ID is replaced routinely because of its age
	CauseDoubted              // another process uses the same ID, or peers reject the ID as too old
	CauseClosed               // other nodes considered this process dead and marked its ID as ended
)

// Cause returns why the current incarnation must be renewed, or CauseAge if nothing is
// wrong with it.
func (k *Keyspace) Cause() Cause {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.rep.Replica()
	switch {
	case !k.rep.Lost():
		return CauseAge
	case r.Clock().Entry(r.Inc()).Closed:
		return CauseClosed
	}
	return CauseDoubted
}

// Renew switches the keyspace to the unused writer ID (incarnation) inc, and writes
// this process's ephemeral cells again under that ID. The argument why must be the
// highest Cause among all keyspaces of the node, because another keyspace may know of a
// problem that this one has not seen yet.
//
// The caller must add inc to Owners beforehand, and close the old incarnation
// afterwards. If other nodes have already closed it, because they considered this
// process dead, the caller need not. Renew then also restores the ephemeral cells that
// those nodes hid or garbage-collected.
//
// Anti-entropy does not say why a cell was removed, so after a partition Renew may restore
// a cell that a client has deleted. It does not restore a cell whose deletion arrived as an op
// with an author, that was removed more than a minute earlier, or that would hide a value
// written since.
//
// Bounded counter quota moves to the new incarnation only for CauseAge. With any other
// cause, another process might count the same quota.
//
// If the old incarnation was too old from its start (see [Keyspace.Horizon]), peers
// have rejected all its writes. Renew then writes all of them again, unchanged.
func (k *Keyspace) Renew(now time.Time, inc crdt.Inc, why Cause) (out Renewal) {
	k.drive(now, func() {
		r := k.rep.Replica()
		closed := why == CauseClosed || r.Clock().Entry(r.Inc()).Closed
		var untaken []crdt.Dot
		if k.rep.TooOld() && k.rep.CanReissue() {
			untaken = k.index.DotsOf(r.Inc())
			slices.SortFunc(untaken, crdt.Dot.Compare)
		}
		if why == CauseAge {
			k.moveQuota(now, inc)
		}
		k.rep.Renew(inc)
		k.surveyed, k.proposed = false, 0
		if len(untaken) > 0 {
			k.ephemerals.take(false) // the list untaken already includes the ephemeral cells
			n, err := k.rep.Reissue(now, untaken)
			if err != nil {
				k.env.Logger.Error("some of this node's writes may be lost, so write them again: no peer has accepted them, and this node cannot rewrite them under its new incarnation (writer ID)", "keyspace", k.name, "err", err)
			}
			out.Put = n
			return
		}
		nowMs := now.UnixMilli()
		for _, c := range k.ephemerals.take(closed) {
			expires := k.resolutions.get(c.Key).Deadline(c)
			switch {
			case expires != 0 && expires <= nowMs:
				out.Expired++
				continue
			case k.superseded(c, nowMs), !k.index.Has(c.Dot) && k.retyped(c, nowMs):
				out.Superseded++
				continue
			}
			if c.Kind != crdt.KindRegister && c.Flags&crdt.FlagKeyTTL == 0 {
				expires = c.Expires // an expiry cell covers a rewritten element, but not a rewritten register
			}
			w := crdt.Write{
				Key: c.Key, Path: c.Path, Kind: c.Kind, Flags: c.Flags, Expires: expires,
				Value: c.Value, HLC: k.env.Clock.Now(now),
			}
			if _, err := k.rep.Put(now, w); err != nil {
				k.env.Logger.Error("an ephemeral value will disappear unless it is written again: cannot rewrite it under this node's new incarnation (writer ID)", "keyspace", k.name, "err", err)
				continue
			}
			out.Put++
		}
	})
	return out
}

// superseded reports whether another node has written a newer, visible cell to c's key
// and path.
func (k *Keyspace) superseded(c *crdt.Cell, nowMs int64) bool {
	writing := k.rep.Replica().Inc() // ignore the cells that Renew has already rewritten
	for _, other := range k.index.ByPath(nil, c.Key, c.Path) {
		if c.Kind == crdt.KindSet && other.Kind == crdt.KindSet && other.Ephemeral() {
			continue // each writer has its own add
		}
		if other.Dot.Inc != c.Dot.Inc && other.Dot.Inc != writing && k.visible(other, nowMs) && other.Compare(c) > 0 {
			return true
		}
	}
	return false
}

// retyped reports whether restoring the removed cell c would hide a newer, visible value of
// another type. That value is at c's key or, in a map, at a parent or nested field.
func (k *Keyspace) retyped(c *crdt.Cell, nowMs int64) bool {
	writing := k.rep.Replica().Inc()
	newer := func(other *crdt.Cell) bool {
		return other.Dot.Inc != writing && other.Compare(c) > 0 && k.visible(other, nowMs)
	}
	if top := k.visibleSibling(c.Key); top != nil && top.Kind != c.Kind && newer(top) {
		return true
	}
	if c.Kind != crdt.KindMap {
		return false
	}
	fields := crdt.FieldsOf(c.Path)
	for n := 1; n < len(fields); n++ {
		parent, _ := crdt.FieldPath(fields[:n]...) // a prefix of a valid path is valid
		if slices.ContainsFunc(k.index.ByPath(nil, c.Key, parent), newer) {
			return true
		}
	}
	for nested := range k.index.Ascend(c.Key, c.Path) {
		if !strings.HasPrefix(nested.Path, c.Path) {
			break
		}
		if newer(nested) {
			return true
		}
	}
	return false
}

// SetInc sets the incarnation for keyspaces that are opened from now on. Call
// [Keyspace.Renew] for those that are already open.
func (e *Env) SetInc(inc crdt.Inc) { e.renewed.Store(uint64(inc)) }

// Writing returns the incarnation under which the node currently writes.
func (e *Env) Writing() crdt.Inc {
	if inc := e.renewed.Load(); inc != 0 {
		return crdt.Inc(inc)
	}
	return e.Inc
}
