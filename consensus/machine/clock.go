package machine

import "encoding/binary"

// A Time is a reading of the keyspace's clock, which decides when keys expire. The leader
// advances that clock with its monotonic clock, and passes it to the state machine by
// stamping every command; see Stamp. The zero Time means none.
type Time struct {
	// Clock is in milliseconds and never decreases. It starts at the first leader's Unix
	// time, but does not follow a wall clock that is stepped.
	Clock int64
	// Offset is the leader's wall clock minus Clock. It only converts deadlines from and to
	// Unix time, so changing it makes no key expire.
	Offset int64
}

// Wall returns t in Unix milliseconds.
func (t Time) Wall() int64 { return t.Clock + t.Offset }

// clamp returns the nearest Time that a command may carry.
func (t Time) clamp() Time {
	clock := min(max(t.Clock, 1), maxWall)
	return Time{clock, min(max(t.Offset, 1-clock), maxWall-clock)}
}

// stampMarker starts a stamped command. No msgpack value starts with this byte.
const stampMarker = 0xc1

// Stamp returns a copy of an encoded command that carries the time t. From ProgramLevel on,
// every command except Raise and Advance needs a stamp.
//
// The stamp is a prefix, so that the leader need not encode a forwarded command again.
func Stamp(t Time, cmd []byte) []byte {
	return append(appendStamp(make([]byte, 0, 16+len(cmd)), t), cmd...)
}

func appendStamp(b []byte, t Time) []byte {
	t = t.clamp()
	return binary.AppendVarint(binary.AppendVarint(append(b, stampMarker), t.Clock), t.Offset)
}

// CutStamp is the inverse of Stamp. If cmd has no valid stamp, it returns the zero Time and
// cmd.
func CutStamp(cmd []byte) (Time, []byte) {
	if len(cmd) == 0 || cmd[0] != stampMarker {
		return Time{}, cmd
	}
	clock, n := binary.Varint(cmd[1:])
	if n <= 0 {
		return Time{}, cmd
	}
	offset, m := binary.Varint(cmd[1+n:])
	if t := (Time{clock, offset}); m > 0 && t == t.clamp() {
		return t, cmd[1+n+m:]
	}
	return Time{}, cmd
}

// Tick has no effect of its own. The leader proposes it to advance the keyspace's clock when
// no other command does.
type Tick struct{}

func (*Tick) kind() kind { return kindTick }

func (*Tick) code(c *coder) {
	c.requireLevel(ProgramLevel)
	c.fields(0)
}

func (*Tick) apply(*Machine, *Result) {}

// A timer is the deadline of a key's TTL or of its lock delay. It is due once the clock has
// passed the deadline. Reaching the deadline is not enough, because the clock is rounded
// down: a TTL would then end up to a millisecond early.
type timer struct {
	deadline int64 // a Time.Clock
	key      string
	delay    bool
}

func (a timer) less(b timer) bool {
	switch {
	case a.deadline != b.deadline:
		return a.deadline < b.deadline
	case a.key != b.key:
		return a.key < b.key
	}
	return b.delay && !a.delay
}

// delayCost returns the bytes of quota that a lock delay takes.
func (a timer) delayCost() uint64 { return leaseCost + uint64(len(a.key)) }

// Time returns the latest time that a command has carried.
func (s *state) Time() Time { return s.time }

// NextExpiry returns the lowest Time.Clock at which a key or its lock delay is over, or
// false if nothing will expire.
func (s *state) NextExpiry() (clock int64, ok bool) {
	t, ok := s.timers.Min()
	return t.deadline + 1, ok
}

// advanceClock moves the clock to the time of c, and deletes the keys that have expired, as
// one revision. It reports whether c may run. That is not the case if c lacks a stamp, or if
// more than MaxExpiredKeys were due, because c must not see an expired key.
func (m *Machine) advanceClock(c *Command) (expired []*Change, ready bool) {
	if m.level < ProgramLevel {
		return nil, true
	}
	if c.Time == (Time{}) { // a new leader needs these two commands before its clock runs
		return nil, c.Body.kind() == kindRaise || c.Body.kind() == kindAdvance
	}
	if c.Time.Clock >= m.time.Clock { // concurrent commands can reach the log out of order
		m.time = c.Time
	}
	m.wall = m.time.Wall()
	b := batch{m: m}
	for n := 0; ; n++ {
		t, ok := m.timers.Min()
		if ready = !ok || t.deadline >= m.time.Clock; ready || n == MaxExpiredKeys {
			return b.commit(), ready
		}
		if m.timers.PopMin(); t.delay {
			m.delays.Delete(t)
			m.bytes -= t.delayCost()
		} else {
			e, _ := m.live.Get(t.key)
			b.remove(e).Expired = true
		}
	}
}

// trackExpiry updates the timers after the change c.
func (s *state) trackExpiry(c *Change) {
	var before, after int64
	if c.Prev != nil {
		before = c.Prev.Deadline
	}
	if c.Next != nil {
		after = c.Next.Deadline
	}
	if before != after && before != 0 {
		s.timers.Delete(timer{deadline: before, key: c.Prev.Key})
	}
	if before != after && after != 0 {
		s.timers.Set(timer{deadline: after, key: c.Next.Key})
	}
}

// startDelay keeps programs from acquiring key until the given deadline, or until the end of
// the key's current lock delay if that is later.
func (s *state) startDelay(key string, deadline int64) {
	t := timer{deadline, key, true}
	if old, ok := s.delays.Get(t); ok {
		s.timers.Delete(old)
		t.deadline = max(t.deadline, old.deadline)
	} else {
		s.bytes += t.delayCost()
	}
	s.delays.Set(t)
	s.timers.Set(t)
}

// current returns e, or a copy whose Expires is corrected if the leader's wall clock has
// been stepped since e was written.
func (s *state) current(e *Entry) *Entry {
	if e == nil || e.Deadline == 0 || e.Expires == e.Deadline+s.time.Offset {
		return e
	}
	corrected := *e
	corrected.Expires = e.Deadline + s.time.Offset
	return &corrected
}
