package replicas

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// A Replica is the local replica of one keyspace, from when it is opened until it is
// dropped or replaced. A pointer to it stays valid afterwards, but [Replica.Gone] is true.
type Replica struct {
	ID       holdings.ID
	Keyspace *keyspace.Keyspace

	// RemoteReads records the keys that this node has served from other replicas during
	// the initial sync.
	RemoteReads RemoteReads
	// BehindWatermark is set while the local replica may lack data that this node has
	// already served to clients from a remote replica. Calls on a keyspace in causal
	// order must wait until that data has arrived.
	BehindWatermark atomic.Bool
	// HandoffMu is held while the replica's data is being handed off to other nodes.
	HandoffMu sync.Mutex

	plainWatches watchSet // the watches that end when the replica is shadowed

	machine  *knowledge.Replica               // protected by view.mu
	counted  headcount                        // protected by view.mu
	status   atomic.Pointer[knowledge.Status] // a copy of machine.Status
	complete chan struct{}                    // closed when the initial sync is complete

	gone              atomic.Bool  // the replica has been dropped or replaced
	removed           atomic.Bool  // the keyspace was removed from the whole cluster; set before r.gone
	leaving           atomic.Bool  // the replica rejects writes while it hands off its data
	shadowed          atomic.Bool  // a strong keyspace has the same name
	watermarkDeadline atomic.Int64 // see WatermarkDeadline; in Unix nanoseconds, or 0 if unset
	claimed           atomic.Bool  // the keyspace registry has an unverified claim on ID

	// mayClaim is true if the node opened the replica without the cluster's history,
	// and has not had the history since. Otherwise only a group claim protects its writes.
	mayClaim atomic.Bool
	// claimant is the last incarnation of this node to claim its writes. It must not claim them
	// again, because a removal may have deleted the claim.
	claimant atomic.Uint64
	// decideAt is when a later generation replaces the replica in spite of a dormant claim.
	decideAt atomic.Pointer[time.Time]
	// claimantsDue is when open claims of peers move their writes; see claimantGrace.
	claimantsDue atomic.Pointer[time.Time]

	witnessed time.Time // when the node, with the cluster's history, first heard of the keyspace; otherwise zero
	entryDue  time.Time // see entryGrace; zero unless the node opened the replica on hearing of the keyspace
	damagedAt time.Time // when Set.RebuildDamaged first found the replica damaged; used only there
}

// Status returns how current the replica is, and on what evidence. It takes no lock.
func (r *Replica) Status() knowledge.Status { return *r.status.Load() }

// State returns the State of the replica's status.
func (r *Replica) State() knowledge.State { return r.status.Load().State }

// Serves reports whether the replica answers reads. It returns false during the initial
// sync, and after the replica has been dropped or replaced.
func (r *Replica) Serves() bool { return r.status.Load().Serves && !r.Gone() }

// SetServesForTest overrides Serves, so that tests of other packages can simulate an
// initial sync.
func (r *Replica) SetServesForTest(serves bool) {
	status := r.Status()
	status.Serves = serves
	r.status.Store(&status)
}

// Gone reports whether the replica has been dropped or replaced.
func (r *Replica) Gone() bool { return r.gone.Load() }

// Leaving reports whether the replica rejects writes because it is being handed off.
func (r *Replica) Leaving() bool { return r.leaving.Load() }

// SetLeaving makes the replica reject writes for a handoff, or accept them again.
func (r *Replica) SetLeaving(leaving bool) {
	r.leaving.Store(leaving)
	r.Keyspace.Suspend(leaving)
}

// Shadowed reports whether a strong keyspace has the same name. Clients can then reach
// this replica only as NAME~eventual.
func (r *Replica) Shadowed() bool { return r.shadowed.Load() }

// Complete reports whether the replica has finished its initial sync, that is, received
// the data that other replicas had when it was created. On a node that has never
// reached its cluster, a replica serves reads even though it is not complete.
func (r *Replica) Complete() bool { return r.status.Load().Copy == knowledge.Complete }

// GatesWrites reports whether a write may have to wait for data that the replica has not
// received yet.
func (r *Replica) GatesWrites() bool { return !r.Complete() || r.RemoteReads.Active() }

// WatermarkDeadline returns how long writes may wait for this replica during its
// initial sync. They wait until the replica has the data that this node has already
// served from other replicas (see [Replica.BehindWatermark]). All writes share one
// deadline, which the first call sets to now + timeout.
func (r *Replica) WatermarkDeadline(now time.Time, timeout time.Duration) time.Time {
	r.watermarkDeadline.CompareAndSwap(0, now.Add(timeout).UnixNano())
	return time.Unix(0, r.watermarkDeadline.Load())
}
