package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/oserr"
)

const (
	segmentPrefix = "wal-"
	segmentSuffix = ".log"
)

func segmentPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%016x%s", segmentPrefix, first, segmentSuffix))
}

// listSegments returns the first sequence number of each segment in dir, in ascending
// order.
func listSegments(dir string) ([]uint64, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var firsts []uint64
	for _, e := range entries {
		hex, ok := strings.CutPrefix(e.Name(), segmentPrefix)
		if !ok {
			continue
		}
		if hex, ok = strings.CutSuffix(hex, segmentSuffix); !ok || len(hex) != 16 {
			continue
		}
		first, err := strconv.ParseUint(hex, 16, 64)
		if err != nil {
			continue
		}
		firsts = append(firsts, first)
	}
	slices.Sort(firsts)
	return firsts, nil
}

// A wal is the writing side of the write-ahead log: a sequence of segments, of which
// only the last is appended to. It is not safe for concurrent use.
type wal struct {
	dir      string
	nodeID   string
	files    Files
	segments []segment // oldest first
	file     File      // the open last segment
	next     uint64    // sequence number of the next record
	unsynced uint64    // how many of the records before next may not be durable
	enc      *crdt.Encoder
	buf      []byte
	puts     []loggedCell // the cells of the latest batch
}

type segment struct {
	path  string
	first uint64
	size  int64
	tail  int64 // see scanResult.tail; set by Load
}

// maxRetainedBuffer is the largest encoding buffer that is reused for the next commit.
const maxRetainedBuffer = 32 << 20

// startSegment creates a new last segment, and appends an end marker (a seal record) to
// the previous segment, if any. The marker tells Load that a later segment must exist,
// so that Load can detect its loss. All records must be durable.
func (l *wal) startSegment() error {
	path := segmentPath(l.dir, l.next)
	f, err := l.files.Create(path)
	if err != nil {
		return wrapDiskFull(err)
	}
	if err := l.writeHeader(f); err != nil {
		return l.abandon(f, path, err)
	}
	if l.file != nil {
		failpoint.Hit("storage.segment.before-seal")
		seal := finishRecord(make([]byte, recordHeaderSize), recordSeal, l.next, syncMark{})
		if err := l.write(seal); err != nil {
			return l.abandon(f, path, err)
		}
		if err := syncSegment(l.file); err != nil {
			return errors.Join(err, f.Close())
		}
		if err := l.file.Close(); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	failpoint.Hit("storage.segment.after-seal")
	l.file = f
	l.releaseBuffer() // an idle store starts a segment too, and must not retain the buffer of a burst
	l.segments = append(l.segments, segment{path: path, first: l.next, size: segmentHeaderSize})
	return nil
}

// abandon closes a new segment that startSegment cannot use because of err. If the disk
// is full, it also removes the file, so that a retry can create it.
func (l *wal) abandon(f File, path string, err error) error {
	if closeErr := f.Close(); closeErr != nil || !errors.Is(err, ErrFull) {
		return errors.Join(err, closeErr)
	}
	if removeErr := errors.Join(l.files.Remove(path), l.files.SyncDir(l.dir)); removeErr != nil {
		return fmt.Errorf("%w: %w", ErrFailed, removeErr)
	}
	return err
}

// writeHeader writes the header of the new segment f and makes the file durable.
func (l *wal) writeHeader(f File) error {
	header := segmentHeader{version: formatVersion, nodeID: l.nodeID, first: l.next}.bytes()
	if _, err := f.Write(header); err != nil {
		return wrapDiskFull(err)
	}
	failpoint.Hit("storage.segment.before-sync")
	if err := f.Sync(); err != nil {
		return err
	}
	failpoint.Hit("storage.segment.after-sync")
	return l.files.SyncDir(l.dir)
}

// append writes b as the next record, without an fsync, and adds it to dirty. It returns
// the record's size.
func (l *wal) append(b *Batch, dirty *dirtySet) (int64, error) {
	if l.enc == nil {
		l.enc = crdt.NewEncoder()
	}
	l.enc.Reset(append(l.buf[:0], make([]byte, recordHeaderSize)...))
	l.puts = encodeBatch(l.enc, b, l.puts[:0])
	l.buf = l.enc.Bytes()
	if int64(len(l.buf)) > maxRecordBytes {
		n := len(l.buf)
		l.releaseBuffer()
		return 0, fmt.Errorf("%w: a batch of %d bytes is too large for one log record in the write-ahead log", ErrInvalid, n)
	}
	l.buf = finishRecord(l.buf, recordBatch, l.next, newSyncMark(l.unsynced))
	n := int64(len(l.buf))
	record, puts := logRecord{l.next, l.segments[len(l.segments)-1].size + recordHeaderSize}, l.puts
	err := l.write(l.buf)
	if cap(l.buf) > maxRetainedBuffer {
		l.releaseBuffer()
	}
	if err != nil {
		return 0, err
	}
	dirty.apply(b, record, puts)
	l.next++
	l.unsynced++
	return n, nil
}

// releaseBuffer drops the encoding buffers, and the encoder that also refers to one.
func (l *wal) releaseBuffer() { l.buf, l.enc, l.puts = nil, nil, nil }

func (l *wal) write(record []byte) error {
	if err := failpoint.Err("storage.log.before-write"); err != nil {
		return err
	}
	last := &l.segments[len(l.segments)-1]
	if _, err := l.file.Write(record); err != nil {
		if err = wrapDiskFull(err); errors.Is(err, ErrFull) { // remove any partially written record
			if truncErr := l.file.Truncate(last.size); truncErr != nil {
				return fmt.Errorf("%w: %w", ErrFailed, truncErr)
			}
		}
		return err
	}
	last.size += int64(len(record))
	return nil
}

// sync makes all records durable.
func (l *wal) sync() error {
	if l.unsynced == 0 {
		return nil
	}
	if err := syncSegment(l.file); err != nil {
		return err
	}
	l.unsynced = 0
	return nil
}

func syncSegment(f File) error {
	if err := failpoint.Err("storage.log.before-sync"); err != nil {
		return err
	}
	err := f.Sync()
	failpoint.Hit("storage.log.after-sync")
	return err
}

// wrapDiskFull wraps err in ErrFull if it means that the disk is full or the quota is
// exhausted.
func wrapDiskFull(err error) error {
	if oserr.DiskFull(err) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// size returns the total size of all segments, in bytes.
func (l *wal) size() (n int64) {
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// empty reports whether the log has no records to replay.
func (l *wal) empty() bool { return l.next == l.segments[0].first }

// release forgets the segments before sequence number seq, and returns their paths for
// deletion. seq must be the first sequence number of a segment.
func (l *wal) release(seq uint64) (paths []string) {
	for len(l.segments) > 1 && l.segments[0].first < seq {
		paths = append(paths, l.segments[0].path)
		l.segments = l.segments[1:]
	}
	return paths
}

func (l *wal) close() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err
}
