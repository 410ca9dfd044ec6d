package keyspace

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// Backlog returns the ended processes (closed incarnations) that this replica could seal,
// and those older than limit that it could retire. The result blocking reports whether a
// write is waiting until one of them is sealed. A mirror has no backlog.
func (k *Keyspace) Backlog(limit crdt.Inc) (p crdt.Proposal, blocking bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.canSeal() {
		return p, false
	}
	return k.rep.Backlog(limit, k.index)
}

// Propose returns p with the digest of this replica, and reports whether the replica is
// in a state in which p could be adopted; see [crdt.Replica.Propose]. The replica accepts
// the proposal of another member if the digests are equal.
func (k *Keyspace) Propose(p crdt.Proposal) (crdt.Proposal, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.canSeal() {
		return p, false
	}
	if p.Digest != 0 && p.Digest == k.proposed && k.rep.BufferedCells() == 0 { // computing a digest may scan every cell
		return p, true
	}
	p, ok := k.rep.Propose(p, k.index)
	if ok {
		k.proposed = p.Digest
	}
	return p, ok
}

// Adopt seals and retires the incarnations of a proposal that all members have accepted.
// It does so only if this replica still accepts the proposal, and reports whether it did.
func (k *Keyspace) Adopt(now time.Time, p crdt.Proposal) (adopted bool) {
	return k.seal(now, func() bool { return k.rep.Adopt(now, p, k.index) })
}

// seal calls apply with k.mu held if the replica can take part in sealing, and returns its result.
func (k *Keyspace) seal(now time.Time, apply func() bool) (applied bool) {
	failpoint.Hit("keyspace.seal.before-agree")
	k.drive(now, func() { applied = k.canSeal() && apply() })
	return applied
}

// canSeal reports whether the replica can take part in sealing. k.mu must be held.
func (k *Keyspace) canSeal() bool { return k.origin == 0 && !k.done && !k.rep.Lost() }

// HasWriter reports whether the keyspace's clock has an entry for inc.
func (k *Keyspace) HasWriter(inc crdt.Inc) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.rep.Replica().Clock().Entry(inc).Equal(crdt.Entry{})
}
