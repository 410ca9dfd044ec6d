package gossip

import (
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// Superseded is a set of writes whose contents a replica has written again under new dots, as a restore
// does. It is not covered by the compatibility promise.
type Superseded struct {
	Dots    crdt.Dots
	Horizon crdt.Inc // see crdt.Clock.Horizon
}

// AddTo adds the writes to the clock of r, without their cells. Anti-entropy then deletes those cells at all peers.
func (s Superseded) AddTo(r *Replicator, now time.Time) error {
	// Merging a clock that has only the horizon would retire the entries of older incarnations.
	known := crdt.Known{Clock: r.replica.Clock().Clone()}
	known.Clock.AddAll(s.Dots)
	known.Clock.MergeEntry(0, crdt.Entry{Prefix: uint64(s.Horizon)}) // entry 0 holds the horizon
	if implausibleClock(known.Clock) {
		return errors.New("a sequence number is out of range")
	}
	r.beginCall(now)
	before := r.root()
	r.concludeBuffered(known, nil)
	r.replica.Conclude(known, slices.Values([]crdt.Dot(nil)))
	r.processChanges()
	if r.root() != before {
		r.noteRepair()
	}
	r.checkOwn()
	return nil
}
