package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// A replayResult is the content of a directory's log, as read by replay.
type replayResult struct {
	set      *dirtySet
	segments []segment  // existing segments, oldest first, except for the one in the field unused
	last     scanResult // scan result of the last entry in segments
	unused   string     // path of a final segment that was created but never used, or ""
}

// replay reads the log, starting at the record whose sequence number is the argument
// next.
func replay(ctx context.Context, dir string, files Files, nodeID string, next uint64) (r replayResult, err error) {
	firsts, err := listSegments(dir)
	if err != nil {
		return r, err
	}
	for len(firsts) > 1 && firsts[1] <= next {
		// This segment is already checkpointed; a crash prevented its removal.
		r.segments = append(r.segments, segment{path: segmentPath(dir, firsts[0]), first: firsts[0]})
		firsts = firsts[1:]
	}
	if len(firsts) == 0 || firsts[0] > next {
		return r, &DamageError{File: dir, Reason: fmt.Sprintf("the write-ahead log segment with record %d is missing", next)}
	}
	r.set = newDirtySet()
	r.set.replaying = true
	var dec batchDecoder
	var prev scanResult
	for i, first := range firsts {
		path := segmentPath(dir, first)
		s, err := scanPath(files, path, func(record logRecord, payload []byte) error {
			if record.seq < next {
				return nil
			}
			b, err := dec.decode(payload)
			if err == nil {
				err = checkBatch(&b)
			}
			if err != nil {
				return &DamageError{File: path, Reason: "corrupt write-ahead log: a log record contains a malformed batch of changes", Cause: err}
			}
			r.set.apply(&b, record, dec.puts)
			return ctx.Err()
		})
		if err != nil {
			return r, err
		}
		final := i == len(firsts)-1
		// If the process crashed after creating this segment but before writing the
		// previous segment's end marker, treat this segment as never created.
		unused := final && i > 0 && !prev.sealed && (s.blank || s.next == first && !s.torn)
		switch {
		case s.blank && unused:
		case s.blank:
			return r, &DamageError{File: path, Reason: "corrupt write-ahead log: the log segment has no header"}
		case s.header.first != first:
			return r, &DamageError{File: path, Reason: "corrupt write-ahead log: the segment header does not match the file name"}
		case s.header.nodeID != nodeID:
			return r, &DamageError{File: path, Reason: "the log segment belongs to another data directory"}
		case i > 0 && first != prev.next:
			return r, &DamageError{File: dir, Reason: fmt.Sprintf("the write-ahead log segment with record %d is missing", prev.next)}
		case i > 0 && !prev.sealed && !unused:
			return r, &DamageError{File: segmentPath(dir, firsts[i-1]), Reason: "the log segment is truncated: its end marker is missing, although a later segment is in use"}
		case final && s.sealed:
			return r, &DamageError{File: dir, Reason: fmt.Sprintf("the write-ahead log segment with record %d is missing", s.next)}
		}
		if unused {
			r.unused = path
			break
		}
		prev = s
		r.segments = append(r.segments, segment{path: path, first: first, size: s.end, tail: s.tail})
	}
	r.last = prev
	return r, nil
}

func scanPath(files Files, path string, visit func(logRecord, []byte) error) (s scanResult, err error) {
	f, err := files.Open(path)
	if err != nil {
		return s, err
	}
	s, err = scan(f, path, visit)
	return s, errors.Join(err, f.Close())
}

// resetIfUninitialized reports whether dir needs a new store. That is the case if dir
// has no store files. It is also the case if an interrupted first Load has left only a
// first segment without records, and no bbolt file. resetIfUninitialized removes such a
// segment.
func resetIfUninitialized(dir string, files Files) (bool, error) {
	if _, err := os.Stat(filepath.Join(dir, cellFileName)); !errors.Is(err, os.ErrNotExist) {
		return false, err
	}
	firsts, err := listSegments(dir)
	if err != nil || len(firsts) == 0 {
		return err == nil, err
	}
	path := segmentPath(dir, firsts[0])
	s, err := scanPath(files, path, func(logRecord, []byte) error { return nil })
	if err != nil {
		return false, err
	}
	if len(firsts) > 1 || firsts[0] != 1 || s.next > 1 {
		return false, &DamageError{File: filepath.Join(dir, cellFileName), Reason: "the database file is missing, but its write-ahead log exists"}
	}
	return true, files.Remove(path)
}
