package removed

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/reservation"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// maxReservation limits a reservation, because no listing shows it.
	maxReservation = time.Hour
	// maxRemovalTime is for how long after the start of a removal the keyspace may still renew sessions.
	// It matters only at a server that learns of the removal late.
	maxRemovalTime = 30 * time.Second
	// announceTimeout limits the wait for the other servers to learn of a move.
	announceTimeout = time.Second
)

// ReserveForMove makes the writes to the next strong keyspace with the name wait, except those of a restore.
// A delete or a conditional put would otherwise miss a key that the restore has yet to move there from a stub.
// The writes with the returned context do not wait.
func (k *Keeper) ReserveForMove(ctx context.Context, name string) (context.Context, error) {
	if k.cfg.Directory.Level() < protocol.RestoreMarks { // the restore's own writes would wait too
		return ctx, nil
	}
	announcing, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	return author.WithRestore(ctx), k.cfg.Registry.PutMoving(announcing, name, reservation.MaxMoveTime)
}

// ReserveEarly reserves what the lease sessions of a strong keyspace hold, just before it is removed.
// The voters repeat that with the last state, but the name may have been reused by then.
// A server without a replica asks the voters. It continues if they fail, because a removal needs no quorum.
func (k *Keeper) ReserveEarly(ctx context.Context, g system.Generation) error {
	others, err := k.reserveLive(g)
	request := offer{Generation: g, Locks: true}
	results := k.cfg.Forwarder.CallEach(ctx, others, request.call())
	if len(results) > 0 && !slices.ContainsFunc(results, func(r forward.Result) bool { return r.Err == nil }) {
		k.cfg.Logger.Warn(cannotReserve, "keyspace", g.Name, "err", results[0].Err)
	}
	return err
}

const cannotReserve = "cannot reserve the locks of a removed keyspace, so a new keyspace with its name may grant them at once"

// reserveLive reserves what this node's replica of g has. If there is none, it returns whom to ask.
func (k *Keeper) reserveLive(g system.Generation) (others []string, err error) {
	v, members := k.cfg.Live(g)
	if v != nil {
		return nil, k.reserve(g, "before/"+k.cfg.Name, v, k.cfg.Now().Add(k.ClockLag()))
	}
	return slices.DeleteFunc(k.members(), func(name string) bool { return !slices.Contains(members, name) }), nil
}

// Reservations returns the function for strongspace.Config.Reservations.
func Reservations(registry *system.Registry, now func() time.Time) func(keyspace string, generation uint64) reservation.Source {
	return func(keyspace string, generation uint64) reservation.Source {
		g := system.Generation{Name: keyspace, Mode: client.ModeStrong, Number: generation}
		return &reservations{registry: registry, now: now, keyspace: g, opened: time.Now(), firstRead: make(map[uint64]time.Time)}
	}
}

// reservations are those that the predecessors of a strong keyspace have left.
type reservations struct {
	registry *system.Registry
	now      func() time.Time
	keyspace system.Generation
	opened   time.Time

	mu        sync.Mutex
	firstRead map[uint64]time.Time // by the hash of a table; a removal has at most four tables per voter
}

// clock returns the time with which to compare the entries of t: the later of this node's time, and t's start
// plus the time since this node first read t. The second is later only if the clock that dated t was ahead of this node's.
func (r *reservations) clock(t reservation.Table) time.Time {
	id := xxhash.Sum64(t)
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.firstRead[id]; !ok {
		r.firstRead[id] = time.Now()
	}
	now, writersNow := r.now(), t.Start().Add(time.Since(r.firstRead[id]))
	if writersNow.After(now) {
		return writersNow
	}
	return now
}

func (r *reservations) Remaining(kind reservation.Kind, name string) (remaining time.Duration) {
	for _, t := range r.registry.Reservations(r.keyspace, name) {
		remaining = max(remaining, t.Until(kind, name).Sub(r.clock(t)))
	}
	return remaining
}

func (r *reservations) Blocks(pool string) []reservation.Block {
	return reservation.BlocksOf(r.registry.Reservations(r.keyspace, pool), pool, r.clock)
}

func (r *reservations) Moving() bool {
	return time.Since(r.opened) < reservation.MaxMoveTime && r.registry.IsMoving(r.keyspace.Name)
}

func (r *reservations) Release(name string) error {
	return r.registry.ReleaseReservations(r.keyspace, name, maxReservation+2*maxRemovalTime)
}

// reserveLast reserves what the lease sessions held in the last state of a removed keyspace. Without a
// record of the removal, that state may be of any age, and the early reservations have to suffice.
func (k *Keeper) reserveLast(g system.Generation, v *machine.View) {
	var began time.Time
	if r := k.cfg.Registry.Removal(g); r != nil {
		began = r.At
	} else if e := k.destroyer(g); e != nil {
		began = e.At
	} else {
		return
	}
	end := began.Add(min(k.cfg.Now().Sub(began), maxRemovalTime))
	if err := k.reserve(g, "at/"+k.cfg.Name, v, end); err != nil {
		k.cfg.Logger.Warn(cannotReserve, "keyspace", g.Name, "err", err)
	}
}

// reserve publishes the reservations for the state v. No session was renewed after renewed.
func (k *Keeper) reserve(g system.Generation, source string, v *machine.View, renewed time.Time) error {
	b := reservationsOf(v, renewed)
	table, end, omitted := b.Table(renewed)
	blocks, blocksEnd, omittedBlocks := b.BlockTable(renewed)
	if omitted += omittedBlocks; omitted > 0 {
		k.cfg.Logger.Warn("a removed keyspace had too many locks, blocks and leased keys to reserve them all", "keyspace", g.Name, "omitted", omitted)
	}
	lag := max(renewed.Sub(k.cfg.Now()), 0) // renewed may include ClockLag, but a record's TTL starts at this node's time
	return errors.Join(
		k.cfg.Registry.PutReservations(g, source, table, end.Sub(renewed)+lag),
		k.cfg.Registry.PutReservations(g, source+"/blocks", blocks, blocksEnd.Sub(renewed)+lag))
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
				b.AddBlock(pool.Name, a.First, a.Size, until(a.Session, 0))
			}
			return true
		})
	}
	return &b
}
