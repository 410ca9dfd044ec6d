package keyspace

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// Doze is the former name of TickScheduler.
//
// Deprecated: Use [TickScheduler].
type Doze = TickScheduler

// NewDoze is the former name of NewTickScheduler.
//
// Deprecated: Use [NewTickScheduler].
func NewDoze(after time.Duration) *TickScheduler { return NewTickScheduler(after) }

// Stir is the former name of Notify.
//
// Deprecated: Use [TickScheduler.Notify].
func (d *TickScheduler) Stir(due func() time.Time) { d.Notify(due) }

// Testify is the former name of HandoffAck.
//
// Deprecated: Use [Keyspace.HandoffAck].
func (k *Keyspace) Testify(ctx context.Context) ([]byte, error) { return k.HandoffAck(ctx) }

// Lost is the former name of Unreplicated.
//
// Deprecated: Use [Keyspace.Unreplicated].
func (k *Keyspace) Lost(own Inventory, ack []byte) (what string, err error) {
	return k.Unreplicated(own, ack)
}

// Met is the former name of Synced.
//
// Deprecated: Use [Keyspace.JoinProgress].
func (k *Keyspace) Met() bool { return k.JoinProgress().Matched }

// Synced reports whether this replica has ever been in sync with any peer.
//
// Deprecated: That peer may have been empty too. Use [Keyspace.JoinProgress], which says what
// kind of peer it was.
func (k *Keyspace) Synced() bool { return k.JoinProgress().Matched }

// Met is the former name of Has.
//
// Deprecated: Use [Owners.Has].
func (o *Owners) Met(inc crdt.Inc) bool { return o.Has(inc) }

// SetEarly is the former name of SetProvisional.
//
// Deprecated: Use [Keyspace.SetProvisional].
func (k *Keyspace) SetEarly(early bool) { k.SetProvisional(early) }

// OpenFuse is the former name of AllowMassDeletes.
//
// Deprecated: Use [Keyspace.AllowMassDeletes].
func (k *Keyspace) OpenFuse(now time.Time, d time.Duration) { k.AllowMassDeletes(now, d) }

// HandOver is the former name of TransferQuota.
//
// Deprecated: Use [Keyspace.TransferQuota].
func (k *Keyspace) HandOver(now time.Time) (counters int) { return k.TransferQuota(now) }

// Bound is the former name of EachCell.
//
// Deprecated: Use [Keyspace.EachCell].
func (k *Keyspace) Bound(each func(key string, value []byte, owner crdt.OwnerState)) {
	k.EachCell(each)
}

// Life is the former name of ReplicaID.
//
// Deprecated: Use [Keyspace.ReplicaID].
func (k *Keyspace) Life() uint32 { return k.ReplicaID() }
