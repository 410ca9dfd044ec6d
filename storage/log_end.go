package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/durable"
)

const logEndFileName = "log-end"

// A logEnd states that the store nodeID has made all records before next durable. A log that
// ends earlier is damaged, although it may look like the result of a crash.
//
// The statement stays true as the log grows, so the file may be stale: after a crash, a full
// disk, or a run of a version that does not know it. The zero value states nothing.
type logEnd struct {
	nodeID string
	next   uint64
}

func (e logEnd) line() string {
	text := fmt.Sprintf("%s %d", e.nodeID, e.next)
	return fmt.Sprintf("%s %08x\n", text, checksum([]byte(text)))
}

// readLogEnd returns the zero logEnd if the file is missing or fails its checksum. It holds no
// data, so its loss is no reason to reject the store.
func readLogEnd(dir string) (logEnd, error) {
	text, err := os.ReadFile(filepath.Join(dir, logEndFileName))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return logEnd{}, err
	}
	var e logEnd
	if _, err := fmt.Sscan(string(text), &e.nodeID, &e.next); err != nil || e.line() != string(text) {
		return logEnd{}, nil
	}
	return e, nil
}

// checkCellFileExists returns a DamageError if a store that had records has no bbolt file.
func (e logEnd) checkCellFileExists(dir string) error {
	path := filepath.Join(dir, cellFileName)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) && e.next > 1 {
		return &DamageError{File: path, Reason: "the database file is missing, although this directory has held data"}
	}
	return nil
}

// checkLog returns a DamageError if the replayed log of the store nodeID ends before e.
func (e logEnd) checkLog(nodeID string, r replayResult) error {
	if e.nodeID != nodeID || r.last.next >= e.next {
		return nil
	}
	return &DamageError{
		File:   r.segments[len(r.segments)-1].path,
		Reason: fmt.Sprintf("the write-ahead log has lost its end: it has %d of the %d records that were on disk", r.last.next-1, e.next-1),
	}
}

// saveLogEnd records where the log ends now. A failure, such as a full disk, is only logged,
// because the previous record remains true. s.mu must be held.
func (s *disk) saveLogEnd() {
	e := logEnd{s.wal.nodeID, s.wal.next - s.wal.unsynced}
	if e == s.savedEnd {
		return
	}
	if err := durable.ReplaceFile(filepath.Join(s.dir, logEndFileName), []byte(e.line())); err != nil {
		s.log.Warn("cannot record where the write-ahead log ends; the next start would not detect the loss of its latest records", "err", err)
		return
	}
	s.savedEnd = e
}
