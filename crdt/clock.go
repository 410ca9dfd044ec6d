package crdt

import (
	"cmp"
	"iter"
	"maps"
	"slices"
)

// An Interval is an inclusive range of sequence numbers.
type Interval struct{ Lo, Hi uint64 }

// An Entry is the set of sequence numbers that a clock has seen from one incarnation:
// all of 1..Prefix, plus the Islands, ranges received out of order. Islands are sorted,
// disjoint, and not adjacent to each other or to the prefix (Islands[0].Lo > Prefix+1).
type Entry struct {
	Prefix  uint64
	Islands []Interval
	// Closed means that this writer will not write again, because its node left,
	// restarted or was removed after a failure. The writer's ephemeral values are then
	// permanently hidden. The flag is never cleared. Other replicas learn of it when
	// they merge clocks; there is no separate message.
	Closed bool
	// Sealed means that the entry is final: all remaining members have agreed that it
	// lists every write of this writer. Replicas then stop waiting for missing writes
	// from this writer, even if a delete refers to one. Only a closed entry can be
	// sealed. Like Closed, the flag is never cleared.
	Sealed bool
}

// Contains reports whether seq is known. Zero is not a sequence number.
func (e Entry) Contains(seq uint64) bool {
	if seq <= e.Prefix {
		return seq > 0
	}
	i := e.search(seq)
	return i < len(e.Islands) && e.Islands[i].Lo <= seq
}

// search returns the index of the first range in e.Islands with Hi >= seq.
func (e Entry) search(seq uint64) int {
	i, _ := slices.BinarySearchFunc(e.Islands, seq, func(iv Interval, seq uint64) int {
		return cmp.Compare(iv.Hi, seq)
	})
	return i
}

// Max returns the highest known sequence number, or 0.
func (e Entry) Max() uint64 {
	if n := len(e.Islands); n > 0 {
		return e.Islands[n-1].Hi
	}
	return e.Prefix
}

// Dots returns the entry's sequence numbers as dots of incarnation inc.
func (e Entry) Dots(inc Inc) Dots {
	var s Dots
	if inc == horizonInc {
		return nil
	}
	if e.Prefix > 0 {
		s = append(s, Span{inc, 1, e.Prefix})
	}
	for _, is := range e.Islands {
		s = append(s, Span{inc, is.Lo, is.Hi})
	}
	return s
}

// empty reports whether e is the zero Entry.
func (e Entry) empty() bool { return e.Prefix == 0 && len(e.Islands) == 0 && !e.Closed && !e.Sealed }

// Equal reports whether both entries have the same sequence numbers and flags.
func (e Entry) Equal(other Entry) bool {
	return e.Prefix == other.Prefix && e.Closed == other.Closed && e.Sealed == other.Sealed && slices.Equal(e.Islands, other.Islands)
}

// Covers reports whether every seq of iv is known.
func (e Entry) Covers(iv Interval) bool {
	if iv.Hi <= e.Prefix {
		return true
	}
	lo := max(iv.Lo, e.Prefix+1)
	i := e.search(lo)
	return i < len(e.Islands) && e.Islands[i].Lo <= lo && iv.Hi <= e.Islands[i].Hi
}

// with returns e with iv added. It does not modify e.Islands, so a clock and its clones
// can share entries.
func (e Entry) with(iv Interval) Entry {
	if iv.Lo-1 <= e.Prefix {
		e.Prefix = max(e.Prefix, iv.Hi)
		drop := 0
		for drop < len(e.Islands) && e.Islands[drop].Lo-1 <= e.Prefix {
			e.Prefix = max(e.Prefix, e.Islands[drop].Hi)
			drop++
		}
		e.Islands = e.Islands[drop:]
		if len(e.Islands) == 0 {
			e.Islands = nil
		}
		return e
	}
	i := e.search(iv.Lo - 1)
	j := i
	for ; j < len(e.Islands) && e.Islands[j].Lo-1 <= iv.Hi; j++ {
		iv.Lo, iv.Hi = min(iv.Lo, e.Islands[j].Lo), max(iv.Hi, e.Islands[j].Hi)
	}
	out := make([]Interval, 0, len(e.Islands)-(j-i)+1)
	out = append(out, e.Islands[:i]...)
	out = append(out, iv)
	e.Islands = append(out, e.Islands[j:]...)
	return e
}

// merge returns the union of e and other.
func (e Entry) merge(other Entry) Entry {
	e.Closed = e.Closed || other.Closed
	e.Sealed = e.Sealed || other.Sealed
	e.Prefix = max(e.Prefix, other.Prefix)
	a, b := e.Islands, other.Islands
	if len(a) == 0 && len(b) == 0 {
		return e
	}
	e.Islands = make([]Interval, 0, len(a)+len(b))
	for len(a) > 0 || len(b) > 0 {
		var iv Interval
		if len(b) == 0 || len(a) > 0 && a[0].Lo <= b[0].Lo {
			iv, a = a[0], a[1:]
		} else {
			iv, b = b[0], b[1:]
		}
		switch n := len(e.Islands); {
		case iv.Lo-1 <= e.Prefix: // input is sorted by Lo, so e.Islands is still empty here
			e.Prefix = max(e.Prefix, iv.Hi)
		case n > 0 && iv.Lo-1 <= e.Islands[n-1].Hi:
			e.Islands[n-1].Hi = max(e.Islands[n-1].Hi, iv.Hi)
		default:
			e.Islands = append(e.Islands, iv)
		}
	}
	if len(e.Islands) == 0 {
		e.Islands = nil
	}
	return e
}

// A Clock is a version vector with gaps: the set of dots that a replica has seen,
// stored as one [Entry] per incarnation. Create one with NewClock. It is not safe for
// concurrent use.
//
// To stay small, a clock deletes the entries of old incarnations, and remembers only a
// cutoff called the horizon. An incarnation that is older than the horizon and has no
// entry is "retired": all its dots count as seen and removed. An old incarnation that
// still has an entry is treated like any other.
//
// The state of an incarnation only moves forward: first it is absent, then it has a
// growing entry, and finally it is retired. Merging two clocks keeps the later state.
type Clock struct {
	entries map[Inc]Entry
	horizon Inc // cutoff for retired incarnations; a copy is in entries, under the reserved key horizonInc
}

// horizonInc is a reserved incarnation ID that no writer uses. The clock stores its
// horizon (the cutoff below which old entries are deleted; see [Clock]) in the Prefix
// field of this ID's entry. That way the horizon is persisted, hashed and sent to peers
// without any special code.
const horizonInc Inc = 0

// NewClock returns an empty clock.
func NewClock() *Clock { return &Clock{entries: make(map[Inc]Entry)} }

// Len returns the number of incarnations with an entry.
func (c *Clock) Len() int { return len(c.entries) }

// Entry returns the entry of inc, or the zero Entry. The caller must not modify its
// Islands.
func (c *Clock) Entry(inc Inc) Entry { return c.entries[inc] }

// Incs returns the incarnations that have an entry, in ascending order.
func (c *Clock) Incs() []Inc { return slices.Sorted(maps.Keys(c.entries)) }

// All yields the entries in no particular order, which is much cheaper than [Clock.Incs] if
// there are many. The caller must not modify their Islands.
func (c *Clock) All() iter.Seq2[Inc, Entry] { return maps.All(c.entries) }

// Horizon returns the cutoff for retired incarnations. An incarnation that is older
// than the horizon and has no entry is retired, which means that all its dots count as
// seen and removed.
func (c *Clock) Horizon() Inc { return c.horizon }

// Retired reports whether inc is older than the clock's horizon and has no entry. All
// dots of such an incarnation count as seen.
func (c *Clock) Retired(inc Inc) bool {
	if inc >= c.horizon {
		return false
	}
	_, ok := c.entries[inc]
	return !ok
}

// raiseHorizon advances the horizon, the cutoff for retired incarnations, to h if h is
// higher. It reports whether the horizon changed.
func (c *Clock) raiseHorizon(h Inc) (changed bool) {
	if h <= c.horizon {
		return false
	}
	c.Set(horizonInc, Entry{Prefix: uint64(h)})
	return true
}

// retire deletes the entry of inc, after which all dots of inc count as seen. The
// incarnation must be older than the clock's horizon.
func (c *Clock) retire(inc Inc) { delete(c.entries, inc) }

// Contains reports whether d is known.
func (c *Clock) Contains(d Dot) bool {
	e, ok := c.entries[d.Inc]
	return ok && e.Contains(d.Seq) || !ok && d.Inc < c.horizon
}

// ContainsAll reports whether every dot of s is known.
func (c *Clock) ContainsAll(s Dots) bool {
	for _, sp := range s {
		if !c.entries[sp.Inc].Covers(Interval{sp.Lo, sp.Hi}) && !c.Retired(sp.Inc) {
			return false
		}
	}
	return true
}

// Missing returns the dots of s that are not in the clock.
func (c *Clock) Missing(s Dots) Dots {
	var out Dots
	for _, sp := range s {
		e := c.entries[sp.Inc]
		if sp.Hi <= e.Prefix || c.Retired(sp.Inc) {
			continue
		}
		lo := max(sp.Lo, e.Prefix+1)
		for _, is := range e.Islands[e.search(lo):] {
			if is.Lo > sp.Hi {
				break
			}
			if lo < is.Lo {
				out = append(out, Span{sp.Inc, lo, is.Lo - 1})
			}
			lo = is.Hi + 1 // wraps to 0 after the largest seq; then nothing more is missing
		}
		if lo <= sp.Hi && lo > 0 {
			out = append(out, Span{sp.Inc, lo, sp.Hi})
		}
	}
	return out
}

// Add adds the dots of sp to the clock and reports whether any was new.
func (c *Clock) Add(sp Span) (changed bool) {
	e := c.entries[sp.Inc]
	iv := Interval{sp.Lo, sp.Hi}
	if e.Covers(iv) || c.Retired(sp.Inc) {
		return false
	}
	c.entries[sp.Inc] = e.with(iv)
	return true
}

// AddAll adds the dots of s to the clock and returns the incarnations that gained a
// dot, in ascending order. It makes one pass per incarnation, regardless of the number
// of spans.
func (c *Clock) AddAll(s Dots) (changed []Inc) {
	for len(s) > 0 {
		inc, n := s[0].Inc, 1
		for n < len(s) && s[n].Inc == inc {
			n++
		}
		if c.addRun(inc, s[:n]) {
			changed = append(changed, inc)
		}
		s = s[n:]
	}
	return changed
}

// addRun adds spans, which all belong to inc, and reports whether any dot was new.
func (c *Clock) addRun(inc Inc, spans Dots) (changed bool) {
	if len(spans) == 1 {
		return c.Add(spans[0])
	}
	if c.ContainsAll(spans) {
		return false
	}
	more := Entry{Islands: make([]Interval, len(spans))}
	for i, sp := range spans {
		more.Islands[i] = Interval{sp.Lo, sp.Hi}
	}
	c.entries[inc] = c.entries[inc].merge(more)
	return true
}

// Close records that the writer inc will not write again, and reports whether that
// changed the clock. It does nothing if inc is so old that the clock no longer tracks
// it (see [Clock.Retired]).
func (c *Clock) Close(inc Inc) (changed bool) {
	e := c.entries[inc]
	if e.Closed || c.Retired(inc) {
		return false
	}
	e.Closed = true
	c.entries[inc] = e
	return true
}

// Set replaces the entry of inc. Setting the zero Entry deletes it.
func (c *Clock) Set(inc Inc, e Entry) {
	if inc == horizonInc {
		c.horizon = Inc(e.Prefix)
	}
	if e.empty() {
		delete(c.entries, inc)
		return
	}
	c.entries[inc] = e
}

// MergeEntry merges e into the entry of inc and reports whether the clock changed.
func (c *Clock) MergeEntry(inc Inc, e Entry) (changed bool) {
	if inc == horizonInc {
		return c.raiseHorizon(Inc(e.Prefix))
	}
	if c.Retired(inc) {
		return false
	}
	old := c.entries[inc]
	merged := old.merge(e)
	if merged.Equal(old) {
		return false
	}
	c.entries[inc] = merged
	return true
}

// Merge merges the clock other into c and returns the incarnations whose entries
// changed, in ascending order.
func (c *Clock) Merge(other *Clock) (changed []Inc) {
	for inc, e := range other.entries {
		// Merge the horizon, the cutoff below which writers are forgotten, last. If it
		// were raised first, c would treat an old writer that it has no entry for as
		// forgotten, and would ignore the other clock's entry for that writer.
		if inc != horizonInc && c.MergeEntry(inc, e) {
			changed = append(changed, inc)
		}
	}
	if other.horizon != 0 {
		for inc := range c.entries {
			if inc != horizonInc && other.Retired(inc) {
				c.retire(inc)
				changed = append(changed, inc)
			}
		}
	}
	if c.raiseHorizon(other.horizon) {
		changed = append(changed, horizonInc)
	}
	slices.Sort(changed)
	return changed
}

// Clone returns an independent copy of c. Sharing the entries' islands is safe because
// they are never modified in place.
func (c *Clock) Clone() *Clock { return &Clock{entries: maps.Clone(c.entries), horizon: c.horizon} }

// Equal reports whether both clocks have the same entries.
func (c *Clock) Equal(other *Clock) bool {
	return maps.EqualFunc(c.entries, other.entries, Entry.Equal)
}
