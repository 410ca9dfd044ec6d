package script

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// maxRead limits the bytes of keys and values that one snapshot holds.
	maxRead = 32 << 20
	// maxQuickRead replaces maxRead for scripts with quickLimits, of which any number may
	// be waiting for the leader.
	maxQuickRead = 4 << 20
	// entryCost is what each key counts toward maxRead in addition to its contents.
	entryCost = 128
	// scanPage is the number of keys in one read of a range. That many keys of the maximum
	// length fit in a program's result.
	scanPage = 240
)

var (
	// errConflict means that a key changed while a transaction ran.
	errConflict = errors.New("other clients kept changing the script's keys")
	// errReadTooMuch means that a snapshot exceeded maxRead.
	errReadTooMuch = fmt.Errorf("%w: the script was stopped because it read more than %d MiB", client.ErrTooLarge, maxRead>>20)
	// errLongRead means that a snapshot exceeded maxQuickRead. It first splits the batch,
	// and then repeats the job with fullLimits.
	errLongRead = errors.Join(client.ErrTooLarge, lua.ErrLimit)
	// ErrWatchedKeyChanged means that a guard in Request.Watched failed. Nothing was executed.
	ErrWatchedKeyChanged = errors.New("a watched key has changed")
)

// A span is a key, or a range of keys as in program.Step.
type span struct{ key, end string }

// A snapshot is a program.View of a keyspace at one revision, which reads keys on demand.
// The first read is linearizable, and fixes the revision and the time. Later reads fail
// with errConflict if their keys have changed since.
//
// The methods of program.View cannot return errors. After a failed read they report that
// there are no keys, so the caller must check err before it uses any result.
type snapshot struct {
	read    func(*program.Program) (client.StrongReply, error)
	watched []program.Guard // checked by the first read
	touched map[span]bool   // all spans that were requested, even if the read failed
	quick   bool            // maxQuickRead applies
	queued  *atomic.Int32   // see Runner.queued

	revision uint64 // 0 before the first read
	now      int64
	entries  map[string]*program.Entry // nil for a key that does not exist
	scanned  map[span]bool
	idle     time.Duration // see excuse
	size     int
	err      error
}

func (t *transaction) newSnapshot(ctx context.Context) *snapshot {
	return &snapshot{
		read: func(p *program.Program) (client.StrongReply, error) {
			if t.hasSlot { // let other scripts run during the round trip
				t.releaseSlot()
				defer t.acquireSlot()
			}
			return t.execute(ctx, p, "")
		},
		watched: t.watched, touched: t.touched, quick: t.limits == quickLimits, queued: &t.runner.queued,
		entries: make(map[string]*program.Entry), scanned: make(map[span]bool),
	}
}

// excuse exempts the time since start from the script's time limit. It applies to the first
// read of a key or range, so that a script which uses many keys does not fail merely because
// the leader is far away. A long script loses this privilege while others wait for its slot.
func (s *snapshot) excuse(start time.Time) {
	if s.quick || s.queued.Load() == 0 {
		s.idle += time.Since(start)
	}
}

// fetch executes steps that only read.
func (s *snapshot) fetch(steps []program.Step) ([]program.Result, error) {
	p, first := &program.Program{Steps: steps, Guards: s.watched}, s.revision == 0
	if !first {
		p.Guards = make([]program.Guard, len(steps))
		for i := range steps {
			p.Guards[i] = program.Guard{Key: steps[i].Key, End: steps[i].End, Since: s.revision}
		}
	}
	reply, err := s.read(p)
	switch {
	case err != nil:
		return nil, err
	case reply.Outcome.Conflict && first:
		return nil, ErrWatchedKeyChanged
	case reply.Outcome.Conflict:
		return nil, errConflict
	case first:
		s.revision, s.now = reply.Revision, reply.Outcome.Now
	}
	return reply.Outcome.Results, nil
}

// load reads the keys among spans that the snapshot does not have yet. It reads no ranges,
// but if there is any span or watched key, the revision is fixed afterwards.
func (s *snapshot) load(spans ...span) {
	var steps []program.Step
	for _, sp := range spans {
		s.touched[sp] = true
		if _, have := s.entries[sp.key]; sp.end == "" && !have {
			steps = append(steps, program.Step{Op: program.OpGet, Key: sp.key})
		} else if sp.end != "" && s.revision == 0 {
			steps = append(steps, program.Step{Op: program.OpGet, Key: sp.key, End: sp.end, Limit: 1, NoValues: true})
		}
	}
	if len(steps) > 0 || len(s.watched) > 0 && s.revision == 0 {
		defer s.excuse(time.Now())
		s.loadSteps(steps)
	}
}

// loadSteps stores the keys that steps read. It splits a read whose result is too large.
func (s *snapshot) loadSteps(steps []program.Step) {
	if s.err != nil {
		return
	}
	results, err := s.fetch(steps)
	if errors.Is(err, client.ErrTooLarge) && len(steps) > 1 {
		s.loadSteps(steps[:len(steps)/2])
		s.loadSteps(steps[len(steps)/2:])
		return
	}
	s.err = err
	for i, r := range results {
		if key := steps[i].Key; steps[i].End == "" {
			s.entries[key] = nil
			if s.size += entryCost + len(key); len(r.Entries) > 0 {
				s.entries[key] = &r.Entries[0]
				s.size += len(r.Entries[0].Value)
			}
		}
	}
	switch {
	case s.quick && s.size > maxQuickRead:
		s.err = errLongRead
	case s.size > maxRead:
		s.err = errReadTooMuch
	}
}

// Now implements program.View.
func (s *snapshot) Now() int64 { return s.now }

// Revision implements program.View.
func (s *snapshot) Revision() uint64 { return s.revision }

// Get implements program.View.
func (s *snapshot) Get(key string) (program.Entry, bool) {
	s.load(span{key: key})
	if e := s.entries[key]; e != nil {
		return *e, true
	}
	return program.Entry{}, false
}

// Scan implements program.View, except that it omits the values. No Redis command needs
// the values of a range.
func (s *snapshot) Scan(key, end string, yield func(program.Entry) bool) {
	if !s.scanned[span{key, end}] {
		s.scanned[span{key, end}] = true
		defer s.excuse(time.Now())
	}
	for more := true; more && s.err == nil; {
		var results []program.Result
		if results, s.err = s.fetch([]program.Step{{Op: program.OpGet, Key: key, End: end, Limit: scanPage, NoValues: true}}); s.err != nil {
			return
		}
		for _, e := range results[0].Entries {
			if !yield(e) {
				return
			}
			key = e.Key + "\x00"
		}
		more = results[0].More
	}
}

// Changed implements program.View. The programs of Redis commands have no guards.
func (s *snapshot) Changed(program.Guard) bool { return true }

// Session implements program.View. Redis commands name no sessions, so any session is one
// to which a key in the snapshot is already bound.
func (s *snapshot) Session(uint64) program.Status { return program.OK }

// Delayed implements program.View. Redis commands ignore lock delays.
func (s *snapshot) Delayed(string) bool { return false }
