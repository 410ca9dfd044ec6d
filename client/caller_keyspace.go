package client

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/meshkv/meshkv/internal/model/op"
)

// NewKeyspace returns a Keyspace that sends each method call to c as a [Call] on the
// named keyspace.
//
// Low-level API: most applications do not need this.
func NewKeyspace(c Caller, name string) Keyspace { return &callerKeyspace{c, name} }

// A callerKeyspace adapts a Caller to the Keyspace interface.
type callerKeyspace struct {
	caller Caller
	name   string
}

func (k *callerKeyspace) Name() string { return k.name }

func (k *callerKeyspace) Put(ctx context.Context, key string, value []byte, o *PutOptions) (Version, error) {
	r, err := k.caller.Call(ctx, &Call{Op: OpPut, Keyspace: k.name, Key: key, Value: value, Put: o})
	return r.Version, err
}

func (k *callerKeyspace) Get(ctx context.Context, key string, o *GetOptions) (Entry, error) {
	r, err := k.caller.Call(ctx, &Call{Op: OpGet, Keyspace: k.name, Key: key, Get: o})
	return r.Entry, err
}

func (k *callerKeyspace) Delete(ctx context.Context, key string, o *DeleteOptions) (Deletion, error) {
	r, err := k.caller.Call(ctx, &Call{Op: OpDelete, Keyspace: k.name, Key: key, Delete: o})
	return Deletion{Deleted: r.Deleted, Version: r.Version}, err
}

func (k *callerKeyspace) Update(ctx context.Context, changes []Change, o *UpdateOptions) (Version, error) {
	r, err := k.caller.Call(ctx, &Call{Op: OpUpdate, Keyspace: k.name, Steps: changes, Update: o})
	return r.Version, err
}

func (k *callerKeyspace) View(ctx context.Context, key string, o *GetOptions) (View, error) {
	return documentOf[View](k.caller.Call(ctx, &Call{Op: OpView, Keyspace: k.name, Key: key, Get: o}))
}

func (k *callerKeyspace) Info(ctx context.Context) (KeyspaceInfo, error) {
	return documentOf[KeyspaceInfo](k.caller.Call(ctx, &Call{Op: OpInfo, Keyspace: k.name}))
}

func (k *callerKeyspace) Digest(ctx context.Context) (Digest, error) {
	return documentOf[Digest](k.caller.Call(ctx, &Call{Op: OpDigest, Keyspace: k.name}))
}

// documentOf returns r.Document as a T.
func documentOf[T any](r Reply, err error) (T, error) {
	v, ok := r.Document.(T)
	if err == nil && !ok {
		err = fmt.Errorf("malformed reply from the node: the result has type %T, want %T", r.Document, v)
	}
	return v, err
}

func (k *callerKeyspace) Watch(ctx context.Context, prefix string, o *WatchOptions) (Watch, error) {
	return k.caller.Watch(ctx, &Call{Op: OpWatch, Keyspace: k.name, Key: prefix, Watch: o})
}

// List implements Keyspace. It fetches one page per call. In a strong keyspace, all
// pages are read at the revision of the first.
func (k *callerKeyspace) List(ctx context.Context, prefix string, o *ListOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		opts := *copyOf(o)
		callerOut := opts.At
		opts.At = new(uint64)
		call := &Call{Op: OpList, Keyspace: k.name, Key: prefix, List: &opts}
		paginate(ctx, k.caller, call, &opts.Limit, func(r *Reply) []Entry {
			if at := *opts.At; at != 0 {
				opts.Revision = at
				if callerOut != nil {
					*callerOut = at
				}
			}
			return r.Entries
		}, func(last *Entry) { opts.After = last.Key }, yield)
	}
}

// Elements implements Keyspace. It fetches one page per call.
func (k *callerKeyspace) Elements(ctx context.Context, key string, o *ElementsOptions) iter.Seq2[Element, error] {
	return func(yield func(Element, error) bool) {
		opts := *copyOf(o)
		call := &Call{Op: OpElements, Keyspace: k.name, Key: key, Elements: &opts}
		paginate(ctx, k.caller, call, &opts.Limit, func(r *Reply) []Element { return r.Elements }, func(last *Element) { opts.After = last.Position }, yield)
	}
}

// paginate sends call once per page, and yields the items of every page. limit points
// to the Limit in the call's options, items extracts the items of a reply, and advance
// updates the call to continue after the given item.
//
// Consecutive pages may come from different nodes. If the call uses consistency tokens,
// each page therefore waits for the token that the previous page returned.
func paginate[T any](ctx context.Context, caller Caller, call *Call, limit *int, items func(*Reply) []T, advance func(last *T), yield func(T, error) bool) {
	var none T
	if *limit < 0 {
		yield(none, errLimit(*limit))
		return
	}
	var seen Token
	after, out := call.tokens()
	callerOut := *out
	if *after != "" || callerOut != nil {
		*out = &seen
	}
	for ; ; call.laterPage = true {
		r, err := caller.Call(ctx, call)
		if seen != "" {
			*after = seen
			if callerOut != nil {
				*callerOut = seen
			}
		}
		if err != nil {
			yield(none, err)
			return
		}
		page := items(&r)
		for _, item := range page {
			if !yield(item, nil) {
				return
			}
		}
		n := len(page)
		if !r.More || n == 0 || *limit > 0 && n >= *limit {
			return
		}
		if *limit > 0 {
			*limit -= n
		}
		advance(&page[n-1])
	}
}

// On executes the call by invoking the corresponding method of ks, ignoring c.Keyspace.
// It supports every data operation except OpWatch, and OpStrong if ks is a
// [StrongCaller]. For OpList and OpElements it returns one page.
func (c *Call) On(ctx context.Context, ks Keyspace) (r Reply, err error) {
	switch c.Op {
	case OpPut:
		r.Version, err = ks.Put(ctx, c.Key, c.Value, c.Put)
	case OpGet:
		r.Entry, err = ks.Get(ctx, c.Key, c.Get)
	case OpDelete:
		var d Deletion
		d, err = ks.Delete(ctx, c.Key, c.Delete)
		r.Deleted, r.Version = d.Deleted, d.Version
	case OpUpdate:
		if condition := c.condition(); condition != (op.Condition{}) {
			ctx = op.WithCondition(ctx, condition)
		}
		r.Version, err = ks.Update(ctx, c.Steps, c.Update)
	case OpView:
		r.Document, err = ks.View(ctx, c.Key, c.Get)
	case OpInfo:
		r.Document, err = ks.Info(ctx)
	case OpDigest:
		r.Document, err = ks.Digest(ctx)
	case OpList:
		r.Entries, r.More, err = takePage(ks.List(ctx, c.Key, c.List), copyOf(c.List).Limit, (*Entry).size)
	case OpElements:
		r.Elements, r.More, err = takePage(ks.Elements(ctx, c.Key, c.Elements), copyOf(c.Elements).Limit, (*Element).size)
	case OpStrong:
		s, ok := ks.(StrongCaller)
		if !ok {
			return r, fmt.Errorf("%w: keyspace %s", ErrNeedsStrong, ks.Name())
		}
		r.Document, err = s.StrongCall(ctx, ks.Name(), c.Strong)
	default:
		err = errors.ErrUnsupported
	}
	return r, err
}

// pageBytes is the size at which a page of a listing is full. Listings are paged so
// that a slow reader cannot tie up the node. The last item may overshoot this size, but
// a page always stays below 1.5 MiB.
const pageBytes = 256 << 10

// takePage collects items until their total size reaches pageBytes or the iterator
// ends, and reports whether more items may follow. limit is the maximum number of items
// that the iterator yields, or 0 if there is no maximum.
func takePage[T any](items iter.Seq2[T, error], limit int, size func(*T) int) (page []T, more bool, err error) {
	bytes := 0
	for item, err := range items {
		if err != nil {
			return nil, false, err
		}
		page = append(page, item)
		if bytes += size(&item); bytes >= pageBytes {
			return page, limit <= 0 || len(page) < limit, nil
		}
	}
	return page, false, nil
}

func (e *Entry) size() int { return 64 + len(e.Key) + len(e.Value) }

func (e *Element) size() int {
	n := 64 + len(e.Value) + len(e.Position)
	for _, p := range e.Path {
		n += len(p) + 2
	}
	return n
}

// condition returns the condition of an OpUpdate, which is the zero value if it has none.
func (c *Call) condition() op.Condition {
	return op.Condition{OnlyMissing: c.OnlyMissing, Combine: c.Combine, IfFingerprint: c.IfFingerprint}
}
