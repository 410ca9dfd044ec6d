package system

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/node/holdings"
)

const (
	// erasuresPrefix starts the key of an erasure. Older versions read the key as a setting of the
	// registry itself, which they never look up.
	erasuresPrefix = holdings.Catalog + "/erasures/"
	// maxErasures bounds the erasures in the registry. To make room, the oldest is deleted that is
	// implied or older than minErasureAge. A node that is down may not have seen a younger one.
	maxErasures   = 4096
	minErasureAge = 30 * 24 * time.Hour
)

// An Erasure asks every node to erase the past values of a key, or of all keys of a keyspace. It is
// immutable.
type Erasure struct {
	ID string `json:"id"`
	Generation
	Key []byte    `json:"key,omitempty"` // empty for all keys
	At  time.Time `json:"at"`
	// Removed means that the generation has been removed, or is about to be.
	Removed bool `json:"removed,omitempty"`
	// Implied means that the erasure follows from a history period of 0. It spares the copies of other
	// generations.
	Implied bool `json:"implied,omitempty"`
	Live    bool `json:"live,omitempty"` // the key had a value
	// Earlier is the last removed keyspace of the other mode that had the name, if the erasure also
	// applies to it. A write to the name of a removed strong keyspace creates an eventual one.
	Earlier *Generation `json:"earlier,omitempty"`

	// In an eventual keyspace, Seen has the writes that the erasing replica had seen, and Kept the
	// key's live cells.
	Seen Dots `json:"seen,omitempty"`
	Kept Dots `json:"kept,omitempty"`

	// In a strong keyspace, the history before the revision Compacted is gone, and the key's values
	// that were written before the revision Below are past values.
	Compacted uint64 `json:"compacted,omitempty"`
	Below     uint64 `json:"below,omitempty"`
}

// Covers reports whether c, a cell in the history of e's keyspace, has an erased value. The time
// covers values that the erasing replica had not seen, and Seen those with a timestamp that is ahead.
func (e *Erasure) Covers(c *crdt.Cell) bool {
	switch {
	case c.Key != string(e.Key):
		return false
	case e.Mode == client.ModeStrong:
		return c.Dot.Seq < e.Below
	case crdt.Dots(e.Kept).Contains(c.Dot):
		return false
	}
	return c.HLC.WallMs() < e.At.UnixMilli() || crdt.Dots(e.Seen).Contains(c.Dot)
}

// Reaches reports whether e applies to the keyspace g, which may be an earlier one with the same name.
func (e *Erasure) Reaches(g Generation) bool {
	if e.Implied {
		return g == e.Generation
	}
	upTo := func(last Generation) bool {
		return g.Name == last.Name && g.Mode == last.Mode && g.Number <= last.Number
	}
	return upTo(e.Generation) || e.Earlier != nil && upTo(*e.Earlier)
}

// TouchesStrong reports whether e applies to a strong keyspace.
func (e *Erasure) TouchesStrong() bool { return e.Mode == client.ModeStrong || e.Earlier != nil }

// Destroys reports whether e erases all of the removed keyspace g.
func (e *Erasure) Destroys(g Generation) bool {
	return e.Generation == g && e.Removed && len(e.Key) == 0
}

// Dots are crdt.Dots that JSON stores in their compact binary encoding.
type Dots crdt.Dots

// MarshalJSON implements json.Marshaler.
func (d Dots) MarshalJSON() ([]byte, error) {
	enc := crdt.NewEncoder()
	enc.Dots(crdt.Dots(d))
	return json.Marshal(enc.Bytes())
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *Dots) UnmarshalJSON(text []byte) error {
	var b []byte
	if err := json.Unmarshal(text, &b); err != nil {
		return err
	}
	dec := crdt.NewDecoder()
	dec.Reset(b)
	dots, err := dec.Dots(len(b))
	*d = Dots(dots)
	return err
}

func (e *Erasure) key() string { return erasuresPrefix + e.ID }

// PutErasure records e, and deletes the earlier erasures that e includes.
func (r *Registry) PutErasure(ctx context.Context, e *Erasure, durable bool) error {
	all := r.Erasures()
	obsolete := slices.DeleteFunc(slices.Clone(all), func(old *Erasure) bool { return !e.includes(old) })
	if len(obsolete) == 0 && len(all) >= maxErasures {
		if i := slices.IndexFunc(all, func(old *Erasure) bool { return old.Implied || e.At.Sub(old.At) >= minErasureAge }); i >= 0 {
			obsolete = all[i : i+1]
		} else if !e.Implied { // an implied erasure is the next to be deleted
			return fmt.Errorf("%w: the cluster remembers at most %d erasures, each for at least 30 days; erase whole keyspaces instead of many keys", client.ErrTooLarge, maxErasures)
		}
	}
	if err := r.putRecord(ctx, e.key(), e, &client.PutOptions{Durable: durable}); err != nil {
		return fmt.Errorf("record the erasure in the keyspace registry: %w", err)
	}
	for _, old := range obsolete {
		if err := r.DeleteErasure(ctx, old); err != nil {
			return err
		}
	}
	return nil
}

// includes reports whether a node that executes e need not execute the earlier erasure old.
func (e *Erasure) includes(old *Erasure) bool {
	sameSubject := e.Generation == old.Generation && string(e.Key) == string(old.Key)
	weaker := e.Implied && !old.Implied || old.Removed && !e.Removed
	return sameSubject && !weaker
}

// DeleteErasure withdraws e.
func (r *Registry) DeleteErasure(ctx context.Context, e *Erasure) error {
	_, err := r.ks.Delete(ctx, e.key(), nil)
	return err
}

// Erasures returns all erasures, oldest first. It skips malformed ones. Nodes call it every second,
// so it decodes each record only once.
func (r *Registry) Erasures() (all []*Erasure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var decoded map[string]*Erasure
	for entry, err := range r.ks.List(context.Background(), erasuresPrefix, nil) {
		e := r.erasures[entry.Key]
		if e == nil {
			if e = new(Erasure); err != nil || json.Unmarshal(entry.Value, e) != nil {
				continue
			}
		}
		if decoded == nil {
			decoded = make(map[string]*Erasure, len(r.erasures))
		}
		decoded[entry.Key], all = e, append(all, e)
	}
	r.erasures = decoded
	slices.SortStableFunc(all, func(a, b *Erasure) int { return a.At.Compare(b.At) })
	return all
}
