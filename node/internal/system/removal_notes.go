package system

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/reservation"
	"github.com/meshkv/meshkv/node/holdings"
)

// These records accompany a removal, and expire. Older versions read their keys as settings of the
// registry itself, which they never look up.
const (
	seenPrefix       = holdings.Catalog + "/removal-seen/"
	deliberatePrefix = holdings.Catalog + "/removal-successors/"
	reservedPrefix   = holdings.Catalog + "/removal-reserved/"
	restoredPrefix   = holdings.Catalog + "/removal-restored/"
	stubsPrefix      = holdings.Catalog + "/removal-stubs/"
	mergedPrefix     = holdings.Catalog + "/removal-merged/"
	releasedPrefix   = holdings.Catalog + "/removal-released/"
	movingPrefix     = holdings.Catalog + "/removal-moving/"
)

// maxSeenBytes limits the version vector of a removal.
const maxSeenBytes = 48 << 10

func (g Generation) key(prefix string) string {
	return fmt.Sprintf("%s%s/%s/%d", prefix, g.Name, g.Mode, g.Number)
}

// putNote writes a record that expires.
func (r *Registry) putNote(key string, value []byte, ttl time.Duration) error {
	if ttl < time.Millisecond {
		return nil
	}
	_, err := r.ks.Put(context.Background(), key, value, &client.PutOptions{TTL: ttl})
	return err
}

// PutSeen records which writes of an eventual keyspace the node that removes it has seen, unless the
// list is too long.
func (r *Registry) PutSeen(g Generation, seen *crdt.Clock, ttl time.Duration) error {
	enc := crdt.NewEncoder()
	enc.Clock(seen)
	if enc.Len() > maxSeenBytes {
		return nil
	}
	return r.putNote(g.key(seenPrefix), enc.Bytes(), ttl)
}

// Seen returns what PutSeen has recorded, or nil.
func (r *Registry) Seen(g Generation) *crdt.Clock {
	e, err := r.ks.Get(context.Background(), g.key(seenPrefix), nil)
	if err != nil {
		return nil
	}
	dec := crdt.NewDecoder()
	dec.Reset(e.Value)
	seen, _ := dec.Clock(len(e.Value)) // nil if the record is malformed
	return seen
}

// MarkDeliberate records that g was not created by its first use. It does so only for as long as a
// removed keyspace with the same name can be restored.
func (r *Registry) MarkDeliberate(g Generation, now time.Time) error {
	var ttl time.Duration
	for _, rm := range r.Removals(g.Name) {
		ttl = max(ttl, rm.Until.Sub(now))
	}
	return r.putNote(g.key(deliberatePrefix), nil, ttl)
}

// IsDeliberate reports whether MarkDeliberate has recorded g.
func (r *Registry) IsDeliberate(g Generation) bool {
	_, err := r.ks.Get(context.Background(), g.key(deliberatePrefix), nil)
	return err == nil
}

// getNumber reads a record that is a decimal number.
func (r *Registry) getNumber(key string) (n uint64, ok bool) {
	e, err := r.ks.Get(context.Background(), key, nil)
	if err != nil {
		return 0, false
	}
	n, err = strconv.ParseUint(string(e.Value), 10, 64)
	return n, err == nil
}

// PutFirstStub records the first generation of an eventual keyspace that did not exist yet when the strong
// keyspace g was removed.
func (r *Registry) PutFirstStub(g Generation, first uint64, ttl time.Duration) error {
	return r.putNote(g.key(stubsPrefix), strconv.AppendUint(nil, first, 10), ttl)
}

// MayPredate reports whether the keyspace other may have existed when the keyspace g was removed. After a
// removal by version 0.5, that is true of every eventual keyspace that a strong one could have hidden.
func (r *Registry) MayPredate(other, g Generation) bool {
	if g.Mode != client.ModeStrong || other.Mode != client.ModeEventual {
		return false
	}
	first, known := r.getNumber(g.key(stubsPrefix))
	return !known || other.Number < first
}

// PutMerged records that the keyspace target has got the writes of one replica of the removed keyspace g.
// state is as in original.Name.State.
func (r *Registry) PutMerged(g, target Generation, state string, ttl time.Duration) error {
	return r.putNote(mergedKey(g, target)+state, nil, ttl)
}

// Merged returns the states that PutMerged has recorded.
func (r *Registry) Merged(g, target Generation) (states []string) {
	prefix := mergedKey(g, target)
	for e, err := range r.ks.List(context.Background(), prefix, nil) {
		if err == nil {
			states = append(states, strings.TrimPrefix(e.Key, prefix))
		}
	}
	return states
}

func mergedKey(g, target Generation) string { return target.key(g.key(mergedPrefix)+"/") + "/" }

// A Restore says from which removed generation a keyspace was restored.
type Restore struct {
	Generation uint64
	EndMs      int64 // in Unix milliseconds; 0 if the history has not marked the restore's writes
}

// PutRestored records the restore of a keyspace. The keyspace is identified by the name of its history, so
// turning that off ends the link.
func (r *Registry) PutRestored(history string, x Restore, ttl time.Duration) error {
	return r.putNote(restoredPrefix+history, fmt.Appendf(nil, "%d %d", x.Generation, x.EndMs), ttl)
}

// Restored returns what PutRestored has recorded.
func (r *Registry) Restored(history string) (x Restore, ok bool) {
	e, err := r.ks.Get(context.Background(), restoredPrefix+history, nil)
	if err == nil {
		_, err = fmt.Sscan(string(e.Value), &x.Generation, &x.EndMs)
	}
	return x, err == nil
}

// PutReservations records what the lease sessions of the removed strong keyspace g held, as far as one
// source knows.
func (r *Registry) PutReservations(g Generation, source string, t reservation.Table, ttl time.Duration) error {
	return r.putNote(g.key(reservedPrefix)+"/"+source, t, ttl)
}

// Reservations returns the tables that the predecessors of the strong keyspace g have left, except those
// in which the reservations of a name were released.
func (r *Registry) Reservations(g Generation, name string) (tables []reservation.Table) {
	prefix := reservedPrefix + g.Name + "/" + string(g.Mode) + "/"
	first, _ := r.getNumber(releasedKey(g, name))
	for e, err := range r.ks.List(context.Background(), prefix, nil) {
		number, _, _ := strings.Cut(strings.TrimPrefix(e.Key, prefix), "/")
		generation, _ := strconv.ParseUint(number, 10, 64)
		if err == nil && first <= generation && generation < g.Number {
			tables = append(tables, e.Value)
		}
	}
	return tables
}

// ReleaseReservations ends the reservations of a name that the predecessors of g have left.
func (r *Registry) ReleaseReservations(g Generation, name string, ttl time.Duration) error {
	return r.putNote(releasedKey(g, name), strconv.AppendUint(nil, g.Number, 10), ttl)
}

// releasedKey has only a hash of the name, like a reservation.Table.
func releasedKey(g Generation, name string) string {
	return fmt.Sprintf("%s%s/%016x", releasedPrefix, g.Name, xxhash.Sum64String(name))
}

// PutMoving records that a restore is about to move keys into the named strong keyspace. It waits for
// the other nodes until ctx ends, and does not fail if some do not answer.
func (r *Registry) PutMoving(ctx context.Context, name string, ttl time.Duration) error {
	_, err := r.ks.Put(ctx, movingPrefix+name, nil, &client.PutOptions{TTL: ttl, Acks: client.AcksAll})
	if errors.Is(err, client.ErrWriteConcern) {
		return nil
	}
	return err
}

// IsMoving reports whether the record of PutMoving exists.
func (r *Registry) IsMoving(name string) bool {
	_, err := r.ks.Get(context.Background(), movingPrefix+name, nil)
	return err == nil
}

// DeleteMoving deletes the record of PutMoving, if there is one.
func (r *Registry) DeleteMoving(name string) error {
	if !r.IsMoving(name) {
		return nil
	}
	_, err := r.ks.Delete(context.Background(), movingPrefix+name, nil)
	return err
}
