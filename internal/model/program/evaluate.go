package program

import (
	"math"
	"slices"
	"strconv"
)

// The bytes that a result and an entry count toward MaxResult, in addition to keys and
// values. They are upper bounds of the encoded sizes.
const (
	resultSize = 16
	entrySize  = 72
)

// An evaluation is a program that is running.
type evaluation struct {
	layer
	now      int64
	revision uint64 // the revision that the writes will have

	size, visited, copied int // the amounts that MaxResult, MaxVisited and MaxCopied limit
}

// Evaluate runs p, which must have passed Check, against v. It returns the writes that the
// caller must commit as revision v.Revision()+1. They share memory with p. The only error
// is ErrTooLarge.
func Evaluate(v View, p *Program) (Outcome, []Write, error) {
	ev := evaluation{layer: layer{base: v}, now: v.Now(), revision: v.Revision() + 1}
	out := Outcome{Now: ev.now}
	if out.Conflict = slices.ContainsFunc(p.Guards, v.Changed); out.Conflict || len(p.Steps) == 0 {
		return out, nil, nil
	}
	out.Results = make([]Result, len(p.Steps))
	ev.size = len(p.Steps) * resultSize
	skip := uint64(0)
	for i := range p.Steps {
		s, res := &p.Steps[i], &out.Results[i]
		switch {
		case skip > 0:
			res.Status = Skipped
			skip--
		case s.End != "":
			ev.onRange(s, res)
		default:
			if ev.onKey(s, res); res.Status != OK {
				out.Aborted, skip = out.Aborted || s.Must, s.Skip
			}
		}
		if ev.exhausted() {
			return Outcome{}, nil, ErrTooLarge
		}
	}
	if out.Aborted {
		return out, nil, nil
	}
	return out, ev.writes, nil
}

func (ev *evaluation) exhausted() bool {
	return ev.size > MaxResult || ev.visited > MaxVisited || ev.copied > MaxCopied
}

// report appends e to the result of s.
func (ev *evaluation) report(s *Step, res *Result, e Entry) {
	if s.NoValues {
		e.Value = nil
	}
	ev.size += entrySize + len(e.Key) + len(e.Value)
	res.Entries = append(res.Entries, e)
}

// onRange runs a step that covers a range.
func (ev *evaluation) onRange(s *Step, res *Result) {
	var doomed []string
	ev.visited += len(ev.writes) // scan examines each pending write
	ev.scan(s.Key, s.End, func(e Entry) bool {
		switch {
		case s.Op == OpDelete:
			doomed = append(doomed, e.Key)
			return true
		case s.Op == OpCount:
			res.N++
		case s.Limit > 0 && uint64(len(res.Entries)) == s.Limit:
			res.More = true
		default:
			ev.report(s, res, e)
		}
		ev.visited++
		return !res.More && !ev.exhausted()
	})
	for _, key := range doomed {
		ev.store(deletion(key))
		res.N++
	}
}

func deletion(key string) Write { return Write{Entry: Entry{Key: key}, Deleted: true} }

// load returns a write that leaves key as it is, or that creates it without a value if it
// does not exist.
func (ev *evaluation) load(key string) (w Write, exists bool) {
	switch pending := ev.find(key); {
	case pending == nil:
		if e, ok := ev.base.Get(key); ok {
			return Write{Entry: e, expiry: Expiry{Kind: Keep}, keptSession: true}, true
		}
	case !pending.Deleted:
		return *pending, true
	}
	return Write{Entry: Entry{Key: key, Create: ev.revision}, Created: true}, false
}

// onKey runs a step on a single key.
func (ev *evaluation) onKey(s *Step, res *Result) {
	w, exists := ev.load(s.Key)
	if exists && s.Return == ReturnOld {
		ev.report(s, res, w.Entry)
	}
	if !s.holds(&w.Entry, exists) {
		res.Status = Unmet
		return
	}
	if exists && (s.Op == OpCount || s.Op == OpDelete) {
		res.N = 1
	}
	if !s.Writes() {
		if exists && (s.Return == ReturnNew || s.Return == ReturnNothing && s.Op == OpGet) {
			ev.report(s, res, w.Entry)
		}
		return
	}
	switch res.Status = ev.modify(s, &w, exists, res); {
	case res.Status != OK:
	case !w.Deleted:
		w.Mod = ev.revision
		if ev.store(w); s.Return == ReturnNew {
			ev.report(s, res, w.Entry)
		}
	case exists:
		ev.store(deletion(s.Key))
	}
}

// holds reports whether s.If holds for e, whose Mod is 0 if the key does not exist.
func (s *Step) holds(e *Entry, exists bool) bool {
	switch s.If {
	case IfExists:
		return exists
	case IfAbsent:
		return !exists
	case IfMod:
		return e.Mod == s.Mod
	case IfModOrAbsent:
		return !exists || e.Mod == s.Mod
	case IfSession:
		return exists && e.Session == s.Session
	}
	return true
}

// modify applies a writing step to w, a copy of the key's state.
func (ev *evaluation) modify(s *Step, w *Write, exists bool, res *Result) Status {
	switch s.Op {
	case OpSet:
		return ev.set(s, w)
	case OpDelete:
		w.Deleted = true
	case OpAdd:
		sum, status := addInteger(w.Value, exists, s.N)
		res.N, w.Value = sum, strconv.AppendInt(nil, sum, 10)
		return status
	case OpAddFloat:
		var status Status
		w.Value, status = addFloat(w.Value, exists, s.Value)
		ev.copied += floatCost
		return status
	case OpAppend:
		if len(w.Value)+len(s.Value) > MaxValue {
			return ValueTooLong
		}
		w.Value = slices.Concat(w.Value, s.Value)
		res.N = int64(len(w.Value))
		ev.copied += len(w.Value)
	case OpExpire:
		if !exists {
			return Unmet
		}
		return ev.expire(s, w)
	case OpAcquire:
		return ev.acquire(s, w)
	case OpRelease:
		return ev.release(s, w)
	}
	return OK
}

func (ev *evaluation) set(s *Step, w *Write) Status {
	if !s.KeepSession {
		if s.Session != 0 {
			if status := ev.base.Session(s.Session); status != OK {
				return status
			}
		}
		w.Session, w.keptSession = s.Session, false
	}
	w.Value, w.Flags, w.LockIndex = s.Value, s.Flags, s.LockIndex
	return ev.setExpiry(s.Expiry, w)
}

// never stands for a missing expiry when expiry times are compared.
const never = math.MaxInt64

// expiryTime returns when a key expires if x is applied to it. The argument current is the
// key's Entry.Expires.
func (ev *evaluation) expiryTime(x Expiry, current int64) int64 {
	switch {
	case x.Kind == After:
		return ev.now + min(x.Millis, MaxTime)
	case x.Kind == At:
		return x.Millis
	case x.Kind == Keep && current != 0:
		return current
	}
	return never
}

func (ev *evaluation) setExpiry(x Expiry, w *Write) Status {
	switch at := ev.expiryTime(x, w.Expires); {
	case x.Kind == Keep:
	case x.Kind == Never:
		w.Expires, w.expiry = 0, x
	case x.Millis > MaxTime:
		return Overflow
	case at <= ev.now:
		w.Deleted = true
	default:
		w.Expires, w.expiry = at, x
	}
	return OK
}

func (ev *evaluation) expire(s *Step, w *Write) Status {
	current, next := ev.expiryTime(Expiry{Kind: Keep}, w.Expires), ev.expiryTime(s.Expiry, w.Expires)
	holds := WhenPermanent
	if w.Expires != 0 || w.Session != 0 {
		holds = WhenExpiring
	}
	if next > current {
		holds |= WhenLater
	} else if next < current {
		holds |= WhenEarlier
	}
	if s.When&^holds != 0 {
		return Unmet
	}
	w.Session, w.keptSession = 0, false
	return ev.setExpiry(s.Expiry, w)
}

func (ev *evaluation) acquire(s *Step, w *Write) Status {
	switch status := ev.base.Session(s.Session); {
	case status != OK:
		return status
	case w.Session == s.Session:
	case w.Session != 0:
		return Unmet
	case ev.base.Delayed(s.Key):
		return Delayed
	default:
		w.Session, w.keptSession = s.Session, false
		w.LockIndex++
	}
	w.Value, w.Flags = s.Value, s.Flags
	return ev.setExpiry(Expiry{}, w) // an expiry would take the key from its holder
}

func (ev *evaluation) release(s *Step, w *Write) Status {
	if w.Session == 0 || w.Session != s.Session {
		return Unmet
	}
	w.Value, w.Flags, w.Session, w.keptSession = s.Value, s.Flags, 0, false
	return ev.base.Session(s.Session)
}
