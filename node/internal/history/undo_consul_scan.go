package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// At most maxConsulScans scans wait for their next page, each for consulScanTimeout.
const (
	maxConsulScans    = 4
	consulScanTimeout = time.Minute
)

// A consulScan holds what all pages of an undo need to know about a Consul prefix. Reading that takes
// a scan of the whole period, so it is done once for each pass over the keys. The node keeps the
// result, because a client of version 0.5 would drop it from the request.
type consulScan struct {
	mount consulmount.Mount // when moves was read
	moves []period          // in which a move was writing, newest first
	// flags holds the fields of consulmount.FlagsKey that have changed. It is nil until scanFlags has run.
	flags map[string]*flagsField
	live  map[string][]*crdt.Cell // the cells of every field when flags was read
	// elsewhere holds the writes to the keys that have changed flags, and that the undo does not
	// cover. It is set only if the undo covers the map itself.
	elsewhere map[writeID]bool
}

// A period includes both of its ends.
type period struct{ fromMs, toMs int64 }

// A flagsField holds the changes of one key's flags.
type flagsField struct {
	changes []flagsChange
	// keyChanged means that the undo selects the map, and also the field's key, which has changed.
	keyChanged bool
}

// A flagsChange is a cell of a field that a step has removed, or else the dot of one that it has added.
type flagsChange struct {
	age     int           // the number of later steps
	step    *undolog.Step // without its cells
	removed *crdt.Cell
	added   crdt.Dot
}

// A consulScanID names the page with which a scan can continue.
type consulScanID struct {
	log   *undolog.Log
	query undolog.Query
	write undo.Write
	next  string
}

// consulScans holds the scans that wait for their next page. The zero value is ready to use.
type consulScans struct {
	mu   sync.Mutex
	idle map[consulScanID]idleConsulScan
}

type idleConsulScan struct {
	scan   *consulScan
	expiry *time.Timer
}

// take removes and returns the scan with the given ID, or returns nil.
func (ss *consulScans) take(id consulScanID) *consulScan {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	idle, ok := ss.idle[id]
	if ok {
		idle.expiry.Stop()
		delete(ss.idle, id)
	}
	return idle.scan
}

// park keeps s for the page id, if there is room.
func (ss *consulScans) park(id consulScanID, s *consulScan) {
	ss.take(id)
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.idle == nil {
		ss.idle = make(map[consulScanID]idleConsulScan)
	}
	if len(ss.idle) < maxConsulScans {
		ss.idle[id] = idleConsulScan{s, time.AfterFunc(consulScanTimeout, func() { ss.take(id) })}
	}
}

func (u *undoer) consulScanID(next string) consulScanID {
	query := undolog.Query{AtMs: u.sinceMs, Prefix: u.query.Prefix, Lenders: u.query.Lenders}
	return consulScanID{u.log, query, undo.Write{ID: u.request.Write.ID, Deletes: u.request.Write.Deletes}, next}
}

// parkConsul keeps the page's scan for the next page, if there is one.
func (u *undoer) parkConsul() {
	if u.consul.scan != nil && u.Next != "" {
		u.keeper.consulScans.park(u.consulScanID(u.Next), u.consul.scan)
	}
}

// scanConsul returns the scan of the previous page. It starts a new one if a move may have begun since.
func (u *undoer) scanConsul(ctx context.Context, mount consulmount.Mount) (*consulScan, error) {
	s := u.keeper.consulScans.take(u.consulScanID(u.call.Past.Cursor))
	if s != nil && s.mount == mount && len(u.source.Cells(consulmount.CopiesKey)) == 0 {
		return s, nil
	}
	s = &consulScan{mount: mount}
	// A move fills this map before its first write, and empties it after its last.
	return s, u.walkKey(ctx, undolog.Query{Prefix: consulmount.CopiesKey}, func(t *undolog.Timeline) {
		fields, endMs := len(t.Live), int64(math.MaxInt64)
		for step, ok := t.Back(); ok; step, ok = t.Back() {
			if fields == 0 {
				endMs = step.AtMs
			}
			fields += len(step.Removed) - len(step.Added)
			if fields == 0 {
				s.moves = append(s.moves, period{step.AtMs, endMs})
			}
		}
		if fields != 0 {
			s.moves = append(s.moves, period{0, endMs})
		}
	})
}

// scanFlags sets the flags of the page's scan, unless an earlier page has done that.
func (u *undoer) scanFlags(ctx context.Context) error {
	if u.consul.scan.flags != nil {
		return nil
	}
	flags, live := make(map[string]*flagsField), make(map[string][]*crdt.Cell)
	u.consul.scan.flags, u.consul.scan.live = flags, live
	note := func(field string, c flagsChange) {
		if flags[field] == nil {
			flags[field] = new(flagsField)
		}
		flags[field].changes = append(flags[field].changes, c)
	}
	err := u.walkKey(ctx, undolog.Query{Prefix: consulmount.FlagsKey, Predecessor: u.query.Predecessor}, func(t *undolog.Timeline) {
		fields := make(map[crdt.Dot]string, len(t.Live))
		for _, c := range t.Live {
			field := fieldOf(c)
			fields[c.Dot], live[field] = field, append(live[field], c)
		}
		age := 0
		for s := range t.Writes() {
			if s.AtMs < u.sinceMs {
				break
			}
			for _, c := range s.Removed {
				fields[c.Dot] = fieldOf(c)
				note(fields[c.Dot], flagsChange{age: age, step: &s, removed: c})
			}
			for _, dot := range s.Added {
				note(fields[dot], flagsChange{age: age, step: &s, added: dot})
			}
			s.Removed, s.Added = nil, nil
			age++
		}
	})
	if err != nil || len(flags) == 0 || !u.consul.coversFlags {
		return err
	}
	return u.scanFlaggedKeys(ctx)
}

// scanFlaggedKeys finds the changed keys whose flags have changed too, in the whole keyspace.
func (u *undoer) scanFlaggedKeys(ctx context.Context) error {
	scan, all := u.consul.scan, u.query
	scan.elsewhere = make(map[writeID]bool)
	all.Prefix, all.Exact = "", false
	_, _, err := u.log.Keys(ctx, all, "", true, u.source, func(t *undolog.Timeline) (bool, error) {
		f := scan.flags[consulmount.Field(t.Key)]
		switch {
		case f == nil:
		case !u.query.Exact && strings.HasPrefix(t.Key, u.query.Prefix):
			s, changed := t.Peek()
			f.keyChanged = changed && s.AtMs >= u.sinceMs
		default:
			t.Keeps = u.keeps
			for s := range t.Writes() {
				if s.AtMs < u.sinceMs {
					break
				}
				scan.elsewhere[writeOf(&s)] = true
			}
		}
		return true, nil
	})
	return err
}

// stepsOf returns the steps of a map in which only the given fields have changed.
func stepsOf(fields []*flagsField) (steps []undolog.Step) {
	var changes []flagsChange
	for _, f := range fields {
		changes = append(changes, f.changes...)
	}
	slices.SortStableFunc(changes, func(a, b flagsChange) int { return cmp.Compare(a.age, b.age) })
	for i, c := range changes {
		if i == 0 || c.age != changes[i-1].age {
			steps = append(steps, *c.step)
		}
		step := &steps[len(steps)-1]
		if c.removed != nil {
			step.Removed = append(step.Removed, c.removed)
		} else {
			step.Added = append(step.Added, c.added)
		}
	}
	return steps
}

// fieldOf returns the field of consulmount.FlagsKey that a cell holds, or "".
func fieldOf(c *crdt.Cell) string {
	if path := crdt.FieldsOf(c.Path); len(path) == 1 {
		return path[0]
	}
	return ""
}

// walkKey passes the timeline of the key q.Prefix to visit, unless the key neither exists nor has changed.
func (u *undoer) walkKey(ctx context.Context, q undolog.Query, visit func(*undolog.Timeline)) error {
	q.AtMs, q.Exact, q.Lenders = u.query.AtMs, true, u.query.Lenders
	_, _, err := u.log.Keys(ctx, q, q.Prefix, false, u.source, func(t *undolog.Timeline) (bool, error) {
		t.Keeps = u.keeps
		visit(t)
		return true, nil
	})
	return err
}
