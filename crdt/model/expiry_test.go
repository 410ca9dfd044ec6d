package model

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// merged returns the key after concurrent commands, which all started from the state
// old and are given in timestamp order. It is the table of conflict rules in
// docs/reference/guarantees.md. With one command, it is the behavior of a single Redis server.
func merged(old keyView, commands ...command) keyView {
	v := old
	var deadlines []int64
	var put, deleted bool
	var added, removed uint8
	for _, c := range commands {
		switch c.verb {
		case "put": // the newest put wins, and has its own expiry
			v, put = keyView{exists: true, number: c.n, deadline: c.deadline}, true
		case "increment": // it adds to the value that it saw, or to whatever creates the key
			if !put || !old.exists {
				v.exists, v.number = true, v.number+c.n
			}
		case "delete":
			deleted, removed = old.exists, old.elements
		case "add":
			added |= 1 << c.n
		case "remove":
			removed |= 1 << c.n
		case "expire":
			deadlines = append(deadlines, c.deadline)
		}
	}
	switch {
	case put:
		return v
	case old.elements|added != 0:
		v.elements = old.elements&^removed | added // an add wins over a removal
		v.exists = v.elements != 0
	case deleted:
		v.exists = false
	}
	if !v.exists {
		return keyView{}
	}
	if old.exists && len(deadlines) > 0 { // the latest deadline wins, and 0 is never
		if v.deadline = slices.Max(deadlines); slices.Contains(deadlines, 0) {
			v.deadline = 0
		}
	}
	return v
}

// An expirySchedule applies rounds of commands to an expiryWorld. After each round the
// replicas converge, and must all show want.
type expirySchedule struct {
	*expiryWorld
	set  bool // the key is a set; otherwise it is a string or a counter
	want keyView
}

// deadline returns a random time in the near future.
func (s *expirySchedule) deadline() int64 { return s.nowMs + 1 + s.rand.Int64N(40) }

// addition returns a random command that adds to the key's value.
func (s *expirySchedule) addition() command {
	if s.set {
		return command{verb: "add", n: s.rand.Int64N(4)}
	}
	return command{verb: "increment", n: s.rand.Int64N(2000) - 1000}
}

func (s *expirySchedule) command() command {
	deadline := s.deadline() * int64(min(s.rand.IntN(4), 1))
	switch n := s.rand.IntN(10); {
	case n < 1:
		return command{verb: "delete"}
	case n < 4:
		return command{verb: "expire", deadline: deadline}
	case n < 7:
		return s.addition()
	case s.set:
		return command{verb: "remove", n: s.rand.Int64N(4)}
	}
	return command{verb: "put", n: s.rand.Int64N(2000) - 1000, deadline: deadline}
}

// advance moves the time forward to nowMs.
func (s *expirySchedule) advance(nowMs int64) {
	if s.nowMs = nowMs; s.want.deadline != 0 && s.want.deadline <= nowMs {
		s.want = keyView{}
	}
}

// concurrent issues one command each at up to three replicas.
func (s *expirySchedule) concurrent() {
	var commands []command
	for _, i := range s.rand.Perm(3)[:1+s.rand.IntN(3)] {
		c := s.command()
		s.issue(i, c)
		commands = append(commands, c)
	}
	s.want = merged(s.want, commands...)
}

// limiter is a rate limiter: every request adds to the key and sets the same deadline,
// while earlier ops arrive in any order. No addition may be lost.
func (s *expirySchedule) limiter() {
	expire := command{verb: "expire", deadline: s.deadline()}
	for range 1 + s.rand.IntN(12) {
		i, add := s.rand.IntN(3), s.addition()
		s.issue(i, add)
		s.issue(i, expire)
		s.want = merged(merged(s.want, add), expire)
		for range s.rand.IntN(4) {
			s.deliverOne(s.rand.IntN(3))
		}
		s.collectOrphans(s.rand.IntN(3))
	}
}

// straggler issues an addition just before the key expires. It arrives after another
// replica has created the key again, and must not become part of the new key.
func (s *expirySchedule) straggler() {
	if s.want.deadline == 0 {
		return
	}
	s.issue(2, s.addition())
	s.advance(s.want.deadline)
	for _, c := range []command{s.addition(), {verb: "expire", deadline: s.deadline()}}[:1+s.rand.IntN(2)] {
		s.issue(0, c)
		s.want = merged(s.want, c)
	}
}

// unaware lets a replica add to a key after a deadline that it has not heard of. An
// element then starts a new set, whereas an increment expires with the value that it
// adds to.
func (s *expirySchedule) unaware() {
	if !s.want.exists || s.want.deadline != 0 {
		return
	}
	s.want.deadline = s.deadline()
	s.issue(0, command{verb: "expire", deadline: s.want.deadline})
	s.advance(s.want.deadline)
	add := s.addition()
	if s.issue(1, add); s.set {
		s.want = merged(s.want, add)
	}
}

func (s *expirySchedule) round() {
	switch n := s.rand.IntN(10); n {
	case 0:
		s.limiter()
	case 1:
		s.straggler()
	case 2:
		s.unaware()
	case 3:
		s.collectOrphans(s.rand.IntN(3))
	default:
		s.concurrent()
	}
	s.converge()
	for _, nowMs := range []int64{s.nowMs, s.nowMs + s.rand.Int64N(15)} {
		s.advance(nowMs)
		for i := range s.replicas {
			if got := s.read(i); got != s.want {
				s.fail("at t=%d, replica %d shows %+v, want %+v", s.nowMs, i, got, s.want)
			}
		}
	}
}

// Random schedules of puts, deletes, increments, set changes and expiry changes end as
// the conflict rules say, whatever earlier conflicts have left behind.
func TestExpirySchedules(t *testing.T) {
	first := firstSeed(t)
	for i := range tier.Short(min(200, *schedules), *schedules) {
		seed := first + uint64(i)
		s := &expirySchedule{expiryWorld: newExpiryWorld(seed), set: seed%2 == 0}
		for step := range *steps / 8 {
			if v := s.try(); v != "" {
				t.Fatalf("schedule %d, step %d: %s\n%s\nreproduce: go test ./crdt/model -run TestExpirySchedules -schedules 1 -steps %d -seed %d",
					i+1, step, v, strings.Join(s.log[max(len(s.log)-12, 0):], "\n"), *steps, seed)
			}
		}
	}
}

// try runs one round, and returns its violation or "".
func (s *expirySchedule) try() (v expiryViolation) {
	defer func() {
		if p := recover(); p != nil {
			var ok bool
			if v, ok = p.(expiryViolation); !ok {
				panic(p)
			}
		}
	}()
	s.round()
	return ""
}
