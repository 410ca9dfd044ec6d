package storage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
)

// A scanResult describes one segment after scan has read it.
type scanResult struct {
	header segmentHeader
	next   uint64 // sequence number that follows the last valid record
	tail   int64  // offset of the first record that no later syncMark covers, or of the end if there is no record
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
	s.next, s.tail, s.end = s.header.first, segmentHeaderSize, segmentHeaderSize
	var buf []byte
	var uncovered []int64 // the offsets of the records from s.tail on
	for s.end < size {
		if s.sealed {
			return damage("corrupt write-ahead log: unexpected data after the end of the segment, at offset %d", s.end)
		}
		h, mark, payload, err := readRecord(r, size-s.end, buf)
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
		uncovered = append(uncovered, s.end)
		for mark.covers(uint64(len(uncovered) - 1)) {
			uncovered = uncovered[1:]
		}
		buf, s.tail = payload, uncovered[0]
		s.end += h.size()
	}
	return s, nil
}

// readRecord reads one record from r. The argument left is the number of bytes that
// remain in r. The payload is nil if the record is invalid, and may reuse buf.
func readRecord(r *bufio.Reader, left int64, buf []byte) (h recordHeader, mark syncMark, payload []byte, err error) {
	if left < recordHeaderSize {
		return h, mark, nil, nil
	}
	head, err := r.Peek(recordHeaderSize)
	if err != nil {
		return h, mark, nil, err
	}
	h, ok := parseRecordHeader(head)
	if !ok || h.size() > left {
		return h, mark, nil, nil
	}
	mark = syncMarkOf(head)
	if _, err := r.Discard(recordHeaderSize); err != nil {
		return h, mark, nil, err
	}
	b := slices.Grow(buf[:0], int(h.length)+1)[:h.length+1]
	if _, err := io.ReadFull(r, b); err != nil {
		return h, mark, nil, err
	}
	payload = b[:h.length]
	if b[h.length] != recordTrailer || checksum(payload) != h.crc {
		return h, mark, nil, nil
	}
	return h, mark, payload, nil
}

func allZero(b []byte) bool {
	for _, x := range b {
		if x != 0 {
			return false
		}
	}
	return true
}
