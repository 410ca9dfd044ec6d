package machine

// commandVersion is the version of the command encoding.
const commandVersion = 1

// A Command is one replicated operation on a keyspace.
type Command struct {
	// Wall is the proposer's clock, in milliseconds since the Unix epoch. It
	// timestamps changes (Entry.Modified) and seeds lease IDs (see Raise), but never makes
	// anything expire.
	Wall int64
	// Time is the leader's stamp, or zero if there is none; see Stamp.
	Time Time
	// Request is the ID by which retries are deduplicated. If it is zero, the command
	// takes effect every time it is applied.
	Request Request
	// Level is the feature level (format version) that a keyspace must have reached to
	// accept the command; see Raise. AppendBinary and UnmarshalBinary set it.
	Level uint64
	// Body is the operation: a Txn, Compact, SetQuota, Grant, Revoke, Expire,
	// Checkpoint, Acquire, Release, Abort, EndDelay, Proclaim, DefinePool, RemovePool,
	// Allocate, Free, LoadPool, Raise, Advance, Run, Tick or Erase, or an Owned
	// that wraps one of these.
	Body Body
}

// A Body is the operation that a Command performs.
type Body interface {
	kind() kind
	code(c *coder)
	// apply either updates m and fills in res, or sets res.Err and leaves m unchanged.
	apply(m *Machine, res *Result)
}

type kind uint64

// Command kinds. The values are part of the log format: only append to this list.
const (
	kindTxn kind = iota + 1
	kindCompact
	kindSetQuota
	kindGrant
	kindRevoke
	kindExpire
	kindAcquire
	kindRelease
	kindAbort
	kindEndDelay
	kindProclaim
	kindDefinePool
	kindRemovePool
	kindAllocate
	kindFree
	kindCheckpoint
	kindOwned
	kindRaise
	kindAdvance
	kindLoadPool
	kindRun
	kindTick
	kindErase
)

var bodies = [...]func() Body{
	kindTxn:        func() Body { return new(Txn) },
	kindCompact:    func() Body { return new(Compact) },
	kindSetQuota:   func() Body { return new(SetQuota) },
	kindGrant:      func() Body { return new(Grant) },
	kindRevoke:     func() Body { return new(Revoke) },
	kindExpire:     func() Body { return new(Expire) },
	kindAcquire:    func() Body { return new(Acquire) },
	kindRelease:    func() Body { return new(Release) },
	kindAbort:      func() Body { return new(Abort) },
	kindEndDelay:   func() Body { return new(EndDelay) },
	kindProclaim:   func() Body { return new(Proclaim) },
	kindDefinePool: func() Body { return new(DefinePool) },
	kindRemovePool: func() Body { return new(RemovePool) },
	kindAllocate:   func() Body { return new(Allocate) },
	kindFree:       func() Body { return new(Free) },
	kindCheckpoint: func() Body { return new(Checkpoint) },
	kindOwned:      func() Body { return new(Owned) },
	kindRaise:      func() Body { return new(Raise) },
	kindAdvance:    func() Body { return new(Advance) },
	kindLoadPool:   func() Body { return new(LoadPool) },
	kindRun:        func() Body { return new(Run) },
	kindTick:       func() Body { return new(Tick) },
	kindErase:      func() Body { return new(Erase) },
}

// newBody returns an empty Body of kind k, or nil if k is unknown.
func newBody(k kind) Body {
	if k == 0 || k >= kind(len(bodies)) {
		return nil
	}
	return bodies[k]()
}

// AppendBinary appends the command as the array [version, kind, wall, client, number,
// floor, since, body]. It returns ErrTooLarge, or any error that UnmarshalBinary would
// return, so that invalid commands stay out of the log.
func (c *Command) AppendBinary(b []byte) ([]byte, error) {
	w := newWriter(b)
	if c.Time != (Time{}) {
		w.Reset(appendStamp(b, c.Time))
		w.requireLevel(ProgramLevel)
	}
	start := w.Len()
	version, k, wall := uint64(commandVersion), c.Body.kind(), uint64(c.Wall)
	w.fields(8, &version, (*uint64)(&k), &wall)
	w.check(wall <= maxWall)
	w.request(&c.Request)
	c.Body.code(w)
	switch size := w.Len() - start; {
	case size > MaxCommand:
		return b, ErrTooLarge
	case size > level0MaxCommand:
		w.requireLevel(1)
	}
	if w.err != nil {
		return b, w.err
	}
	c.Level = w.level
	return w.Bytes(), nil
}

// UnmarshalBinary decodes a command without retaining b. It returns ErrMalformed,
// ErrTooLarge, ErrUnknownVersion or ErrUnknownCommand.
func (c *Command) UnmarshalBinary(b []byte) error { return c.decode(new(coder), b) }

// decode is UnmarshalBinary with a zero coder that the caller can reuse afterwards.
func (c *Command) decode(r *coder, b []byte) error {
	if c.Time, b = CutStamp(b); len(b) > MaxCommand {
		return ErrTooLarge
	}
	r.d.Reset(b)
	defer func() { *r = coder{} }()
	if c.Time != (Time{}) {
		r.requireLevel(ProgramLevel)
	}
	if len(b) > level0MaxCommand {
		r.requireLevel(1)
	}
	n := r.array(0, 64) // lenient, because other versions may have more fields
	var version, k, wall uint64
	if r.uint(&version); r.err == nil && version != commandVersion {
		return ErrUnknownVersion
	}
	r.uint(&k, &wall)
	r.check(n == 8 && wall <= maxWall)
	if r.request(&c.Request); r.err != nil {
		return r.err
	}
	c.Wall = int64(wall)
	if c.Body = newBody(kind(k)); c.Body == nil {
		return ErrUnknownCommand
	}
	c.Body.code(r)
	r.end()
	c.Level = r.level
	return r.err
}

// maxWall limits Command.Wall, so that a wrong clock cannot make a crdt.HLC overflow.
const maxWall = 1 << 46
