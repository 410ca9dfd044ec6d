package client

import (
	"fmt"
	"reflect"
	"slices"
)

// A Mode is the consistency mode of a keyspace, as in KeyspaceInfo.Mode and
// KeyspaceSpec.Mode.
type Mode string

// The modes.
const (
	ModeEventual Mode = "eventual"
	ModeStrong   Mode = "strong"
)

// The modes as untyped constants, for [KeyspaceSpec.Mode] and [KeyspaceInfo.Mode]. Those fields
// are strings, to which Go cannot assign a [Mode].
const (
	EventualMode = "eventual"
	StrongMode   = "strong"
)

// An Offer states which keyspace modes support one option of an operation. A mode that
// does not support an option rejects it with an error; options are never silently
// ignored.
//
// Low-level API: most applications do not need this.
type Offer struct {
	Operation, Option string // name of a Keyspace method, and of a field of its options
	Eventual, Strong  error  // the error that each mode returns; nil if it supports the option
}

// Refusal returns the error with which keyspaces of mode m reject the option, or nil if
// they support it.
func (o Offer) Refusal(m Mode) error {
	if m == ModeStrong {
		return o.Strong
	}
	return o.Eventual
}

// An option pairs an Offer with a function that reports whether the option is set.
type option[O any] struct {
	Offer
	isSet func(*O) bool
}

// Errors for options that a keyspace mode does not support.
var (
	errCondition    = fmt.Errorf("%w: an eventual keyspace does not support conditional writes", ErrNeedsStrong)
	errSession      = fmt.Errorf("%w: an eventual keyspace has no sessions: make the entry ephemeral, or set a TTL", ErrNeedsStrong)
	errGuard        = fmt.Errorf("%w: an eventual keyspace has no locks", ErrNeedsStrong)
	errLinearizable = fmt.Errorf("%w: an eventual keyspace has no linearizable reads", ErrNeedsStrong)
	errRevision     = fmt.Errorf("%w: an eventual keyspace has no revisions", ErrNeedsStrong)
	errExact        = fmt.Errorf("%w: an eventual keyspace cannot guarantee that a watch resumes exactly where it stopped: omit the watch's option \"exact\"", ErrNeedsStrong)
	errEphemeral    = fmt.Errorf("%w: ephemeral entries exist only in eventual keyspaces; bind the entry to a session, or set a TTL", ErrNeedsEventual)
	errConflicts    = fmt.Errorf("%w: a strong keyspace orders all writes, so it has no conflicts to list", ErrNeedsEventual)
	errAcks         = fmt.Errorf("%w: the option acks. Omit it: in a strong keyspace, every write is already on disk on a majority of voters when it returns", ErrNeedsEventual)
)

// These tables list, per operation, the options that one of the modes rejects. View
// uses the options of Get. Strong keyspaces reject View, Elements and every Update
// that does more than change expiries; see ErrTypes.
var (
	putOptions = []option[PutOptions]{
		{Offer{"Put", "Ephemeral", nil, errEphemeral}, func(o *PutOptions) bool { return o.Ephemeral }},
		{Offer{"Put", "Acks", nil, errAcks}, func(o *PutOptions) bool { return o.Acks != AcksLocal }},
		{Offer{"Put", "IfAbsent", errCondition, nil}, func(o *PutOptions) bool { return o.IfAbsent }},
		{Offer{"Put", "IfVersion", errCondition, nil}, func(o *PutOptions) bool { return !o.IfVersion.IsZero() }},
		{Offer{"Put", "Session", errSession, nil}, func(o *PutOptions) bool { return o.Session != 0 }},
		{Offer{"Put", "Guard", errGuard, nil}, func(o *PutOptions) bool { return o.Guard != LockToken{} }},
	}
	getOptions = []option[GetOptions]{
		{Offer{"Get", "Linearizable", errLinearizable, nil}, func(o *GetOptions) bool { return o.Linearizable }},
		{Offer{"Get", "Revision", errRevision, nil}, func(o *GetOptions) bool { return o.Revision != 0 }},
	}
	deleteOptions = []option[DeleteOptions]{
		{Offer{"Delete", "Acks", nil, errAcks}, func(o *DeleteOptions) bool { return o.Acks != AcksLocal }},
		{Offer{"Delete", "IfVersion", errCondition, nil}, func(o *DeleteOptions) bool { return !o.IfVersion.IsZero() }},
	}
	listOptions = []option[ListOptions]{
		{Offer{"List", "Revision", errRevision, nil}, func(o *ListOptions) bool { return o.Revision != 0 }},
		{Offer{"List", "Conflicts", nil, errConflicts}, func(o *ListOptions) bool { return o.Conflicts }},
	}
	watchOptions = []option[WatchOptions]{
		{Offer{"Watch", "Exact", errExact, nil}, func(o *WatchOptions) bool { return o.Exact }},
		{Offer{"Watch", "NotMine", nil, errNotMineStrong}, func(o *WatchOptions) bool { return o.NotMine }},
	}
)

// Offers returns an Offer for every option of Put, Get, Delete, List and Watch.
//
// Low-level API: most applications do not need this.
func Offers() []Offer {
	return slices.Concat(offersOf("Put", putOptions), offersOf("Get", getOptions), offersOf("Delete", deleteOptions),
		offersOf("List", listOptions), offersOf("Watch", watchOptions))
}

func offersOf[O any](operation string, refused []option[O]) (all []Offer) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[O]()) {
		if !f.IsExported() {
			continue
		}
		offer := Offer{Operation: operation, Option: f.Name}
		if i := slices.IndexFunc(refused, func(o option[O]) bool { return o.Option == f.Name }); i >= 0 {
			offer = refused[i].Offer
		}
		all = append(all, offer)
	}
	return all
}

// check returns the error for the first option that is set but not supported in mode m.
func check[O any](options []option[O], given *O, m Mode) error {
	if given == nil {
		return nil
	}
	for i := range options {
		if err := options[i].Refusal(m); err != nil && options[i].isSet(given) {
			return err
		}
	}
	return nil
}

// Check returns an error if o sets an option that keyspaces of mode m do not support.
// The error matches ErrNeedsStrong or ErrNeedsEventual. o may be nil. Check is for
// implementers of Keyspace.
func (o *PutOptions) Check(m Mode) error { return check(putOptions, o, m) }

// Check is like [PutOptions.Check], for Get and View.
func (o *GetOptions) Check(m Mode) error { return check(getOptions, o, m) }

// Check is like [PutOptions.Check], for Delete.
func (o *DeleteOptions) Check(m Mode) error { return check(deleteOptions, o, m) }

// Check is like [PutOptions.Check], for List.
func (o *ListOptions) Check(m Mode) error { return check(listOptions, o, m) }

// Check is like [PutOptions.Check], for Watch.
func (o *WatchOptions) Check(m Mode) error { return check(watchOptions, o, m) }

// Check returns an error if keyspaces of mode m do not support the call's data
// operation or one of its options.
func (c *Call) Check(m Mode) error {
	switch c.Op {
	case OpPut:
		return c.Put.Check(m)
	case OpGet:
		return c.Get.Check(m)
	case OpDelete:
		return c.Delete.Check(m)
	case OpList:
		return c.List.Check(m)
	case OpWatch:
		return c.Watch.Check(m)
	case OpUpdate, OpView, OpElements:
		if m == ModeStrong {
			return ErrTypes(c.Keyspace)
		}
		return c.Get.Check(m)
	}
	return nil
}
