package keyspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/op"
)

// pageElements is the number of elements read per acquisition of the mutex.
const pageElements = 256

// View implements client.Keyspace.
func (k *Keyspace) View(ctx context.Context, key string, o *client.GetOptions) (client.View, error) {
	if err := client.CheckKey(key); err != nil {
		return client.View{}, err
	}
	if err := o.Check(client.ModeEventual); err != nil {
		return client.View{}, err
	}
	opts := optionsOf(o)
	if err := k.Await(ctx, opts.After); err != nil {
		return client.View{}, err
	}
	v, err := k.view(key, op.SampleOf(ctx))
	if w := (tokenRecorder{k: k, out: opts.Token}); w.out != nil {
		if werr := w.record(ctx, k.provisionalDots(key)...); werr != nil {
			return client.View{}, werr
		}
	}
	return v, err
}

// provisionalDots returns the IDs (dots) of the cells of key that the clock lacks, because they
// come from an unfinished anti-entropy round. A consistency token must list them.
func (k *Keyspace) provisionalDots(key string) (dots []crdt.Dot) {
	k.mu.Lock()
	defer k.mu.Unlock()
	clock := k.rep.Replica().Clock()
	if k.index.CoveredBy(key, clock) {
		return nil
	}
	for c := range k.index.Ascend(key, "") {
		if !clock.Contains(c.Dot) {
			dots = append(dots, c.Dot)
		}
	}
	return dots
}

// view returns the view of key. If the key is a set and sample is not nil, it also fills in sample.
func (k *Keyspace) view(key string, sample *op.Sample) (v client.View, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.catchUpExpiry()
	shown := k.visibleSibling(key)
	if shown == nil {
		return v, client.ErrNotFound
	}
	e := k.entry(k.summaryOf(shown))
	v = client.View{Key: key, Type: e.Type, Version: e.Version, Modified: e.Modified, Expires: e.Expires}
	cells := k.visibleFrom(key, "", shown.Kind, now)
	switch shown.Kind {
	case crdt.KindSet:
		if v.Len = k.index.CountShown(key, crdt.KindSet); sample != nil && sample.Count <= v.Len/2 {
			sample.Elements = k.sample(key, sample, now)
		}
	case crdt.KindMap:
		v.Len = k.index.CountShown(key, crdt.KindMap)
	case crdt.KindLog:
		v.Len, _ = k.viewLog(key, now).count()
	case crdt.KindCounter:
		res := k.resolutions.get(key)
		v.Number, err = res.CounterValue(cells, func(c *crdt.Cell) bool { return k.visibleIn(res, c, now) })
	case crdt.KindFlag, crdt.KindInverseFlag:
		v.Enabled = crdt.FlagValue(cells, shown.Kind)
	case crdt.KindBounded:
		var b crdt.Bounded
		var ok bool
		if b, ok, err = crdt.BoundedValue(cells); err == nil && !ok {
			return v, client.ErrNotFound // the counter was deleted; only cells from a concurrent update remain
		}
		v.Number, v.Bound, v.Rights = b.Value, b.Bound, int64(b.Rights[k.rep.Replica().Inc()])
	}
	if err != nil {
		return client.View{}, editError(err)
	}
	return v, nil
}

// sampleAttempts limits the cells that sample examines for each element that it needs.
const sampleAttempts = 32

// sample chooses elements of the set at key, each with the same probability. It returns nil if
// the set is small, or if most of its cells are not distinct elements. The caller must hold k.mu.
func (k *Keyspace) sample(key string, s *op.Sample, nowMs int64) (elements []string) {
	chosen := make(map[string]bool)
	for range s.Count * sampleAttempts {
		c := k.index.PickShown(key, rand.IntN)
		if c == nil {
			break
		}
		if chosen[c.Path] {
			continue
		}
		// Concurrent adds give an element several cells, of which only the first may count.
		for first := range k.visibleFrom(key, c.Path, crdt.KindSet, nowMs) {
			if first.Dot == c.Dot {
				elements, chosen[c.Path] = append(elements, c.Path), s.Distinct
			}
			break
		}
		if len(elements) == s.Count {
			return elements
		}
	}
	return nil
}

// visibleFrom yields the visible cells of key that have the given kind and a path >=
// from, in path order. The caller must hold k.mu.
func (k *Keyspace) visibleFrom(key, from string, kind crdt.Kind, nowMs int64) iter.Seq[*crdt.Cell] {
	return func(yield func(*crdt.Cell) bool) {
		res := k.resolutions.get(key)
		for c := range k.index.AscendShown(key, from) {
			if c.Kind == kind && k.visibleIn(res, c, nowMs) && !yield(c) {
				return
			}
		}
	}
}

// Elements implements client.Keyspace.
func (k *Keyspace) Elements(ctx context.Context, key string, o *client.ElementsOptions) iter.Seq2[client.Element, error] {
	opts := optionsOf(o)
	return func(yield func(client.Element, error) bool) {
		if err := k.checkElements(ctx, key, &opts); err != nil {
			yield(client.Element{}, err)
			return
		}
		w, n := tokenRecorder{k: k, out: opts.Token}, 0
		var page []*crdt.Cell
		for at, more := string(opts.After), true; more; {
			if err := ctx.Err(); err != nil {
				yield(client.Element{}, err)
				return
			}
			var err error
			page, at, more, err = k.elements(page[:0], key, at, cmp.Or(opts.Limit, math.MaxInt)-n, &opts)
			if w.out != nil {
				if werr := w.record(ctx, dotsOf(page)...); werr != nil {
					err = werr
				}
			}
			if n > 0 && errors.Is(err, client.ErrNotFound) {
				return // the key was deleted during the iteration
			}
			if err != nil {
				yield(client.Element{}, err)
				return
			}
			for _, c := range page {
				if !yield(k.element(c), nil) {
					return
				}
				if n++; n == opts.Limit {
					return
				}
			}
		}
	}
}

func (k *Keyspace) checkElements(ctx context.Context, key string, o *client.ElementsOptions) error {
	if err := client.CheckKey(key); err != nil {
		return err
	}
	if o.Limit < 0 {
		return fmt.Errorf("%w: limit must not be negative, got %d", client.ErrBadRequest, o.Limit)
	}
	return k.Await(ctx, o.Seen)
}

// elements appends one page of key's elements to page, but at most limit. The argument after is the
// position at which the previous page ended. If the result more is true, there are
// further elements, and the caller passes the result last as the next position. A log has one page.
func (k *Keyspace) elements(page []*crdt.Cell, key, after string, limit int, o *client.ElementsOptions) (_ []*crdt.Cell, last string, more bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.catchUpExpiry()
	shown := k.visibleSibling(key)
	if shown == nil {
		return page, "", false, client.ErrNotFound
	}
	kind := shown.Kind
	if t := typeOf(kind); o.Type != "" && t != o.Type {
		return page, "", false, client.WrongType(t, o.Type)
	}
	under, err := pathPrefix(kind, o.Under)
	if err != nil {
		return page, "", false, err
	}
	if kind == crdt.KindLog {
		return k.viewLog(key, now).read(page, after, limit), "", false, nil
	}
	if kind == crdt.KindMap && k.shadowedByParent(key, under, o.Under, now) {
		return page, "", false, nil
	}
	from := under
	if after != "" {
		from = max(from, pathAfter(kind, after))
	}
	cells := func(yield func(*crdt.Cell) bool) {
		for c := range k.visibleFrom(key, from, kind, now) {
			if !strings.HasPrefix(c.Path, under) || kind == crdt.KindSet && under != "" && c.Path != under {
				return
			}
			if !yield(c) {
				return
			}
		}
	}
	all := crdt.Elements(cells)
	if kind == crdt.KindMap {
		all = crdt.Fields(cells)
	}
	for c := range all {
		page = append(page, c)
		if last = c.Path; len(page) == min(limit, pageElements) {
			more = true
			break
		}
	}
	return page, last, more, nil
}

// pathPrefix converts ElementsOptions.Under to the cell path prefix to list.
func pathPrefix(kind crdt.Kind, fields []string) (string, error) {
	switch {
	case kind != crdt.KindSet && kind != crdt.KindMap && kind != crdt.KindLog:
		return "", fmt.Errorf("%w: the key is a %v, which has no elements; only sets, maps and logs do", client.ErrWrongType, kind)
	case len(fields) == 0:
		return "", nil
	case kind == crdt.KindSet && len(fields) == 1:
		return fields[0], nil
	case kind == crdt.KindMap:
		path, err := crdt.FieldPath(fields...)
		if err != nil {
			return "", fmt.Errorf("%w: %w", client.ErrBadRequest, err)
		}
		return path, nil
	}
	return "", fmt.Errorf("%w: a %v has no elements under a path of length %d; only maps have nested paths", client.ErrBadRequest, kind, len(fields))
}

// pathAfter returns the path at which to continue a scan after the element at the given
// path. In a map, it skips the paths nested under that element, because a field that
// holds a value hides everything nested under it.
func pathAfter(kind crdt.Kind, path string) string {
	if kind != crdt.KindMap {
		return path + "\x00"
	}
	if end := client.PrefixEnd(path); end != "\x00" {
		return end
	}
	return path + "\xff" // a path that matches nothing, which ends the scan: 0xff announces a 255-byte field, but none follows
}

// shadowedByParent reports whether a parent of the map field at path holds a visible
// value, which hides everything nested under it.
func (k *Keyspace) shadowedByParent(key, path string, fields []string, nowMs int64) bool {
	at := 0
	for _, f := range fields[:max(len(fields)-1, 0)] {
		at += 1 + len(f)
		if len(k.index.ByPath(nil, key, path[:at])) == 0 {
			continue
		}
		var value, beneath *crdt.Cell
		for c := range k.visibleFrom(key, path[:at], crdt.KindMap, nowMs) {
			if !strings.HasPrefix(c.Path, path[:at]) {
				break
			}
			which := &beneath
			if len(c.Path) == at {
				which = &value
			}
			if *which == nil || c.Compare(*which) > 0 {
				*which = c
			}
		}
		if value != nil && (beneath == nil || value.Compare(beneath) > 0) {
			return true
		}
	}
	return false
}

// element converts a cell to its user-facing form.
func (k *Keyspace) element(c *crdt.Cell) client.Element {
	e := client.Element{
		Position:  client.Position(c.Path),
		Version:   client.Version{Inc: uint64(c.Dot.Inc), Seq: c.Dot.Seq},
		Origin:    k.writerName(c.Dot.Inc),
		Modified:  time.UnixMilli(c.HLC.WallMs()),
		Expires:   ownExpiry(c),
		Ephemeral: c.Ephemeral(),
	}
	switch c.Kind {
	case crdt.KindSet:
		e.Path = []string{c.Path}
	case crdt.KindMap:
		e.Path, e.Value = crdt.FieldsOf(c.Path), c.Value
	default:
		e.Value = c.Value
	}
	return e
}
