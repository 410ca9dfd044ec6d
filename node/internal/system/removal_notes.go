package system

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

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

// PutRestored records which removed generation a keyspace was restored from. The keyspace is identified
// by the name of its history, so turning that off ends the link.
func (r *Registry) PutRestored(history string, generation uint64, ttl time.Duration) error {
	return r.putNote(restoredPrefix+history, strconv.AppendUint(nil, generation, 10), ttl)
}

// Restored returns what PutRestored has recorded.
func (r *Registry) Restored(history string) (generation uint64, ok bool) {
	e, err := r.ks.Get(context.Background(), restoredPrefix+history, nil)
	if err != nil {
		return 0, false
	}
	generation, err = strconv.ParseUint(string(e.Value), 10, 64)
	return generation, err == nil
}

// PutReservations records what the lease sessions of the removed strong keyspace g held, as far as one
// source knows.
func (r *Registry) PutReservations(g Generation, source string, t reservation.Table, ttl time.Duration) error {
	return r.putNote(g.key(reservedPrefix)+"/"+source, t, ttl)
}

// ReservedUntil returns when the last reservation ends that the predecessors of the strong keyspace g
// have left for a name, or the zero time.
func (r *Registry) ReservedUntil(g Generation, kind reservation.Kind, name string) (until time.Time) {
	prefix := reservedPrefix + g.Name + "/" + string(g.Mode) + "/"
	for e, err := range r.ks.List(context.Background(), prefix, nil) {
		number, _, _ := strings.Cut(strings.TrimPrefix(e.Key, prefix), "/")
		generation, _ := strconv.ParseUint(number, 10, 64)
		if end := reservation.Table(e.Value).Until(kind, name); err == nil && generation < g.Number && end.After(until) {
			until = end
		}
	}
	return until
}
