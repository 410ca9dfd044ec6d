package client

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"
)

// A Set is a handle on a key of type set, an add-wins CRDT: if an element is added and
// removed concurrently, it stays in the set. Create a Set with [SetOf]. The exported
// fields are optional.
type Set struct {
	ks  Keyspace
	key string
	// TTL makes added elements expire after this long. Zero means never.
	TTL time.Duration
	// Ephemeral hides added elements if the node that executes the Add fails, and
	// removes them when that node leaves or restarts. An element that several nodes have
	// added stays while any of them is alive.
	Ephemeral bool
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// SetOf returns a handle on the set at key in an eventual keyspace.
func SetOf(ks Keyspace, key string) *Set { return &Set{ks: ks, key: key} }

// Add adds elements atomically. It returns ErrUpdateSize if they do not fit in one
// update.
func (s *Set) Add(ctx context.Context, elements ...string) (Version, error) {
	return s.update(ctx, Change{Verb: VerbSetAdd, Key: s.key, TTL: s.TTL, Ephemeral: s.Ephemeral}, elements)
}

// Remove removes elements atomically. Removing an absent element is not an error.
func (s *Set) Remove(ctx context.Context, elements ...string) (Version, error) {
	return s.update(ctx, Change{Verb: VerbSetRemove, Key: s.key}, elements)
}

func (s *Set) update(ctx context.Context, change Change, elements []string) (Version, error) {
	changes := make([]Change, len(elements))
	for i := range elements {
		changes[i] = change
		changes[i].Path = elements[i : i+1 : i+1]
	}
	return s.ks.Update(ctx, changes, &UpdateOptions{Durable: s.Durable, Acks: s.Acks})
}

// Has reports whether element is in the set.
func (s *Set) Has(ctx context.Context, element string) (bool, error) {
	if err := checkElement([]string{element}); err != nil {
		return false, err
	}
	for _, err := range elementsAs(ctx, s.ks, s.key, TypeSet, ElementsOptions{Under: []string{element}, Limit: 1}) {
		return err == nil, err
	}
	return false, nil
}

// Elements yields the elements in byte order. A missing key is an empty set.
func (s *Set) Elements(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for e, err := range elementsAs(ctx, s.ks, s.key, TypeSet, ElementsOptions{}) {
			if err != nil {
				yield("", err)
				return
			}
			if !yield(e.Path[0], nil) {
				return
			}
		}
	}
}

// Len returns the number of elements.
func (s *Set) Len(ctx context.Context) (int, error) {
	v, err := viewAs(ctx, s.ks, s.key, TypeSet)
	return v.Len, err
}

// elementsAs yields the elements of key, which must be of the given type. It treats a
// missing key as empty.
func elementsAs(ctx context.Context, ks Keyspace, key string, want Type, o ElementsOptions) iter.Seq2[Element, error] {
	o.Type = want
	return func(yield func(Element, error) bool) {
		for e, err := range ks.Elements(ctx, key, &o) {
			if isAbsent(err) || !yield(e, err) {
				return
			}
		}
	}
}

// A FieldMap is a handle on a key of type map, or on a map nested in one. Each field
// holds a value or another map, and fields are updated independently. If a field is put
// and removed concurrently, the put wins. Create a FieldMap with [MapOf]. The exported
// fields are optional.
type FieldMap struct {
	ks   Keyspace
	key  string
	path []string
	// TTL makes fields expire this long after their Put. Zero means never.
	TTL time.Duration
	// Ephemeral hides fields if the node that executes the Put fails, and removes them
	// when that node leaves or restarts.
	Ephemeral bool
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// MapOf returns a handle on the map at key in an eventual keyspace.
func MapOf(ks Keyspace, key string) *FieldMap { return &FieldMap{ks: ks, key: key} }

// Sub returns a handle on the map nested in field, with the same TTL and other options
// as m. The nested map is created by its first Put. Maps can be nested up to MaxFields
// deep.
func (m *FieldMap) Sub(field string) *FieldMap {
	sub := *m
	sub.path = m.pathTo(field)
	return &sub
}

func (m *FieldMap) pathTo(field string) []string { return append(slices.Clip(m.path), field) }

// Put sets a field. It returns ErrWrongType if an enclosing field holds a value instead
// of a map.
func (m *FieldMap) Put(ctx context.Context, field string, value []byte) (Version, error) {
	return m.ks.Update(ctx, []Change{{
		Verb: VerbMapPut, Key: m.key, Path: m.pathTo(field), Value: value, TTL: m.TTL, Ephemeral: m.Ephemeral,
	}}, &UpdateOptions{Durable: m.Durable, Acks: m.Acks})
}

// Remove atomically removes fields, including any maps nested in them. Removing an
// absent field is not an error.
func (m *FieldMap) Remove(ctx context.Context, fields ...string) (Version, error) {
	changes := make([]Change, len(fields))
	for i, f := range fields {
		changes[i] = Change{Verb: VerbMapRemove, Key: m.key, Path: m.pathTo(f)}
	}
	return m.ks.Update(ctx, changes, &UpdateOptions{Durable: m.Durable, Acks: m.Acks})
}

// Get returns the value of a field, which the caller must not modify. It returns
// ErrNotFound if the field does not exist, and ErrWrongType if the field is a nested
// map.
func (m *FieldMap) Get(ctx context.Context, field string) ([]byte, error) {
	path := m.pathTo(field)
	if err := CheckFields(path); err != nil {
		return nil, err
	}
	for e, err := range elementsAs(ctx, m.ks, m.key, TypeMap, ElementsOptions{Under: path, Limit: 1}) {
		if err == nil && len(e.Path) > len(path) {
			err = fmt.Errorf("%w: the field is a map, not a value: read it with FieldMap.Sub", ErrWrongType)
		}
		return e.Value, err
	}
	return nil, ErrNotFound
}

// Fields yields every field that holds a value, including those of nested maps. Paths
// are relative to m, and the fields of one nested map are adjacent.
func (m *FieldMap) Fields(ctx context.Context) iter.Seq2[Element, error] {
	var o ElementsOptions
	if len(m.path) > 0 {
		o.Under = m.path
	}
	return func(yield func(Element, error) bool) {
		for e, err := range elementsAs(ctx, m.ks, m.key, TypeMap, o) {
			if err == nil && len(e.Path) == len(m.path) {
				err = fmt.Errorf("%w: the field is not a map but a value: read it with FieldMap.Get", ErrWrongType)
			}
			if err != nil {
				yield(Element{}, err)
				return
			}
			e.Path = e.Path[len(m.path):]
			if !yield(e, nil) {
				return
			}
		}
	}
}

// A Log is a handle on a key of type log: a list of entries ordered by write time, of
// which only the newest are retained. Create a Log with [LogOf].
type Log struct {
	ks  Keyspace
	key string
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// LogOf returns a handle on the log at key in an eventual keyspace.
func LogOf(ks Keyspace, key string) *Log { return &Log{ks: ks, key: key} }

// Append atomically appends entries in the given order.
func (l *Log) Append(ctx context.Context, entries ...[]byte) (Version, error) {
	changes := make([]Change, len(entries))
	for i, e := range entries {
		changes[i] = Change{Verb: VerbLogAppend, Key: l.key, Value: e}
	}
	return l.ks.Update(ctx, changes, &UpdateOptions{Durable: l.Durable, Acks: l.Acks})
}

// Cap makes the log retain only its newest n entries. The range is 1 to MaxLogCap, and
// the default is MaxLogCap.
func (l *Log) Cap(ctx context.Context, n int) (Version, error) {
	return l.ks.Update(ctx, []Change{{Verb: VerbLogCap, Key: l.key, N: int64(n)}}, &UpdateOptions{Durable: l.Durable, Acks: l.Acks})
}

// Entries yields the entries, oldest first. It uses the options After, Limit and Seen.
func (l *Log) Entries(ctx context.Context, o *ElementsOptions) iter.Seq2[Element, error] {
	opts := *copyOf(o)
	return elementsAs(ctx, l.ks, l.key, TypeLog, opts)
}

// Len returns the number of entries.
func (l *Log) Len(ctx context.Context) (int, error) {
	v, err := viewAs(ctx, l.ks, l.key, TypeLog)
	return v.Len, err
}
