package storage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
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
	enc      *crdt.Encoder
	buf      []byte
	puts     []loggedCell // the cells of the latest batch
}

type segment struct {
	path  string
	first uint64
	size  int64
	last  int64 // offset of the last record found by Load, or of the end if there was none
}

// maxRetainedBuffer is the largest encoding buffer that is reused for the next commit.
const maxRetainedBuffer = 32 << 20

// startSegment creates a new last segment, and appends an end marker (a seal record) to
// the previous segment, if any. The marker tells Load that a later segment must exist,
// so that Load can detect its loss.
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
		seal := finishRecord(make([]byte, recordHeaderSize), recordSeal, l.next)
		if err := l.write(seal); err != nil {
			return l.abandon(f, path, err)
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

// append writes and syncs b as the next record, and adds it to dirty. It returns the
// record's size.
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
	l.buf = finishRecord(l.buf, recordBatch, l.next)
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
	if err := failpoint.Err("storage.log.before-sync"); err != nil {
		return err
	}
	err := l.file.Sync()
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

// A scanResult describes one segment after scan has read it.
type scanResult struct {
	header segmentHeader
	next   uint64 // sequence number that follows the last valid record
	last   int64  // offset of the last valid record, or of the end if there is none
	end    int64  // offset just past the last valid record
	torn   bool   // a partially written record follows the last valid one
	sealed bool
	blank  bool // the segment header was never completely written
}

// scan reads a segment and passes each batch's payload to visit, which must not retain it.
// It returns a DamageError for invalid content other than a torn tail.
func scan(f File, path string, visit func(record logRecord, payload []byte) error) (s scanResult, err error) {
	damage := func(format string, args ...any) (scanResult, error) {
		return s, &DamageError{File: path, Reason: fmt.Sprintf(format, args...)}
	}
	size, err := f.Size()
	if err != nil {
		return s, err
	}
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, size), 1<<20)
	head := make([]byte, segmentHeaderSize)
	n, err := io.ReadFull(r, head)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return s, err
	}
	var ok bool
	if s.header, ok = parseSegmentHeader(head[:n]); !ok {
		if n < segmentHeaderSize || allZero(head) {
			s.blank = true
			return s, nil
		}
		return damage("corrupt write-ahead log: segment header fails its checksum")
	}
	if s.header.version != formatVersion {
		return s, &DamageError{File: path, Cause: ErrFormat,
			Reason: fmt.Sprintf("format version %d is not supported; this version of meshkv reads format version %d", s.header.version, formatVersion)}
	}
	s.next, s.last, s.end = s.header.first, segmentHeaderSize, segmentHeaderSize
	var buf []byte
	for s.end < size {
		if s.sealed {
			return damage("corrupt write-ahead log: unexpected data after the end of the segment, at offset %d", s.end)
		}
		h, payload, err := readRecord(r, size-s.end, buf)
		if err != nil {
			return s, err
		}
		if payload == nil || h.seq != s.next {
			rest := make([]byte, size-s.end)
			if _, err := f.ReadAt(rest, s.end); err != nil && !errors.Is(err, io.EOF) {
				return s, err
			}
			torn, reason := tornTail(rest, s.end, s.next)
			if !torn {
				return damage("%s, at offset %d", reason, s.end)
			}
			s.torn = true
			return s, nil
		}
		switch {
		case h.kind == recordSeal && h.length == 0:
			s.sealed = true
		case h.kind == recordBatch:
			mask(payload, h.seq)
			if err := visit(logRecord{h.seq, s.end + recordHeaderSize}, payload); err != nil {
				return s, err
			}
			s.next++
		default:
			return damage("corrupt write-ahead log: log record of unknown kind %d, at offset %d", h.kind, s.end)
		}
		buf, s.last = payload, s.end
		s.end += h.size()
	}
	return s, nil
}

// readRecord reads one record from r. The argument left is the number of bytes that
// remain in r. The payload is nil if the record is invalid, and may reuse buf.
func readRecord(r *bufio.Reader, left int64, buf []byte) (h recordHeader, payload []byte, err error) {
	if left < recordHeaderSize {
		return h, nil, nil
	}
	head, err := r.Peek(recordHeaderSize)
	if err != nil {
		return h, nil, err
	}
	h, ok := parseRecordHeader(head)
	if !ok || h.size() > left {
		return h, nil, nil
	}
	if _, err := r.Discard(recordHeaderSize); err != nil {
		return h, nil, err
	}
	b := slices.Grow(buf[:0], int(h.length)+1)[:h.length+1]
	if _, err := io.ReadFull(r, b); err != nil {
		return h, nil, err
	}
	payload = b[:h.length]
	if b[h.length] != recordTrailer || checksum(payload) != h.crc {
		return h, nil, nil
	}
	return h, payload, nil
}

func allZero(b []byte) bool {
	for _, x := range b {
		if x != 0 {
			return false
		}
	}
	return true
}
