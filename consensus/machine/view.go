package machine

import (
	"iter"
	"sort"
)

// A View is an immutable snapshot of the state. Any number of goroutines may read it
// while the Machine applies further commands.
type View struct{ state }

// A Status summarizes a keyspace's counters and sizes.
type Status struct {
	Applied   uint64 // index of the last command
	Revision  Revision
	Compacted Revision // oldest revision that can be read
	Seq       Seq
	Token     Token  // last token issued
	Bytes     uint64 // size of live data and history
	History   uint64 // the part of Bytes that is history
	Quota     uint64
	Keys      int
	Changes   int // number of changes in the history
	Sessions  int
	Level     uint64 // feature level, which determines the commands that are accepted; see Raise
}

// Status returns a summary of the state.
func (s *state) Status() Status {
	return Status{s.applied, s.revision, s.compacted, s.seq, s.token, s.bytes, s.history, s.quota, s.live.Len(), s.log.len(), s.leases.Len(), s.level}
}

// resolveRevision validates a requested revision, and maps 0 to the current one.
func (s *state) resolveRevision(rev Revision) (Revision, error) {
	switch {
	case rev == 0:
		return s.revision, nil
	case rev > s.revision:
		return 0, ErrFutureRevision
	case rev < s.compacted:
		return 0, ErrCompacted
	}
	return rev, nil
}

// Get returns the latest version of key, or nil.
func (v *View) Get(key string) *Entry {
	e, _ := v.live.Get(key)
	return v.current(e)
}

// All iterates over the latest version of every key, in key order.
func (v *View) All() iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		v.live.Scan(func(_ string, e *Entry) bool { return yield(e) })
	}
}

// Range executes op against the view. Unlike in a transaction, only op.Limit bounds the
// result. It returns ErrCompacted or ErrFutureRevision.
func (v *View) Range(op *Get) (OpResult, error) {
	var res OpResult
	rev, err := v.resolveRevision(op.Revision)
	if err != nil {
		return res, err
	}
	if op.NoEntries && !op.Span.isSingleKey() {
		if n, ok := v.count(op.Span, rev); ok {
			return OpResult{Count: uint64(n)}, nil
		}
	}
	if rev == v.revision {
		rev++ // scan reads only the live entries if rev is above the current revision, which is faster
	}
	v.scan(op.Span, rev, func(e *Entry) bool { return op.collect(v.current(e), &res) })
	return res, nil
}

// count returns the number of keys in sp as of revision rev. It counts the current keys by their
// ranks, and undoes the changes since rev. It gives up if these outnumber the keys, because a scan
// of the keys is then faster.
func (v *View) count(sp Span, rev Revision) (n int, ok bool) {
	live := btreeOf(v.live)
	rank := func(reached func(key string) bool) int {
		return sort.Search(live.Len(), func(i int) bool {
			key, _, _ := live.GetAt(i)
			return reached(key)
		})
	}
	n = max(rank(func(key string) bool { return !sp.belowEnd(key) })-rank(func(key string) bool { return key >= sp.Key }), 0)
	budget := n
	for c := range v.log.from(rev + 1) {
		if budget--; budget < 0 {
			return 0, false
		}
		switch {
		case !sp.Contains(c.key):
		case c.Prev == nil:
			n--
		case !c.put:
			n++
		}
	}
	return n, true
}

// Txn executes a transaction against the view, without going through the log. The
// transaction must be read-only.
func (v *View) Txn(t *Txn) Result {
	m := Machine{state: v.state}
	var res Result
	t.apply(&m, &res)
	res.Revision = m.revision
	return res
}

// collect adds e to res according to op's options, and reports whether the scan should
// continue.
func (op *Get) collect(e *Entry, res *OpResult) bool {
	if op.Count || op.NoEntries {
		res.Count++
	}
	if op.NoEntries {
		return true
	}
	if op.Limit > 0 && uint64(len(res.Entries)) == op.Limit {
		res.More = true
		return op.Count
	}
	if op.KeysOnly {
		bare := *e
		bare.Value = nil
		e = &bare
	}
	res.Entries = append(res.Entries, e)
	return true
}

// Events returns the changes at or after the given revision, in the order in which they
// were made. It returns only whole revisions, and stops as soon as it has at least
// limit changes. A future revision has no changes. The only error is ErrCompacted.
func (s *state) Events(from Revision, limit int) ([]*Change, error) {
	changes, _, err := s.EventsIn(Prefix(""), from, limit)
	return changes, err
}

// EventsIn is like Events, but returns only the changes in span, which is faster than
// filtering them afterwards. The other changes still count toward limit. The revision next
// is the first one that was not scanned.
func (s *state) EventsIn(span Span, from Revision, limit int) (changes []*Change, next Revision, err error) {
	if from < s.compacted {
		return nil, 0, ErrCompacted
	}
	scanned, last := 0, Revision(0)
	for c := range s.log.from(from) {
		if scanned >= max(limit, 1) && c.Revision != last {
			return changes, last + 1, nil
		}
		if scanned, last = scanned+1, c.Revision; span.Contains(c.key) {
			changes = append(changes, s.changeOf(c))
		}
	}
	return changes, max(from, s.revision+1), nil
}

// CompactionTarget returns the revision up to which history must be compacted so that
// at most the given number of bytes of history remain. The result never exceeds the
// current revision, which is always retained. The cost of the call is proportional to
// the number of changes that would be discarded.
func (v *View) CompactionTarget(bytes uint64) Revision {
	left, first := v.history, v.compacted
	for c := range v.log.from(0) {
		if c.Revision >= first { // otherwise c belongs to a revision that is already being discarded
			if left <= bytes {
				break
			}
			first = min(c.Revision+1, v.revision)
		}
		left -= c.historyCost()
	}
	return first
}
