package keyspace

import (
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// SetJoining sets whether this replica is still in its initial sync, and so may lack
// data written before the replica was created. While that is so, a new peer cannot
// complete its own initial sync by syncing with this replica.
func (k *Keyspace) SetJoining(now time.Time, joining bool) {
	k.drive(now, func() {
		k.joining = joining
		k.rep.SetJoining(joining)
	})
}

// SetStale sets whether this replica may have missed writes, for example because its node was
// down. While that is so, a peer does not become current by syncing with this replica; see
// [gossip.JoinProgress].
func (k *Keyspace) SetStale(now time.Time, stale bool) {
	k.drive(now, func() {
		k.stale = stale
		k.rep.SetStale(stale)
	})
}

// SetUnverified sets whether this replica and its peers may not have reached the rest of the
// cluster; see [gossip.JoinProgress].
func (k *Keyspace) SetUnverified(now time.Time, unverified bool) {
	k.drive(now, func() { k.rep.SetUnverified(unverified) })
}

// PersistEmpty adds the keyspace to the store if the keyspace has never been written
// to. After a restart, the store then reports the keyspace as empty rather than absent.
// PersistEmpty does not wait for the disk.
func (k *Keyspace) PersistEmpty() {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.rep.Replica()
	if k.env.Writer == nil || k.dropped || len(r.Clock().Incs()) > 0 {
		return
	}
	// The store creates a keyspace only on its first change, so append a change that
	// adds no data: an empty version vector entry for this node.
	ticket, err := k.env.Writer.Append(k.id, &crdt.Changes{Clock: []crdt.Inc{r.Inc()}}, r.Clock())
	k.ticket, k.diskFailed = ticket, k.diskFailed || err != nil
}

// JoinProgress returns the state of the initial sync.
func (k *Keyspace) JoinProgress() gossip.JoinProgress {
	return locked(k, (*gossip.Replicator).JoinProgress)
}

// UnappliedDeletes returns how many cells a linked peer has deleted and this replica
// still holds, because the circuit breaker for mass deletions waits for confirmation.
func (k *Keyspace) UnappliedDeletes() int { return locked(k, (*gossip.Replicator).UnappliedDeletes) }

// PartlyFilled reports whether the keyspace was opened from the stored state of an
// interrupted initial sync.
func (k *Keyspace) PartlyFilled() bool { return k.partlyFilled }

// mostlyProvisional reports whether most of the cells came from an anti-entropy round
// that never finished. Such cells can be recognized because the clock does not list
// them as seen: a round updates the clock only when it ends.
func mostlyProvisional(st storage.KeyspaceState, clock *crdt.Clock) bool {
	provisional := 0
	for _, c := range st.Cells {
		if !clock.Contains(c.Dot) {
			provisional++
		}
	}
	for _, b := range st.Blocks {
		for i := range b.Len() {
			if !clock.Contains(b.Dot(i)) {
				provisional++
			}
		}
	}
	return 2*provisional > st.Len()
}

// WatchJoining is like Watch, for a replica that may still be in its initial sync.
func (k *Keyspace) WatchJoining(prefix string, o *client.WatchOptions, join feed.Join) (client.Watch, error) {
	if err := o.Check(client.ModeEventual); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.done {
		return nil, client.ErrDraining
	}
	if o.Contents() {
		return k.newContentsWatch(k.env.now()), nil
	}
	if o != nil && o.From == feed.EmptyCursor && k.openedEmpty {
		resumed := *o
		resumed.From = k.feed.Start()
		o = &resumed
	}
	return k.feed.WatchJoining(prefix, o, join)
}
