package keyspace

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// maxSettling limits how many values loserTimes tracks at once. Further values are
// tracked in a later pass.
const maxSettling = 1 << 16

// When two nodes put a key concurrently, both values are kept, and reads return the
// newer one. loserTimes tracks the other values (the losers) for keys at which this
// node wrote the winner. It records when this node first saw each loser. It performs no
// I/O and is not safe for concurrent use.
type loserTimes struct {
	since map[crdt.Dot]int64 // in Unix milliseconds
}

// due takes the dots of the values that currently lose to a concurrent put. It returns,
// in ascending order, the dots that have been losers for at least the given duration.
// It forgets dots that are no longer losers.
func (s *loserTimes) due(losers []crdt.Dot, nowMs int64, after time.Duration) []crdt.Dot {
	since := make(map[crdt.Dot]int64, len(losers))
	var out []crdt.Dot
	for _, d := range losers {
		at, ok := s.since[d]
		if !ok {
			at = nowMs
		}
		if len(since) < maxSettling {
			since[d] = at
		}
		if nowMs-at >= after.Milliseconds() {
			out = append(out, d)
		}
	}
	s.since = since
	slices.SortFunc(out, crdt.Dot.Compare)
	return out
}

// settleSiblings removes the values that lost to a concurrent put, once they have been
// losers for SettleAfterMs. Without that setting they are kept, so that a concurrent
// write never destroys a value. Only the node that wrote the winning value removes the
// losers, with an ordinary op.
func (k *Keyspace) settleSiblings(now time.Time) {
	after := time.Duration(k.Settings().SettleAfterMs) * time.Millisecond
	if after <= 0 || k.frozen() {
		return
	}
	own := k.rep.Replica().Inc()
	var losers []crdt.Dot
	for key := range k.index.ConflictKeys() {
		winner := k.shownOf(key)
		if winner == nil || winner.Dot.Inc != own || winner.Kind != crdt.KindRegister {
			continue
		}
		for _, c := range k.index.ByKey(key) {
			if c != winner && c.Path == winner.Path && c.Kind == crdt.KindRegister && c.Compare(winner) < 0 {
				losers = append(losers, c.Dot)
			}
		}
	}
	k.remove(now, k.losers.due(losers, now.UnixMilli(), after))
}

// maxConflictChecks limits the keys that countConflicts examines while it holds the lock.
const maxConflictChecks = 1000

// countConflicts returns the number of keys for which hasConflict is true. Beyond
// maxConflictChecks, it assumes that no value is hidden. The caller must hold k.mu.
func (k *Keyspace) countConflicts() int {
	count, checked := k.index.Conflicts(), 0
	for key := range k.index.ConflictKeys() {
		if checked++; checked > maxConflictChecks {
			break
		}
		if !k.hasConflict(key) {
			count--
		}
	}
	return count
}

// hasConflict reports whether a Get of key with its siblings returns any. The caller must hold k.mu.
func (k *Keyspace) hasConflict(key string) bool {
	if !k.index.HasConflict(key) {
		return false
	}
	e, _ := k.getSiblings(key) // a key that cannot be read has no siblings
	return len(e.Siblings) > 0
}
