package program

import "slices"

// A WriteBuffer runs programs against a View without committing them, and records which
// keys they read. It is itself a View that includes their writes, so write buffers can
// be nested. It is not safe for concurrent use.
type WriteBuffer struct {
	layer
	guards  []Guard // what was read from the base view, in order
	guarded map[Guard]bool
}

// NewWriteBuffer returns a write buffer without writes.
func NewWriteBuffer(v View) *WriteBuffer {
	return &WriteBuffer{layer: layer{base: v}, guarded: make(map[Guard]bool)}
}

// Run evaluates p, and keeps its writes for later programs and for Effects. If the error
// is not nil, it matches ErrInvalid or ErrTooLarge, and p has written nothing. The
// write buffer retains the values in p.
func (o *WriteBuffer) Run(p *Program) (Outcome, error) {
	if err := p.Check(); err != nil {
		return Outcome{}, err
	}
	out, writes, err := Evaluate(o, p)
	for _, w := range writes {
		if earlier := o.find(w.Key); earlier != nil && !w.Deleted && !w.Created {
			w.Created, w.keptSession = earlier.Created, w.keptSession && earlier.keptSession
			if w.expiry.Kind == Keep {
				w.expiry = earlier.expiry
			}
		}
		o.store(w)
	}
	return out, err
}

// Effects returns a program that repeats the write buffer's writes, provided that no
// key that was read has changed or expired since. A relative expiry counts from when
// that program runs, so a key never expires earlier than its writer expects. The result
// may exceed MaxSteps.
//
// The program does not check sessions or lock delays again, except that a session to which
// it binds a key must still exist.
func (o *WriteBuffer) Effects() *Program {
	p := &Program{Guards: slices.Clone(o.guards)}
	for i := range o.writes {
		w := &o.writes[i]
		if w.Deleted || w.Created {
			if _, existed := o.base.Get(w.Key); existed {
				p.Steps = append(p.Steps, Step{Op: OpDelete, Key: w.Key})
			}
		}
		if !w.Deleted {
			p.Steps = append(p.Steps, Step{
				Op: OpSet, Key: w.Key, Value: w.Value, Flags: w.Flags, LockIndex: w.LockIndex,
				Expiry: w.expiry, Session: w.Session, KeepSession: w.keptSession, Must: true,
			})
		}
	}
	return p
}

// noteRead records that a key or range was read from the base view.
func (o *WriteBuffer) noteRead(key, end string) {
	if g := (Guard{key, end, o.base.Revision()}); !o.guarded[g] {
		o.guarded[g] = true
		o.guards = append(o.guards, g)
	}
}

// Now implements View.
func (o *WriteBuffer) Now() int64 { return o.base.Now() }

// Revision implements View.
func (o *WriteBuffer) Revision() uint64 { return o.base.Revision() }

// Get implements View.
func (o *WriteBuffer) Get(key string) (Entry, bool) {
	if w := o.find(key); w != nil {
		return w.Entry, !w.Deleted
	}
	o.noteRead(key, "")
	return o.base.Get(key)
}

// Scan implements View.
func (o *WriteBuffer) Scan(key, end string, yield func(Entry) bool) {
	o.noteRead(key, end)
	o.scan(key, end, yield)
}

// Changed implements View. The write buffer's own writes count as changes.
func (o *WriteBuffer) Changed(g Guard) bool {
	o.noteRead(g.Key, g.End)
	if g.End == "" {
		return o.find(g.Key) != nil || o.base.Changed(g)
	}
	return slices.ContainsFunc(o.writes, func(w Write) bool { return contains(g.Key, g.End, w.Key) }) || o.base.Changed(g)
}

// Session implements View.
func (o *WriteBuffer) Session(id uint64) Status { return o.base.Session(id) }

// Delayed implements View.
func (o *WriteBuffer) Delayed(key string) bool { return o.base.Delayed(key) }
