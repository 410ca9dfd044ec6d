package undolog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
)

const (
	stateFile  = "state.json"
	tempSuffix = ".tmp"

	// maxAheadMs is for how long the records may continue that a crash has kept from reaching the
	// replica's own store. A replica that is further behind was replaced with an old copy.
	maxAheadMs = 5000
	// segmentsPerPeriod limits the time that a segment spans, so that records do not outlive the
	// retention period by much.
	segmentsPerPeriod = 24

	reasonBegan   = "the node began to keep it"
	reasonDamaged = "a file was found damaged"
)

// A state is the content of a log's state file. It changes rarely.
type state struct {
	Format int
	First  uint64 // the segment with which the log began; any later first segment is due to eviction
	Reason string // why the log began then
	Whole  bool   // the keyspace had no writes before that segment
	Gaps   []Gap
	Erased string // see Log.ErasedID
}

// files is what a log knows about its directory.
type files struct {
	loaded   bool
	state    state
	saved    bool      // the state file matches state
	segments []segment // oldest first; empty until the log has started
	// The last segment is created when it gets its first frame. torn means that its file may have
	// garbage after its size.
	torn     bool
	firstAt  int64       // the time of the last segment's first record; 0 if it has none
	lastAt   int64       // the time of the last record, or of the log's start
	end      fingerprint // the replica after the last frame
	frames   uint64      // counts the writes, so that readers can tell whether there are new records
	oldCopy  bool        // the replica is an old copy that has yet to catch up
	unsynced []string    // the names of the files that need an fsync
	spare    batch
}

func (l *Log) dir() string             { return filepath.Join(l.store.opts.Dir, l.name) }
func (l *Log) path(file string) string { return filepath.Join(l.dir(), file) }

// Flush writes the queued records.
func (l *Log) Flush() {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if err := l.flush(); err != nil && !errors.Is(err, ErrErased) {
		l.store.warn("cannot open the history of a keyspace; will retry", "history", l.name, "err", err)
	}
}

// flush writes the queued records, or records a gap in their place. It fails only if the log
// cannot be loaded, and then leaves them queued up to a limit. The caller must hold l.fileMu, as for
// all unexported methods in this file.
func (l *Log) flush() error {
	if l.deleted.Load() {
		l.store.queued.Add(-l.take(batch{}).bytes)
		return ErrErased
	}
	if err := l.load(); err != nil {
		l.strand()
		return err
	}
	b := l.take(l.spare)
	defer func() {
		l.store.queued.Add(-b.bytes)
		l.spare = b.emptied()
	}()
	if b.start != nil {
		l.resume(b.start)
	}
	if len(l.segments) == 0 {
		return nil
	}
	for _, g := range b.gaps {
		l.addGap(g, nil)
	}
	records := l.skipCatchUp(b.records)
	if b.copiedAt != 0 {
		records = l.skipCopy(records, b.copiedAt)
	}
	if !b.ended {
		b.end = l.end
	}
	if len(records) == 0 && b.end == l.end && l.saved && l.last().size > 0 {
		return nil
	}
	reason, err := "the disk was nearly full", errLowSpace
	if l.store.hasSpace() {
		reason = "a write to its file failed"
		records, err = l.write(records, b.end)
	}
	if l.end = b.end; err != nil && len(records) > 0 {
		l.addGap(Gap{records[0].at - 1, records[len(records)-1].at, reason}, err)
	}
	return nil
}

var errLowSpace = errors.New("too little free disk space")

func (l *Log) last() *segment { return &l.segments[len(l.segments)-1] }

// addGap notes a gap. It is saved before any later record is written. If the node crashes first,
// the log's fingerprint reveals the gap.
func (l *Log) addGap(g Gap, cause error) {
	before := slices.Clone(l.state.Gaps)
	g.FromMs = max(min(g.FromMs, g.ToMs-1), 1)
	if l.state.Gaps = addGap(l.state.Gaps, g); len(l.state.Gaps) > len(before) {
		l.store.warn("the history of a keyspace has a gap; changes before and after it can still be undone", "history", l.name, "reason", g.Reason, "from", formatTime(g.FromMs), "err", cause)
	}
	l.saved = l.saved && slices.Equal(before, l.state.Gaps)
}

// begin starts a log that has no segments.
func (l *Log) begin(sinceMs int64, reason string, whole bool) {
	l.state = state{Format: format, First: firstSegment, Reason: reason, Whole: whole, Erased: l.state.Erased}
	l.segments, l.lastAt, l.saved = []segment{{number: firstSegment, since: sinceMs}}, sinceMs, false
}

// resume continues the log with a replica, and records a gap if the log lacks some of its changes.
func (l *Log) resume(s *start) {
	switch {
	case len(l.segments) == 0:
		l.begin(s.atMs, reasonBegan, s.whole)
	case s.state.Root == l.end.Root && s.state.Writes == l.end.Writes:
	case s.state.Writes < l.end.Writes && s.state.Horizon == l.end.Horizon && l.justAheadOf(s.state):
	default:
		l.addGap(Gap{l.lastAt, s.atMs, "the node had lost power, run another version or rebuilt its replica"}, nil)
		l.oldCopy = s.state.Writes < l.end.Writes
	}
}

// justAheadOf reports whether the replica had at most the given writes within the last moments of
// the log. That is the normal result of a crash, because changes reach the log first.
func (l *Log) justAheadOf(replica fingerprint) bool {
	for _, s := range slices.Backward(l.segments) {
		b, _ := os.ReadFile(l.path(s.name())) // if it is unreadable, the caller assumes a gap
		frames, _ := decodeFrames(b)
		for _, f := range slices.Backward(frames) {
			if f.flags&frameEnd != 0 && f.end.Writes <= replica.Writes {
				return true
			}
			if f.damaged || len(f.records) > 0 && f.records[0].at < l.lastAt-maxAheadMs {
				return false
			}
		}
	}
	return false
}

// skipCatchUp drops the records with which an old copy of the replica catches up. They repeat old
// writes, which an undo would otherwise take for new ones.
func (l *Log) skipCatchUp(records []record) []record {
	for ; l.oldCopy && len(records) > 0; records = records[1:] {
		if l.oldCopy = records[0].flags&flagStale != 0; !l.oldCopy {
			break
		}
		if n := len(l.state.Gaps); n > 0 {
			l.state.Gaps[n-1].ToMs, l.saved = max(l.state.Gaps[n-1].ToMs, records[0].at), false
		}
	}
	return records
}

// skipCopy handles cells that the replica has received in its initial sync at atMs. A new log starts
// over at that time, so that it can inherit all that came before. Any other log gets a gap.
func (l *Log) skipCopy(records []record, atMs int64) []record {
	first := l.segments[0]
	if len(l.segments) == 1 && first.number == firstSegment && first.since > atMs-maxAheadMs {
		if err := os.Remove(l.path(first.name())); err == nil || errors.Is(err, fs.ErrNotExist) {
			l.bytes.Store(0)
			l.firstAt = 0
			l.begin(atMs, reasonBegan, false)
			return slices.DeleteFunc(records, func(r record) bool { return r.at < atMs })
		}
	}
	l.addGap(Gap{l.lastAt, atMs, "the node was copying the keyspace from its peers"}, nil)
	return records
}

// write appends records, after which the replica has the fingerprint end. If it fails, it returns
// the records that it has not written.
func (l *Log) write(records []record, end fingerprint) (unwritten []record, err error) {
	if err := l.saveState(); err != nil {
		return records, err
	}
	l.eraseFrom(records)
	frames := splitFrames(records)
	frames[len(frames)-1].flags, frames[len(frames)-1].end = frameEnd, end
	for len(frames) > 0 {
		n, err := l.appendFrames(frames)
		if err != nil {
			for _, f := range frames {
				unwritten = append(unwritten, f.records...)
			}
			return unwritten, err
		}
		frames = frames[n:]
	}
	return nil, nil
}

// eraseFrom applies the log's erasures to records.
func (l *Log) eraseFrom(records []record) (found bool) {
	if erased := l.erased.Load(); erased != nil {
		for i := range records {
			found = records[i].erase(*erased) || found
		}
	}
	return found
}

// appendFrames appends the first n frames to the last segment, and seals it if it is then full.
func (l *Log) appendFrames(frames []frame) (n int, err error) {
	buffer := l.store.buffers.Get().(*[]byte)
	defer l.store.buffers.Put(buffer)
	s, b := l.last(), (*buffer)[:0]
	if s.size == 0 { // the segment may become the only one, and must then have the fingerprint
		b = (&frame{flags: frameEnd, end: l.end}).appendTo(b)
	}
	firstAt, lastAt, seal := l.firstAt, l.lastAt, false
	for ; n < len(frames) && !seal; n++ {
		f := &frames[n]
		if b = f.appendTo(b); len(f.records) > 0 {
			if lastAt = f.records[len(f.records)-1].at; firstAt == 0 {
				firstAt = f.records[0].at
			}
		}
		seal = f.flags&frameSeal != 0
		if !seal && s.size+int64(len(b)) >= l.store.segmentBytes.Load() {
			b, seal = (&frame{flags: frameSeal}).appendTo(b), true
		}
	}
	*buffer = b
	if err := l.appendBytes(s, b); err != nil {
		return 0, err
	}
	if l.firstAt, l.lastAt = firstAt, lastAt; frames[n-1].flags&frameEnd != 0 {
		l.end = frames[n-1].end
	}
	if seal {
		l.segments, l.firstAt = append(l.segments, segment{number: s.number + 1, since: lastAt}), 0
		l.store.grown()
	}
	return n, nil
}

// appendBytes appends b to the file of s. It opens the file each time, so that a log holds no file
// descriptor.
func (l *Log) appendBytes(s *segment, b []byte) error {
	name := s.name()
	f, err := os.OpenFile(l.path(name), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if l.torn {
		err = f.Truncate(s.size)
	}
	if err == nil {
		_, err = f.WriteAt(b, s.size)
	}
	err = errors.Join(err, f.Close())
	if l.torn = err != nil; l.torn {
		return err
	}
	if s.size == 0 {
		l.needsSync(".")
	}
	l.needsSync(name)
	l.bytes.Add(-s.diskBytes())
	s.size += int64(len(b))
	l.bytes.Add(s.diskBytes())
	l.frames++
	l.store.written(int64(len(b)))
	return nil
}

// seal ends the last segment if it has records, and creates the next one.
func (l *Log) seal() error {
	err := l.saveState() // the next segment has the fingerprint, which then no longer reveals a gap
	if err == nil && l.firstAt != 0 {
		_, err = l.appendFrames([]frame{{flags: frameSeal}})
	}
	if err == nil && l.last().size == 0 {
		_, err = l.appendFrames([]frame{{}})
	}
	return err
}

func (l *Log) saveState() error {
	if l.saved {
		return nil
	}
	b, err := json.Marshal(l.state)
	if err == nil {
		err = os.MkdirAll(l.dir(), 0o700)
	}
	if err != nil {
		return err
	}
	if l.bytes.Load() == 0 { // there is nothing to lose yet, so do not wait for the disk
		err = os.WriteFile(l.path(stateFile), b, 0o600)
		l.needsSync(stateFile)
		l.needsSync("..")
	} else {
		err = l.replaceFile(stateFile, b)
	}
	l.saved = err == nil
	return err
}

// replaceFile replaces a file of the log atomically.
func (l *Log) replaceFile(name string, content []byte) error {
	temp, err := l.writeTemp(name, content)
	if err == nil {
		err = os.Rename(temp, l.path(name))
	}
	l.needsSync(".")
	return err
}

// writeTemp writes the future content of a file durably, and returns its temporary path. It does
// not need l.fileMu.
func (l *Log) writeTemp(name string, content []byte) (string, error) {
	path := l.path(name + tempSuffix)
	err := os.WriteFile(path, content, 0o600)
	if err == nil {
		err = l.store.syncFile(path)
	}
	if err != nil {
		os.Remove(path)
	}
	return path, err
}

func (l *Log) needsSync(name string) {
	if !slices.Contains(l.unsynced, name) {
		l.unsynced = append(l.unsynced, name)
		l.store.written(0)
	}
}

// sync makes the written records durable. The caller must not hold l.fileMu, so that the log can be
// written meanwhile.
func (l *Log) sync() (err error) {
	l.fileMu.Lock()
	names := l.unsynced
	l.unsynced = nil
	l.fileMu.Unlock()
	for _, name := range names {
		var syncErr error
		if !strings.HasPrefix(name, ".") {
			syncErr = l.store.syncFile(l.path(name))
		} else if !l.store.opts.NoSync {
			syncErr = durable.SyncDir(l.path(name))
		}
		if !errors.Is(syncErr, fs.ErrNotExist) { // evicted
			err = errors.Join(err, syncErr)
		}
	}
	return err
}

// load reads the directory, unless that has been done.
func (l *Log) load() error {
	if l.loaded {
		return nil
	}
	l.files = files{}
	l.bytes.Store(0)
	entries, err := os.ReadDir(l.dir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries { // sorted by name, and so by number
		if s, ok := parseSegment(e.Name()); ok {
			info, err := e.Info()
			if err != nil {
				return err
			}
			s.size = info.Size()
			l.segments = append(l.segments, s)
			l.bytes.Add(s.diskBytes())
		} else if strings.HasSuffix(e.Name(), tempSuffix) {
			if err := os.Remove(l.path(e.Name())); err != nil {
				return err
			}
		}
	}
	if len(l.segments) > 0 {
		if err := l.loadLast(); err != nil {
			return err
		}
		if err := l.loadState(); err != nil {
			return err
		}
	}
	err = l.migrate()
	l.loaded = err == nil
	return err
}

// loadLast finds the end of the last segment. What follows its last intact frame was torn by a
// crash; if that has lost any change, the fingerprint shows it.
func (l *Log) loadLast() error {
	s := l.last()
	b, err := os.ReadFile(l.path(s.name()))
	if err != nil {
		return err
	}
	frames, intact := decodeFrames(b)
	if intact < len(b) {
		if err := os.Truncate(l.path(s.name()), int64(intact)); err != nil {
			return err
		}
	}
	l.bytes.Add(-s.diskBytes())
	s.size, l.lastAt = int64(intact), s.since
	l.bytes.Add(s.diskBytes())
	for _, f := range frames {
		if f.flags&frameEnd != 0 {
			l.end = f.end
		}
		if len(f.records) > 0 {
			if l.lastAt = f.records[len(f.records)-1].at; l.firstAt == 0 {
				l.firstAt = f.records[0].at
			}
		}
	}
	if slices.ContainsFunc(frames, func(f frame) bool { return f.flags&frameSeal != 0 }) {
		l.segments, l.firstAt = append(l.segments, segment{number: s.number + 1, since: l.lastAt}), 0
	}
	return nil
}

func (l *Log) loadState() error {
	b, err := os.ReadFile(l.path(stateFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err = json.Unmarshal(b, &l.state); err == nil && l.state.Format > format {
		return fmt.Errorf("%s has format %d, which a newer version of meshkv has written", l.dir(), l.state.Format)
	}
	if l.saved = err == nil && l.state.Format == format; !l.saved { // the list of gaps is lost
		l.state = state{Format: format, First: l.segments[0].number, Reason: reasonBegan}
		l.addGap(Gap{l.segments[0].since, l.lastAt, reasonDamaged}, err)
	}
	return nil
}
