package machine

import (
	"math"

	"github.com/meshkv/meshkv/internal/model/program"
)

// Run executes an atomic program, and returns its outcome in Result.Outcome. It fails with
// ErrNoSpace, ErrFenced or program.ErrTooLarge. It exists for meshkv's protocol endpoints; the type
// of Program is not covered by the compatibility promise.
type Run struct {
	Program *program.Program
}

func (*Run) kind() kind { return kindRun }

func (r *Run) code(c *coder) {
	c.requireLevel(ProgramLevel)
	c.fields(1)
	if r.Program == nil {
		r.Program = new(program.Program)
	}
	c.embedded(r.Program, MaxCommand)
	for i := range r.Program.Steps {
		if r.Program.Steps[i].SetsFence() {
			c.requireLevel(FenceLevel)
		}
	}
}

func (r *Run) apply(m *Machine, res *Result) {
	if m.fencesProgram(r.Program) {
		res.Err = ErrFenced
		return
	}
	out, writes, err := program.Evaluate(&programView{state: &m.state, now: m.time, caller: m.caller}, r.Program)
	if err != nil {
		res.Err = err
		return
	}
	b := batch{m: m}
	for i := range writes {
		b.write(&writes[i])
	}
	if b.growth > 0 && r.Program.AddsData() && !m.fits(b.growth) {
		b.undo()
		res.Err = ErrNoSpace
		return
	}
	res.Outcome, res.Changes = &out, b.commit()
}

// write adds the net effect of a program on one key to the batch.
func (b *batch) write(w *program.Write) {
	if w.Deleted {
		if e, ok := b.m.live.Get(w.Key); ok {
			b.remove(e)
		}
		return
	}
	e := &Entry{Key: w.Key, Value: w.Value, Lease: LeaseID(w.Session), Flags: w.Flags, LockIndex: w.LockIndex}
	if e.Value == nil {
		e.Value = []byte{} // as after decoding a snapshot
	}
	if w.Expires != 0 {
		e.Deadline, e.Expires = w.Expires-b.m.time.Offset, w.Expires
	}
	b.put(e, w.Created)
}

// At returns v as the state that read-only programs run against at the given time. The
// result is not safe for concurrent use, and its type is not covered by the compatibility
// promise.
func (v *View) At(now Time) program.View {
	if now.Clock < v.time.Clock {
		now = v.time
	}
	return &programView{state: &v.state, now: now}
}

// A programView implements program.View.
type programView struct {
	state   *state
	now     Time
	caller  *Owned
	scanned int // the number of changes that guards on ranges have examined
}

func (v *programView) Now() int64       { return v.now.Wall() }
func (v *programView) Revision() uint64 { return uint64(v.state.revision) }

func (v *programView) convert(e *Entry) program.Entry {
	out := program.Entry{
		Key: e.Key, Value: e.Value, Create: uint64(e.Create), Mod: uint64(e.Mod), Session: uint64(e.Lease),
		Expires: e.Expires, Flags: e.Flags, LockIndex: e.LockIndex,
	}
	if e.Deadline != 0 { // a stale view can hold a key beyond its deadline, which must not yield a negative TTL
		out.Expires = max(e.Deadline, v.now.Clock) + v.now.Offset
	}
	return out
}

func (v *programView) Get(key string) (program.Entry, bool) {
	if e, ok := v.state.live.Get(key); ok {
		return v.convert(e), true
	}
	return program.Entry{}, false
}

func (v *programView) Scan(key, end string, yield func(program.Entry) bool) {
	v.state.scan(Span{key, end}, v.state.revision+1, func(e *Entry) bool { return yield(v.convert(e)) })
}

func (v *programView) Changed(g program.Guard) (changed bool) {
	s, span, since := v.state, Span{g.Key, g.End}, Revision(g.Since)
	if since >= s.revision {
		return since > s.revision
	}
	if span.isSingleKey() {
		if e, ok := s.live.Get(g.Key); ok {
			return e.Mod > since
		}
	}
	switch {
	case since+1 < s.compacted:
		return true
	case span.isSingleKey(): // find the key's last deletion
		s.past.Descend(pastPivot(g.Key, math.MaxUint64), func(c indexedChange) bool {
			changed = c.key == g.Key && c.revision > since
			return false
		})
	default:
		for c := range s.log.from(since + 1) {
			if v.scanned++; v.scanned > MaxVisited || span.Contains(c.key) { // failing is always safe
				return true
			}
		}
	}
	return changed
}

func (v *programView) Session(id uint64) program.Status {
	switch l := v.state.Lease(LeaseID(id)); {
	case l == nil:
		return program.NoSession
	case !v.caller.mayUse(l):
		return program.NotOwner
	}
	return program.OK
}

func (v *programView) Delayed(key string) bool {
	_, ok := v.state.delays.Get(timer{key: key})
	return ok
}
