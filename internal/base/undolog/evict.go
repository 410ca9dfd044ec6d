package undolog

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

const (
	// MaxBytes limits the segments of a store. A small disk lowers it to 1/diskShare of its size.
	MaxBytes  = 1 << 30
	diskShare = 8
	// The history does not grow unless minFree bytes, or a third of a small disk, are free. Below
	// half of that, or a quarter of a small disk, a node rejects puts.
	minFree = 256 << 20

	// A clock that has jumped ahead by more than maxJump expires nothing for jumpPeriod.
	maxJump    = time.Minute
	jumpPeriod = time.Hour
)

func (s *Store) path(name string) string { return filepath.Join(s.opts.Dir, name) }

// Budget returns how many bytes the logs may take together.
func (s *Store) Budget() int64 {
	if _, size := s.opts.Space(); size > 0 {
		return min(MaxBytes, size/diskShare)
	}
	return MaxBytes
}

// Bytes returns the disk space of the logs.
func (s *Store) Bytes() (total int64) {
	for _, l := range s.Logs() {
		total += l.bytes.Load()
	}
	return total
}

// hasSpace reports whether the history may grow. If not, it has old segments evicted.
func (s *Store) hasSpace() bool {
	free, size := s.opts.Space()
	if size > 0 && free < min(minFree, size/3) {
		s.grown()
		return false
	}
	return true
}

// excess returns how many of the total bytes must be evicted.
//
// If the disk fills up, the history shrinks to let recording continue, and it yields entirely if
// that lets the node accept puts. It stays if deleting it would not help, because such a shortage
// has another cause, and is often brief.
func (s *Store) excess(total int64) int64 {
	excess := total - s.Budget()
	free, size := s.opts.Space()
	if size == 0 {
		return excess
	}
	slack := 4 * s.segmentBytes.Load()
	if short := min(minFree, size/3) + slack - free; short <= total/2 {
		return max(excess, short)
	}
	if short := min(minFree/2, size/4) + slack - free; short <= total {
		return max(excess, short)
	}
	return excess
}

// A steadyClock follows the wall clock, except for brief jumps ahead.
type steadyClock struct {
	trustedMs int64
	readAt    time.Time // monotonic; zero before the first reading
	jumpedAt  time.Time // monotonic; zero unless the wall clock is ahead
}

func (c *steadyClock) read(wallMs int64, now time.Time) int64 {
	if !c.readAt.IsZero() {
		c.trustedMs += now.Sub(c.readAt).Milliseconds()
	}
	c.readAt = now
	ahead := c.trustedMs != 0 && wallMs > c.trustedMs+maxJump.Milliseconds()
	if ahead && c.jumpedAt.IsZero() {
		c.jumpedAt = now
	}
	if !ahead || now.Sub(c.jumpedAt) >= jumpPeriod {
		c.trustedMs, c.jumpedAt = wallMs, time.Time{}
	}
	return c.trustedMs
}

// trim deletes the files of deleted logs, the expired segments if expire is set, and the oldest
// segments beyond the budget.
func (s *Store) trim(expire bool) {
	s.trimMu.Lock()
	defer s.trimMu.Unlock()
	err := s.deleteDoomed()
	wallMs := s.opts.Now().UnixMilli()
	nowMs := s.clock.read(wallMs, time.Now())
	logs := s.Logs()
	if expire {
		s.scans.drop(func(sc *scan) bool { return time.Since(sc.idleSince) >= trimInterval })
		for _, l := range logs {
			err = errors.Join(err, l.expire(nowMs, wallMs))
		}
	}
	if err = errors.Join(err, evictOldest(logs, s.excess(s.Bytes()))); err != nil {
		s.warn("cannot delete old history; will retry", "err", err)
	}
}

func (s *Store) deleteDoomed() (err error) {
	s.mu.Lock()
	doomed := slices.Collect(maps.Values(s.doomed))
	s.mu.Unlock()
	for _, l := range doomed {
		s.scans.drop(func(sc *scan) bool { return sc.reads(l) })
		l.Flush()
		l.fileMu.Lock()
		removeErr := errors.Join(os.RemoveAll(l.dir()), os.RemoveAll(l.dir()+format1Suffix))
		l.segments = nil
		l.fileMu.Unlock()
		if err = errors.Join(err, removeErr); removeErr == nil {
			s.mu.Lock()
			delete(s.doomed, l.name)
			s.mu.Unlock()
		}
	}
	return err
}

// evictOldest deletes the segments whose last records are the oldest, until it has freed the given
// number of bytes.
func evictOldest(logs []*Log, bytes int64) error {
	if bytes <= 0 {
		return nil
	}
	type candidate struct {
		log   *Log
		endMs int64
	}
	var all []candidate
	for _, l := range logs {
		l.fileMu.Lock()
		for _, endMs := range l.endTimes() {
			all = append(all, candidate{l, endMs})
		}
		l.fileMu.Unlock()
	}
	coldsort.SortFunc(all, func(a, b candidate) int { return cmp.Compare(a.endMs, b.endMs) })
	var errs error
	for ; bytes > 0 && len(all) > 0; all = all[1:] {
		l := all[0].log
		l.fileMu.Lock()
		freed, err := l.dropFirst()
		l.fileMu.Unlock()
		bytes, errs = bytes-freed, cmp.Or(errs, err)
	}
	return errs
}

// endTimes returns the time of the last record of each segment, without an empty last one. If the
// clock was set back, a segment ends no later than the next. The caller must hold l.fileMu.
func (l *Log) endTimes() []int64 {
	if !l.loaded || len(l.segments) == 0 {
		return nil
	}
	times, next := make([]int64, len(l.segments)), l.lastAt
	for i, s := range slices.Backward(l.segments) {
		times[i], next = next, min(next, s.since)
	}
	if l.firstAt == 0 {
		return times[:len(times)-1]
	}
	return times
}

// dropFirst deletes the first segment. The caller must hold l.fileMu.
func (l *Log) dropFirst() (freed int64, err error) {
	if len(l.segments) == 1 || len(l.segments) == 2 && l.last().size == 0 {
		err = l.seal() // another file must have the fingerprint
	}
	if err != nil || len(l.segments) < 2 {
		return 0, err
	}
	first := l.segments[0]
	if err := os.Remove(l.path(first.name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	l.segments = slices.Delete(l.segments, 0, 1)
	l.bytes.Add(-first.diskBytes())
	return first.diskBytes(), nil
}

// expire deletes the segments and gaps that are older than the retention period.
func (l *Log) expire(nowMs, wallMs int64) error {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if err := l.flush(); err != nil || len(l.segments) == 0 {
		return nil // Flush reports the error
	}
	l.state.Gaps = slices.DeleteFunc(l.state.Gaps, func(g Gap) bool { return g.ToMs <= l.segments[0].since })
	for i := range l.state.Gaps {
		if g := &l.state.Gaps[i]; g.ToMs > wallMs+maxJump.Milliseconds() { // dated by a clock that was ahead
			g.FromMs, g.ToMs, l.saved = min(g.FromMs, wallMs-1), wallMs, false
		}
	}
	retention := l.retention.Load()
	if retention == 0 {
		return nil
	}
	if l.firstAt != 0 && l.firstAt < nowMs-retention/segmentsPerPeriod && l.store.hasSpace() {
		if err := l.seal(); err != nil {
			return err
		}
	}
	for _, endMs := range l.endTimes() {
		if endMs >= nowMs-retention {
			break
		}
		if _, err := l.dropFirst(); err != nil {
			return err
		}
	}
	return nil
}

// A Reach says how far back a log goes.
type Reach struct {
	Start   Gap   // the time before the log
	Whole   bool  // the keyspace had no writes before Start.ToMs
	Trimmed bool  // the oldest changes have aged out or were evicted
	Evicted bool  // the budget has shortened the log to less than its retention period
	Removed bool  // [Log.AppendRemoval] has finished
	Gaps    []Gap // oldest first
	Bytes   int64
}

// Reach returns how far back l goes. ok is false if the log has not started or cannot be read.
func (l *Log) Reach() (r Reach, ok bool) {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.flush() != nil || len(l.segments) == 0 {
		return Reach{}, false
	}
	l.recentReach.Store(new(l.reach()))
	return l.reach(), true
}

// RecentReach is like Reach, but returns its previous result instead of waiting for the disk.
func (l *Log) RecentReach() (r Reach, ok bool) {
	if l.fileMu.TryLock() {
		if l.loaded && len(l.segments) > 0 {
			r := l.reach()
			l.recentReach.Store(&r)
		}
		l.fileMu.Unlock()
	}
	if r := l.recentReach.Load(); r != nil {
		return *r, true
	}
	return Reach{}, false
}

// reach implements Reach. The caller must hold l.fileMu.
func (l *Log) reach() Reach {
	r := Reach{Start: Gap{ToMs: l.segments[0].since, Reason: l.state.Reason}, Whole: l.state.Whole, Removed: l.end == removedEnd, Bytes: l.bytes.Load()}
	if l.segments[0].number > l.state.First {
		retention := l.retention.Load()
		r.Whole, r.Trimmed, r.Start.Reason = false, true, "the last change that has aged out was made"
		if r.Evicted = retention == 0 || r.Start.ToMs > l.store.opts.Now().UnixMilli()-retention; r.Evicted {
			r.Start.Reason = "the last change that was dropped for the size limit was made"
		}
	}
	for _, g := range l.state.Gaps {
		if g.ToMs > r.Start.ToMs {
			r.Gaps = append(r.Gaps, g)
		}
	}
	return r
}
