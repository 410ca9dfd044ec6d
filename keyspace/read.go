package keyspace

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// Get implements client.Keyspace. It takes no lock and allocates nothing, unless
// siblings or a consistency token are requested or the keyspace is in causal order. The
// entry of a small value may share its memory with up to 64 KiB of other keys and
// values, so a caller that retains a few entries for long should copy them.
//
// The common case is inlined by hand to keep it short. With fewer instructions per
// read, the CPU overlaps the cache misses of consecutive reads, which doubles the
// throughput with a million random keys.
func (k *Keyspace) Get(ctx context.Context, key string, o *client.GetOptions) (e client.Entry, err error) {
	if k.causal.Load() {
		k.awaitCurrentChange()
	}
	if o != nil {
		return k.getWith(ctx, key, o)
	}
	var buf crdt.Cell
	c := k.index.Peek(key, &buf)
	if c == nil || !permanent(c) || c.Kind != crdt.KindRegister {
		return k.getSlow(key, c)
	}
	e.Key, e.Value = c.Key, c.Value
	e.Version.Inc, e.Version.Seq = uint64(c.Dot.Inc), c.Dot.Seq
	e.Modified = time.UnixMilli(c.HLC.WallMs())
	if l := k.env.Owners.last.Load(); l != nil && l.inc == c.Dot.Inc {
		e.Origin = l.name
	} else if k.origin == 0 {
		e.Origin = k.env.Owners.Name(c.Dot.Inc)
	} else {
		return k.entry(c), nil
	}
	return e, nil
}

// getSlow is the general case of Get, where the key's newest cell c may be nil, hidden,
// or not a register.
func (k *Keyspace) getSlow(key string, c *crdt.Cell) (client.Entry, error) {
	if err := client.CheckKey(key); err != nil {
		return client.Entry{}, err
	}
	var res *crdt.Resolution
	if c != nil && !k.visibleTop(c, k.env.now().UnixMilli()) {
		res = k.resolutions.get(key)
		c = k.newestVisible(key, res)
	}
	switch {
	case c == nil:
		return client.Entry{}, client.ErrNotFound
	case c.Kind != crdt.KindRegister:
		return client.Entry{}, wrongType(c.Kind)
	}
	e := k.entry(c)
	if res != nil {
		e.Expires = timeOf(res.Deadline(c))
	}
	return e, nil
}

// optionsOf dereferences a pointer to options. It returns the zero value for nil.
func optionsOf[T any](given *T) (o T) {
	if given != nil {
		o = *given
	}
	return o
}

// getWith implements Get with non-nil options.
func (k *Keyspace) getWith(ctx context.Context, key string, o *client.GetOptions) (client.Entry, error) {
	if err := client.CheckKey(key); err != nil {
		return client.Entry{}, err
	}
	if err := o.Check(client.ModeEventual); err != nil {
		return client.Entry{}, err
	}
	if err := k.Await(ctx, o.After); err != nil {
		return client.Entry{}, err
	}
	var e client.Entry
	var err error
	if o.Siblings {
		e, err = k.getSiblings(key)
	} else {
		var buf crdt.Cell
		e, err = k.getSlow(key, k.index.Peek(key, &buf))
	}
	if o.Token == nil {
		return e, err
	}
	var dots []crdt.Dot
	if err == nil {
		dots = append(dots, crdt.Dot{Inc: crdt.Inc(e.Version.Inc), Seq: e.Version.Seq})
	}
	for _, s := range e.Siblings {
		dots = append(dots, crdt.Dot{Inc: crdt.Inc(s.Version.Inc), Seq: s.Version.Seq})
	}
	w := tokenRecorder{k: k, out: o.Token}
	if werr := w.record(ctx, dots...); werr != nil {
		return client.Entry{}, werr
	}
	return e, err
}

// visible reports whether c is visible at nowMs, given the current state of its writer.
func (k *Keyspace) visible(c *crdt.Cell, nowMs int64) bool {
	return k.visibleIn(k.resolutions.get(c.Key), c, nowMs)
}

// visibleIn is like visible, for a caller that has the Resolution of c's key.
func (k *Keyspace) visibleIn(res *crdt.Resolution, c *crdt.Cell, nowMs int64) bool {
	return res.Visible(c, nowMs, k.ownerState(c)) == crdt.Shown
}

// visibleTop reports whether c, the newest cell of its key, is the key's visible value.
// It needs no Resolution: unless c is an annotation, no other cell can affect it.
func (k *Keyspace) visibleTop(c *crdt.Cell, nowMs int64) bool { return k.visibleIn(nil, c, nowMs) }

// visibleSibling returns the newest visible cell of key, or nil.
func (k *Keyspace) visibleSibling(key string) *crdt.Cell {
	return k.newestVisible(key, k.resolutions.get(key))
}

// newestVisible is like visibleSibling, for a caller that has the Resolution of key.
func (k *Keyspace) newestVisible(key string, res *crdt.Resolution) (found *crdt.Cell) {
	now := k.env.now().UnixMilli()
	if registers, ok := res.Registers(); ok { // takes no lock and allocates nothing
		for _, c := range registers {
			if k.visibleIn(res, c, now) {
				return c
			}
		}
		return nil
	}
	k.index.DescendShown(key, func(c *crdt.Cell) bool {
		if k.visibleIn(res, c, now) {
			found = c
		}
		// Without a Resolution, an older sibling has arrived but is not published yet.
		return found == nil && (res != nil || !c.HidesOlder() || c.Expires == 0 || c.Expires > now)
	})
	return found
}

func (k *Keyspace) getSiblings(key string) (client.Entry, error) {
	if c := k.visibleSibling(key); c != nil && c.Kind != crdt.KindRegister { // check first: a collection may have very many cells
		return client.Entry{}, wrongType(c.Kind)
	}
	now := k.env.now().UnixMilli()
	cells := slices.DeleteFunc(k.index.ByKey(key), func(c *crdt.Cell) bool { return !k.visible(c, now) })
	if len(cells) == 0 {
		return client.Entry{}, client.ErrNotFound
	}
	if kind := cells[0].Kind; kind != crdt.KindRegister {
		return client.Entry{}, wrongType(kind)
	}
	e := k.entry(k.withDeadline(cells[0]))
	for _, c := range cells[1:] {
		if c.Kind != crdt.KindRegister { // the key was concurrently created with another type
			continue
		}
		s := k.entry(c)
		e.Siblings = append(e.Siblings, client.Sibling{Value: s.Value, Version: s.Version, Origin: s.Origin, Modified: s.Modified})
	}
	return e, nil
}

// entry converts a cell to its user-facing form. The cell is either a plain value, or
// the synthetic cell that stands for a set, map or other multi-cell key (see
// summaryOf).
func (k *Keyspace) entry(c *crdt.Cell) client.Entry {
	if c.Kind != crdt.KindRegister {
		return k.typedEntry(c)
	}
	e := client.Entry{
		Key:       c.Key,
		Value:     c.Value,
		Version:   client.Version{Inc: uint64(c.Dot.Inc), Seq: c.Dot.Seq},
		Origin:    k.writerName(c.Dot.Inc),
		Modified:  time.UnixMilli(c.HLC.WallMs()),
		Ephemeral: c.Ephemeral(),
	}
	if c.Expires != 0 {
		e.Expires = time.UnixMilli(c.Expires)
	}
	if k.origin != 0 {
		e.Version, e.Expires = strongFields(c)
	}
	return e
}

// writerName returns the user-facing name of the writer inc: a node name or, in a
// mirror, the name of the strong keyspace.
func (k *Keyspace) writerName(inc crdt.Inc) string {
	if inc == k.origin && inc != 0 {
		return k.strongName()
	}
	return k.env.Owners.Name(inc)
}

// Written returns a version to wait for in order to see this node's writes to key on
// another replica. If the key has a live plain value that this node wrote, the result is
// that value's version. Otherwise this node may have deleted the key or one of its elements, so
// the result is the version of its latest write to the keyspace. The second result is false if this node
// has written nothing.
func (k *Keyspace) Written(key string) (client.Version, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.rep.Replica()
	d := crdt.Dot{Inc: r.Inc()}
	plain := true
	k.index.Descend(key, func(c *crdt.Cell) bool {
		if plain = c.Kind == crdt.KindRegister; c.Dot.Inc == d.Inc {
			d.Seq = max(d.Seq, c.Dot.Seq)
		}
		return plain
	})
	if d.Seq == 0 || !plain {
		d.Seq = r.Seq()
	}
	return versionOf(d), d.Seq > 0
}

// List implements client.Keyspace.
func (k *Keyspace) List(ctx context.Context, prefix string, o *client.ListOptions) iter.Seq2[client.Entry, error] {
	opts := optionsOf(o)
	return func(yield func(client.Entry, error) bool) {
		if err := o.Check(client.ModeEventual); err != nil {
			yield(client.Entry{}, err)
			return
		}
		if opts.Limit < 0 {
			yield(client.Entry{}, fmt.Errorf("%w: limit must not be negative, got %d", client.ErrBadRequest, opts.Limit))
			return
		}
		if err := k.Await(ctx, opts.Seen); err != nil {
			yield(client.Entry{}, err)
			return
		}
		w := tokenRecorder{k: k, out: opts.Token}
		page := make([]*crdt.Cell, 0, pageKeys)
		next, more, n := prefix, true, 0
		if opts.After >= prefix && opts.After != "" {
			next = opts.After + "\x00"
		}
		for more {
			if err := ctx.Err(); err != nil {
				yield(client.Entry{}, err)
				return
			}
			k.mu.Lock()
			now := k.catchUpExpiry()
			page, next, more = k.page(page[:0], prefix, next, func(key string) *crdt.Cell {
				if opts.Conflicts && !k.hasConflict(key) {
					return nil
				}
				if c := k.index.Top(key); k.visibleTop(c, now) {
					return k.summaryOf(c)
				}
				return k.summaryOf(k.visibleSibling(key))
			})
			k.mu.Unlock()
			if w.out != nil {
				if err := w.record(ctx, k.dotsOfPage(page)...); err != nil {
					yield(client.Entry{}, err)
					return
				}
			}
			for _, c := range page {
				e := k.entry(c)
				if opts.KeysOnly {
					e.Value = nil
				}
				if !yield(e, nil) {
					return
				}
				if n++; n == opts.Limit {
					return
				}
			}
		}
	}
}

// dotsOfPage returns the IDs (dots) of the writes that a page of List results reflects.
// For a key with many cells, such as a set, it uses the newest cell.
func (k *Keyspace) dotsOfPage(page []*crdt.Cell) []crdt.Dot {
	cells := make([]*crdt.Cell, 0, len(page))
	for _, c := range page {
		if c.Kind != crdt.KindRegister { // c is synthetic (see summaryOf), so use the key's newest real cell
			c = k.index.Top(c.Key)
		}
		if c != nil {
			cells = append(cells, c)
		}
	}
	return dotsOf(cells)
}

func dotsOf(cells []*crdt.Cell) []crdt.Dot {
	dots := make([]crdt.Dot, len(cells))
	for i, c := range cells {
		dots[i] = c.Dot
	}
	return dots
}

// page appends one page of visible cells. It visits up to pageKeys keys that have the
// given prefix and are >= from, and appends show(key) for each, skipping nil. If the
// result more is true, the result next is the key at which the following page starts.
// The caller must hold k.mu.
func (k *Keyspace) page(cells []*crdt.Cell, prefix, from string, show func(key string) *crdt.Cell) (_ []*crdt.Cell, next string, more bool) {
	n := 0
	k.index.AscendKeys(from, func(c *crdt.Cell) bool {
		key := c.Key
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		if n++; n > pageKeys {
			next, more = key, true
			return false
		}
		if c := show(key); c != nil {
			cells = append(cells, c)
		}
		return true
	})
	return cells, next, more
}

// EachCell calls the given function for every live cell, including hidden cells, and
// passes it the state of the cell's writer. The function must not call the keyspace or
// modify value. The mutex is held throughout, so use EachCell only on small keyspaces.
func (k *Keyspace) EachCell(each func(key string, value []byte, owner crdt.OwnerState)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.index.AscendKeys("", func(top *crdt.Cell) bool {
		for _, c := range k.index.ByKey(top.Key) {
			each(c.Key, c.Value, k.ownerOf(c))
		}
		return true
	})
}
