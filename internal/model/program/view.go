package program

import (
	"slices"
	"strings"
)

// A View is the state that a program runs against. It contains no expired keys, and its
// time stands still.
type View interface {
	// Now returns the current time in Unix milliseconds.
	Now() int64
	// Revision returns the keyspace's revision.
	Revision() uint64
	// Get returns the current version of a key.
	Get(key string) (Entry, bool)
	// Scan calls yield for each key in [key, end) in order, until yield returns false. An
	// end of "\x00" means no upper bound.
	Scan(key, end string, yield func(Entry) bool)
	// Changed reports whether g fails.
	Changed(g Guard) bool
	// Session returns OK if the caller may use a session, and otherwise NoSession or
	// NotOwner.
	Session(id uint64) Status
	// Delayed reports whether key is in the lock delay of its previous holder.
	Delayed(key string) bool
}

// unbounded is the End of a range without an upper bound.
const unbounded = "\x00"

// contains reports whether key is the single key start, or lies in [start, end).
func contains(start, end, key string) bool {
	if end == "" {
		return key == start
	}
	return key >= start && (end == unbounded || key < end)
}

// A Write is the net effect of a program on one key.
type Write struct {
	Entry // the key's new version; only Key is set if Deleted is
	// Deleted means that the key must not exist. It may not have existed before either.
	Deleted bool
	// Created means that the key did not exist, or that the program deleted it first.
	Created bool

	expiry      Expiry // the option that produced Entry.Expires; Keep if the program left it alone
	keptSession bool   // the program left Entry.Session alone
}

// maxLinear is the number of writes up to which a layer searches them linearly. Most
// programs write one key, for which a map would cost more than the step itself.
const maxLinear = 8

// A layer is a View plus writes that are not committed yet.
type layer struct {
	base   View
	writes []Write        // one per key, in the order of each key's first write
	index  map[string]int // positions in writes; nil up to maxLinear writes
}

// find returns the pending write of key, or nil.
func (l *layer) find(key string) *Write {
	if l.index != nil {
		if i, ok := l.index[key]; ok {
			return &l.writes[i]
		}
		return nil
	}
	for i := range l.writes {
		if l.writes[i].Key == key {
			return &l.writes[i]
		}
	}
	return nil
}

// store adds w, or replaces the pending write of its key.
func (l *layer) store(w Write) {
	if pending := l.find(w.Key); pending != nil {
		*pending = w
		return
	}
	l.writes = append(l.writes, w)
	if len(l.writes) <= maxLinear {
		return
	}
	if l.index == nil {
		l.index = make(map[string]int)
	}
	for i := len(l.index); i < len(l.writes); i++ {
		l.index[l.writes[i].Key] = i
	}
}

// scan is like View.Scan, with the pending writes merged in.
func (l *layer) scan(key, end string, yield func(Entry) bool) {
	var pending []*Write
	for i := range l.writes {
		if w := &l.writes[i]; contains(key, end, w.Key) {
			pending = append(pending, w)
		}
	}
	slices.SortFunc(pending, func(a, b *Write) int { return strings.Compare(a.Key, b.Key) })
	more := true
	yieldPending := func() {
		more, pending = pending[0].Deleted || yield(pending[0].Entry), pending[1:]
	}
	l.base.Scan(key, end, func(e Entry) bool {
		for more && len(pending) > 0 && pending[0].Key < e.Key {
			yieldPending()
		}
		switch {
		case !more:
		case len(pending) > 0 && pending[0].Key == e.Key:
			yieldPending()
		default:
			more = yield(e)
		}
		return more
	})
	for more && len(pending) > 0 {
		yieldPending()
	}
}
