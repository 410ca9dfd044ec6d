package removed

import (
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/reservation"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// maxReservation limits a reservation, which unlike a lock cannot be broken.
	maxReservation = time.Hour
	// maxRemovalTime is for how long after the start of a removal the keyspace may still renew sessions.
	// It matters only at a server that learns of the removal late.
	maxRemovalTime = 30 * time.Second
)

// ReserveEarly reserves what the lease sessions of a strong keyspace hold, just before it is removed.
// The voters repeat that with the last state, but the name may have been reused by then.
func (k *Keeper) ReserveEarly(g system.Generation, v *machine.View) error {
	return k.reserve(g, "before", v, k.cfg.Now())
}

// Reservations implements strongspace.Config.Reservations.
func (k *Keeper) Reservations(keyspace string, generation uint64) func(reservation.Kind, string) time.Duration {
	g := system.Generation{Name: keyspace, Mode: client.ModeStrong, Number: generation}
	return func(kind reservation.Kind, name string) time.Duration {
		return max(k.cfg.Registry.ReservedUntil(g, kind, name).Sub(k.cfg.Now()), 0)
	}
}

// reserveLast reserves what the lease sessions held in the last state of a removed keyspace.
func (k *Keeper) reserveLast(g system.Generation, v *machine.View) {
	end := k.cfg.Now()
	limit := func(began time.Time) {
		if latest := began.Add(maxRemovalTime); latest.Before(end) {
			end = latest
		}
	}
	if r := k.cfg.Registry.Removal(g); r != nil {
		limit(r.At)
	}
	if e := k.destroyer(g); e != nil {
		limit(e.At)
	}
	if err := k.reserve(g, "at/"+k.cfg.Name, v, end); err != nil {
		k.cfg.Logger.Warn("cannot reserve the locks of a removed keyspace, so a new keyspace with its name may grant them at once", "keyspace", g.Name, "err", err)
	}
}

// reserve publishes the reservations for the state v. No session was renewed after renewed.
func (k *Keeper) reserve(g system.Generation, source string, v *machine.View, renewed time.Time) error {
	table, end, omitted := reservationsOf(v, renewed).Table()
	if omitted > 0 {
		k.cfg.Logger.Warn("a removed keyspace had too many locks and leased keys to reserve them all", "keyspace", g.Name, "omitted", omitted)
	}
	return k.cfg.Registry.PutReservations(g, source, table, end.Sub(k.cfg.Now()))
}

func reservationsOf(v *machine.View, renewed time.Time) *reservation.Builder {
	var b reservation.Builder
	// until returns when the holder of a session has stopped.
	until := func(session machine.LeaseID, delayMs uint64) time.Time {
		ms := delayMs
		if l := v.Lease(session); l != nil {
			ms += l.TTL
		}
		return renewed.Add(time.Duration(min(ms, uint64(maxReservation.Milliseconds()))) * time.Millisecond)
	}
	v.Grants(func(name string, session machine.LeaseID, delayMs uint64) {
		b.Add(reservation.Lock, name, until(session, delayMs))
	})
	v.Leases(func(l *machine.Lease) bool {
		for _, key := range v.Attached(l.ID) {
			if reservation.IsEtcdContender(key, uint64(l.ID)) || kindOf(v.Get(key)) == managed.Semaphore {
				b.Add(reservation.Directory, reservation.DirectoryOf(key), until(l.ID, l.Options.LockDelay))
			} else {
				b.Add(reservation.Key, key, until(l.ID, l.Options.LockDelay))
			}
		}
		return true
	})
	for pool := v.PoolAfter(""); pool != nil; pool = v.PoolAfter(pool.Name) {
		v.Allocations(pool.Name, 0, func(a *machine.Allocation) bool {
			if a.Session != 0 {
				b.Add(reservation.Pool, pool.Name, until(a.Session, 0))
			}
			return true
		})
	}
	return &b
}
