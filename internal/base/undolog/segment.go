package undolog

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/meshkv/meshkv/internal/base/binread"
)

// A log is a directory with a state file and consecutively numbered segments. The name of a
// segment holds its number and the time after which its records start. Its content is a sequence
// of frames:
//
//	length of the body u32, CRC-32C of the body u32 (both big-endian)
//	body: flags, [root, writes, horizon if frameEnd is set], records…
//
// The last frame of a segment has frameSeal, unless the segment is the log's last.
const (
	format        = 2
	segmentFormat = "%016x-%d.seg"

	frameEnd  = 1 // the frame has the fingerprint of the replica after its last record
	frameSeal = 2

	frameHeader = 8
	frameBytes  = 64 << 10 // a frame ends with the record that exceeds this size
	// maxSegmentBytes is the size at which a segment is sealed. A segment is the unit of eviction,
	// and is read into memory as a whole.
	maxSegmentBytes = 1 << 20
	// firstSegment leaves room for the older segments that a log inherits.
	firstSegment = 1 << 32
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A segment describes a file of a log.
type segment struct {
	number uint64
	since  int64 // the time of the last record before the segment
	size   int64
	// regularFrom is the time of the earliest record if the segment is sealed, and is known to have
	// only records that [Coverage] can ignore. Otherwise it is 0.
	regularFrom int64
}

func (s segment) name() string { return fmt.Sprintf(segmentFormat, s.number, s.since) }

func parseSegment(name string) (s segment, ok bool) {
	_, err := fmt.Sscanf(name, segmentFormat, &s.number, &s.since)
	return s, err == nil && s.name() == name
}

// diskBytes estimates the disk space of s.
func (s segment) diskBytes() int64 { return (s.size + 4095) &^ 4095 }

// A frame is a run of records that are written together.
type frame struct {
	flags   uint64
	end     fingerprint
	records []record
	damaged bool // the frame stands for unreadable bytes
}

func (f *frame) appendTo(b []byte) []byte {
	start := len(b)
	e := encoder{b: append(b, make([]byte, frameHeader)...)}
	if e.uint(f.flags); f.flags&frameEnd != 0 {
		e.uint(f.end.Root)
		e.uint(f.end.Writes)
		e.uint(f.end.Horizon)
	}
	for i := range f.records {
		e.record(&f.records[i])
	}
	body := e.b[start+frameHeader:]
	binary.BigEndian.PutUint32(e.b[start:], uint32(len(body)))
	binary.BigEndian.PutUint32(e.b[start+4:], crc32.Checksum(body, castagnoli))
	return e.b
}

// decodeFrames decodes a segment. It also returns the offset after the last intact frame.
func decodeFrames(b []byte) (frames []frame, intact int) {
	for offset := 0; offset < len(b); {
		rest, size := b[offset:], uint32(0)
		if len(rest) > frameHeader {
			size = binary.BigEndian.Uint32(rest)
		}
		if size == 0 || int64(size) > int64(len(rest)-frameHeader) {
			return append(frames, frame{damaged: true}), intact
		}
		offset += frameHeader + int(size)
		f := decodeFrame(rest[frameHeader:][:size], binary.BigEndian.Uint32(rest[4:]))
		if frames = append(frames, f); !f.damaged {
			intact = offset
		}
	}
	return frames, intact
}

func decodeFrame(body []byte, checksum uint32) (f frame) {
	if crc32.Checksum(body, castagnoli) != checksum {
		return frame{damaged: true}
	}
	d := decoder{Reader: binread.New(body)}
	if f.flags = d.Uvarint(); f.flags&frameEnd != 0 {
		f.end = fingerprint{d.Uvarint(), d.Uvarint(), d.Uvarint()}
	}
	for d.Len() > 0 {
		f.records = append(f.records, d.record())
	}
	if d.Failed() {
		return frame{damaged: true}
	}
	return f
}

func sealed(frames []frame) bool {
	return len(frames) > 0 && frames[len(frames)-1].flags&frameSeal != 0
}

// regularFrom returns the value of segment.regularFrom for a sealed segment.
func regularFrom(records []record) int64 {
	from := int64(math.MaxInt64)
	for i := range records {
		if !records[i].regular() {
			return 0
		}
		from = min(from, records[i].at)
	}
	if len(records) == 0 {
		return 0
	}
	return from
}

// regular reports whether the change has reached the replica without delay.
func (r *record) regular() bool { return r.flags == 0 && r.delay <= lateMs }

// splitFrames distributes records over frames of about frameBytes. It splits a larger record
// between its keys. There is at least one frame.
func splitFrames(records []record) (frames []frame) {
	start, size := 0, 0
	for i := range records {
		n := records[i].size()
		if _, single := records[i].onlyKey(); n > 4*frameBytes && !single {
			frames = append(append(frames, frame{records: records[start:i]}), splitRecord(&records[i])...)
			start, size = i+1, 0
		} else if size += n; size >= frameBytes {
			frames = append(frames, frame{records: records[start : i+1]})
			start, size = i+1, 0
		}
	}
	return append(frames, frame{records: records[start:]})
}

func splitRecord(r *record) (frames []frame) {
	size := frameBytes
	r.byKey(anyKey, func(_ string, part *record) {
		// Of a key that is itself too large, the removed cells come in several records. They must
		// not precede the added ones, in case a cell is both.
		added, removed := part.added, part.removed
		for len(added)+len(removed) > 0 {
			if size >= frameBytes {
				next := *r
				next.removed, next.added = nil, nil
				frames, size = append(frames, frame{records: []record{next}}), 0
			}
			last := &frames[len(frames)-1].records[0]
			for ; len(added) > 0 && size < 4*frameBytes; added = added[1:] {
				last.added, size = append(last.added, added[0]), size+cellOverhead/4+len(added[0].key)
			}
			for ; len(added) == 0 && len(removed) > 0 && size < 4*frameBytes; removed = removed[1:] {
				last.removed, size = append(last.removed, removed[0]), size+sizeOf(removed[0])
			}
		}
	})
	return frames
}
