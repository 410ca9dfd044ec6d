package keyspace

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
)

// Survey summarizes the writes that this replica holds from processes that have ended
// (closed incarnations). Members compare their surveys to agree that those writes are
// final (see [Seals]). ok is false if the survey cannot be trusted, for one of these
// reasons:
//   - The replica has not synced with any member yet. This check is skipped if alone is
//     true.
//   - Cells are held back for causal order, and a peer may still send the writes that
//     they depend on.
//   - This process must switch to a new incarnation.
//   - The keyspace is closed, or is a read-only mirror.
func (k *Keyspace) Survey(alone bool) (s crdt.Survey, ok bool) {
	synced := alone || k.JoinProgress().Matched
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.canSeal() || !synced || k.rep.AwaitsDependencies() {
		return crdt.Survey{}, false
	}
	if !k.surveyed || k.rep.BufferedCells() > 0 { // recompute only if needed: a survey may scan every cell
		k.survey, k.surveyed = k.rep.Survey(k.index), true
	}
	return k.survey, true
}

// Agree applies the members' agreement on the final writes of closed incarnations (see
// [Seals]). It does so only if the agreement matches this replica's current survey, and
// reports whether it did.
func (k *Keyspace) Agree(now time.Time, a crdt.Agreement) (agreed bool) {
	return k.seal(now, func() bool { return k.rep.Agree(now, a, k.index) })
}

// Unclosed returns, in no particular order, the incarnations that have written to the
// keyspace and are not closed. It returns nil for a mirror.
func (k *Keyspace) Unclosed() (incs []crdt.Inc) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.origin != 0 || k.done {
		return nil
	}
	clock := k.rep.Replica().Clock()
	for inc, e := range clock.All() {
		if inc != 0 && !e.Closed { // entry 0 is reserved for the clock's own use and is not a writer
			incs = append(incs, inc)
		}
	}
	for _, inc := range k.index.Authors() { // during an anti-entropy round, cells arrive long before their dots enter the clock
		if e := clock.Entry(inc); e.Max() == 0 && !e.Closed && !clock.Retired(inc) {
			incs = append(incs, inc)
		}
	}
	return incs
}

// TooOld reports whether a peer would discard this node's writes because the start time
// in this node's writer ID is too far in the past; see [Keyspace.Horizon].
func (k *Keyspace) TooOld() bool { return locked(k, (*gossip.Replicator).TooOld) }

// Horizon returns the highest horizon known locally or reported by a peer. The horizon
// is a cutoff for writer IDs (incarnations), which are ordered by start time. Replicas
// discard the writes of an older incarnation, unless their clock still has an entry for
// it.
func (k *Keyspace) Horizon() crdt.Inc { return locked(k, (*gossip.Replicator).Horizon) }

// Rejected returns the number of cells that were passed to [Env.Rejected] since the
// keyspace was opened: cells dropped because this node was offline for too long.
func (k *Keyspace) Rejected() uint64 { return k.rejected.Load() }
