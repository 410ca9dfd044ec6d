package client

import (
	"bytes"
	"context"
	"iter"
)

// Contents yields a point-in-time snapshot of an eventual keyspace, as changes that
// recreate all of its keys, whatever their type. Concurrent writes do not affect the
// snapshot. Keys are in byte order, and each yielded batch fits in one Update.
// Ephemeral values have Ephemeral set. If a key has concurrent values, only the winning
// one is included. Iteration stops after the first error.
//
// Older nodes return ErrBadRequest. Strong keyspaces return ErrNeedsEventual; their
// List already reads a single revision.
func Contents(ctx context.Context, ks Keyspace) iter.Seq2[[]Change, error] {
	return func(yield func([]Change, error) bool) {
		for packed, err := range PackedContents(ctx, ks) {
			var changes []Change
			if err == nil {
				changes, err = ReadChanges(bytes.Clone(packed))
			}
			if !yield(changes, err) || err != nil {
				return
			}
		}
	}
}

// PackedContents is like [Contents], but yields each batch as encoded by
// [AppendChanges], for callers that only forward the data. Each slice is valid until
// the next iteration.
//
// Low-level API: most applications do not need this.
func PackedContents(ctx context.Context, ks Keyspace) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		w, err := ks.Watch(ctx, "", &WatchOptions{contents: true})
		if err != nil {
			yield(nil, err)
			return
		}
		defer w.Close()
		for {
			ev, err := w.Next(ctx)
			if err == nil && ev.Type == EventSynced || !yield(ev.Entry.Value, err) || err != nil {
				return
			}
		}
	}
}

// Contents reports whether the watch was opened by the function [Contents]. It is for
// implementers of Keyspace. Such a watch must emit one put event per batch of changes,
// with the output of AppendChanges as its value, and then EventSynced. The watch may
// reuse a value's memory in the following call to Next.
func (o *WatchOptions) Contents() bool { return o != nil && o.contents }

// A Portion collects a batch of changes that fits in one Update. The zero value is an
// empty batch.
//
// Low-level API: most applications do not need this.
type Portion struct {
	changes []Change
	bytes   int
}

// Add adds c to the batch if it fits, and reports whether it did. The first change
// always fits.
func (p *Portion) Add(c Change) bool {
	size := c.size()
	if n := len(p.changes); n > 0 && (n == MaxUpdateChanges || p.bytes+size > MaxUpdateBytes) {
		return false
	}
	p.changes, p.bytes = append(p.changes, c), p.bytes+size
	return true
}

// Take returns the changes and empties the batch.
func (p *Portion) Take() []Change {
	changes := p.changes
	*p = Portion{}
	return changes
}

// Empty reports whether the batch has no changes.
func (p *Portion) Empty() bool { return len(p.changes) == 0 }

// AppendTo encodes the changes like [AppendChanges] and empties the batch, keeping its
// memory for reuse.
func (p *Portion) AppendTo(b []byte) []byte {
	b = AppendChanges(b, p.changes)
	clear(p.changes)
	p.changes, p.bytes = p.changes[:0], 0
	return b
}

// AppendChanges appends the native protocol's encoding of changes to b. The encoding is
// a msgpack array with one array per change, which holds the verb's number, Key, Path,
// Value or nil, N, Bound, To, TTL in nanoseconds, flag bits (1 if Ephemeral), and, if
// it is set, Expires in Unix nanoseconds.
//
// Low-level API: most applications do not need this.
func AppendChanges(b []byte, changes []Change) []byte {
	w := coder{b: b}
	each(&w, &changes, (*coder).change)
	return w.b
}

// ReadChanges decodes the output of [AppendChanges]. The values alias b.
//
// Low-level API: most applications do not need this.
func ReadChanges(b []byte) (changes []Change, err error) {
	d := newDecoder(b)
	each(&d, &changes, (*coder).change)
	return changes, d.End()
}

func (c *coder) change(v *Change) {
	extra := 0
	if !v.Expires.IsZero() {
		extra = 1
	}
	outer := c.open(9, extra)
	number(c, &v.Verb)
	text(c, &v.Key)
	c.path(&v.Path)
	c.value(&v.Value)
	signed(c, &v.N)
	signed(c, &v.Bound)
	text(c, &v.To)
	signed(c, &v.TTL)
	if c.bits(bit{flagEphemeral, &v.Ephemeral}, bit{flagHideSiblings, &v.HideSiblings}); c.has(1) { // older versions omit Expires
		c.time(&v.Expires)
	}
	c.close(outer)
}
