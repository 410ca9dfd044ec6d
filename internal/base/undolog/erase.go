package undolog

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// EraseCells removes from the log's files the values and paths of the cells for which erased
// returns true, and keeps them out of all later writes until the next call or restart. Readers
// find a cell for which [Erased] is true in their place.
//
// id names the set of erased cells. If it equals ErasedID, the files are not rewritten again.
// erased must be fast and safe for concurrent use.
func (l *Log) EraseCells(ctx context.Context, id string, erased func(*crdt.Cell) bool) error {
	l.rewriteMu.Lock()
	defer l.rewriteMu.Unlock()
	if l.erased.Load() != nil && l.ErasedID() == id {
		return nil
	}
	l.erased.Store(&erased)
	l.store.scans.drop(func(sc *scan) bool { return sc.reads(l) })

	l.fileMu.Lock()
	err := l.flush()
	done := l.state.Erased == id
	if err == nil && !done && len(l.segments) > 0 && (l.firstAt != 0 || l.torn) {
		l.firstAt = cmp.Or(l.firstAt, l.lastAt) // seal also removes what a failed write has left
		err = l.seal()
	}
	segments := slices.Clone(l.segments)
	l.fileMu.Unlock()
	for i := 0; i < len(segments)-1 && err == nil && !done; i++ {
		err = cmp.Or(ctx.Err(), l.rewrite(segments[i]))
	}
	if err = cmp.Or(err, l.sync()); err != nil || done {
		return err
	}

	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.state.Erased, l.saved = id, false; len(l.segments) == 0 || l.deleted.Load() {
		return nil
	}
	return l.saveState()
}

// ErasedID returns the id of the last call of EraseCells that has rewritten all files.
func (l *Log) ErasedID() string {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.load() != nil {
		return ""
	}
	return l.state.Erased
}

// rewrite replaces a sealed segment if it has erased cells, or unreadable bytes that might be some.
func (l *Log) rewrite(s segment) error {
	b, err := os.ReadFile(l.path(s.name()))
	if errors.Is(err, fs.ErrNotExist) { // evicted
		return nil
	} else if err != nil {
		return err
	}
	frames, _ := decodeFrames(b)
	changed := false
	for _, f := range frames {
		changed = l.eraseFrom(f.records) || f.damaged || changed
	}
	if !changed {
		return nil
	}
	b = nil
	for _, f := range frames {
		if b = f.appendTo(b); f.damaged {
			b[len(b)-1]++ // the frame is empty now, but its checksum must still reveal the gap
		}
	}
	temp, err := l.writeTemp(s.name(), b)
	if err != nil {
		return err
	}
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	i, ok := l.index(s.number)
	if !ok {
		return os.RemoveAll(temp)
	}
	if err := os.Rename(temp, l.path(s.name())); err != nil {
		return errors.Join(err, os.Remove(temp))
	}
	l.needsSync(".")
	l.bytes.Add(-l.segments[i].diskBytes())
	l.segments[i].size = int64(len(b))
	l.bytes.Add(l.segments[i].diskBytes())
	return nil
}
