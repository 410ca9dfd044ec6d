package storage

import (
	"encoding/binary"
	"hash/crc32"
	"math"
)

// Constants of the log format, which the package documentation describes.
const (
	formatVersion = 1

	segmentHeaderSize = 64
	segmentMagic      = "meshkvW\n"
	nodeIDBytes       = 32 // the node ID is zero-padded to this length

	recordHeaderSize = 24
	recordMagic      = 0xC5
	recordTrailer    = 0xEE
	maxRecordBytes   = 1 << 31 // maximum payload size

	sectorSize = 512 // the unit that a disk is assumed to write atomically
)

// Record kinds.
const (
	recordBatch = 1
	recordSeal  = 2 // marks the end of a segment that has a successor
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// A recordHeader precedes each payload:
//
//	magic u8 | kind u8 | syncMark u16 | length u32 | seq u64 | payload crc u32 | header crc u32
type recordHeader struct {
	kind   byte
	length uint32
	seq    uint64
	crc    uint32
}

// size returns the size of the whole record on disk, including header and trailer.
func (h recordHeader) size() int64 { return recordHeaderSize + int64(h.length) + 1 }

// A syncMark states how much of the log was durable when its record was written. Versions before
// 0.6 sync each record before they write the next. They write the zero mark, and ignore it.
type syncMark struct {
	unsynced uint16 // how many earlier records were not durable; math.MaxUint16 means at least as many
}

func newSyncMark(unsynced uint64) syncMark { return syncMark{uint16(min(unsynced, math.MaxUint16))} }

// syncMarkOf returns the mark in a valid header.
func syncMarkOf(header []byte) syncMark { return syncMark{binary.LittleEndian.Uint16(header[2:])} }

// covers reports whether the record that is distance records before the marked one was durable.
func (m syncMark) covers(distance uint64) bool {
	return m.unsynced < math.MaxUint16 && distance > uint64(m.unsynced)
}

func (h recordHeader) put(b []byte, mark syncMark) {
	_ = b[recordHeaderSize-1]
	b[0], b[1] = recordMagic, h.kind
	binary.LittleEndian.PutUint16(b[2:], mark.unsynced)
	binary.LittleEndian.PutUint32(b[4:], h.length)
	binary.LittleEndian.PutUint64(b[8:], h.seq)
	binary.LittleEndian.PutUint32(b[16:], h.crc)
	binary.LittleEndian.PutUint32(b[20:], checksum(b[:20]))
}

// parseRecordHeader decodes the header at the start of b, and reports whether it is
// valid.
func parseRecordHeader(b []byte) (h recordHeader, ok bool) {
	if len(b) < recordHeaderSize || b[0] != recordMagic || binary.LittleEndian.Uint32(b[20:]) != checksum(b[:20]) {
		return recordHeader{}, false
	}
	h = recordHeader{
		kind:   b[1],
		length: binary.LittleEndian.Uint32(b[4:]),
		seq:    binary.LittleEndian.Uint64(b[8:]),
		crc:    binary.LittleEndian.Uint32(b[16:]),
	}
	return h, h.length <= maxRecordBytes
}

// finishRecord turns b, a payload preceded by space for the header, into a complete
// record.
func finishRecord(b []byte, kind byte, seq uint64, mark syncMark) []byte {
	payload := b[recordHeaderSize:]
	mask(payload, seq)
	recordHeader{kind: kind, length: uint32(len(payload)), seq: seq, crc: checksum(payload)}.put(b, mark)
	return append(b, recordTrailer)
}

// mask XORs payload with a pattern derived from seq; applying it again restores the
// payload. Masking keeps runs of zeros in user data from producing an all-zero sector,
// so that tornTail can treat such a sector as never written.
func mask(payload []byte, seq uint64) {
	x := seq + 0x9e3779b97f4a7c15 // splitmix64 finalizer
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x^x>>27)*0x94d049bb133111eb | 0x0101010101010101
	for len(payload) >= 8 {
		binary.LittleEndian.PutUint64(payload, binary.LittleEndian.Uint64(payload)^x)
		payload = payload[8:]
	}
	for i := range payload {
		payload[i] ^= byte(x >> (8 * i))
	}
}

// tornTail distinguishes a torn write from damage. A valid record with the sequence
// number seq was expected at the offset base of a segment. The slice rest holds the
// segment's bytes from that offset on. tornTail returns true if these bytes could be
// records that a crash kept from reaching the disk. Otherwise it
// returns a description of the damage.
//
// A crash can leave a short file or, after a power loss, unwritten sectors that read as
// zeros. A record of full length with wrong content is damage. So is an invalid
// record that the syncMark of a later one declares durable.
func tornTail(rest []byte, base int64, seq uint64) (torn bool, reason string) {
	for i := 1; i+recordHeaderSize <= len(rest); i++ {
		if rest[i] != recordMagic {
			continue
		}
		h, ok := parseRecordHeader(rest[i:])
		if ok && (h.seq == seq || h.seq > seq && syncMarkOf(rest[i:]).covers(h.seq-seq)) {
			return false, "corrupt write-ahead log: a log record that fails its checksum precedes a valid one, so a crash cannot explain the damage"
		}
	}
	if len(rest) < recordHeaderSize {
		return true, ""
	}
	h, ok := parseRecordHeader(rest)
	switch {
	case !ok && hasZeroSector(rest, base, recordHeaderSize):
		return true, ""
	case !ok:
		return false, "corrupt write-ahead log: record header fails its checksum"
	case h.seq != seq:
		return false, "corrupt write-ahead log: a log record is out of sequence"
	case h.size() > int64(len(rest)):
		return true, ""
	case hasZeroSector(rest[:h.size()], base, h.size()):
		return true, ""
	}
	return false, "corrupt write-ahead log: record fails its checksum"
}

// hasZeroSector reports whether at least one disk sector of b contains only zeros. It
// checks the sectors that overlap the first n bytes of b. The argument base is the file
// offset of b.
func hasZeroSector(b []byte, base, n int64) bool {
	for at := int64(0); at < n; {
		end := min(at+sectorSize-(base+at)%sectorSize, int64(len(b)))
		zero := true
		for _, x := range b[at:end] {
			if x != 0 {
				zero = false
				break
			}
		}
		if zero {
			return true
		}
		at = end
	}
	return false
}

// A segmentHeader starts each segment file:
//
//	magic [8] | version u32 | 0 u32 | node ID [32] | first seq u64 | 0 u32 | crc u32
type segmentHeader struct {
	version uint32
	nodeID  string
	first   uint64
}

func (h segmentHeader) bytes() []byte {
	b := make([]byte, segmentHeaderSize)
	copy(b, segmentMagic)
	binary.LittleEndian.PutUint32(b[8:], h.version)
	copy(b[16:16+nodeIDBytes], h.nodeID)
	binary.LittleEndian.PutUint64(b[48:], h.first)
	binary.LittleEndian.PutUint32(b[60:], checksum(b[:60]))
	return b
}

func parseSegmentHeader(b []byte) (h segmentHeader, ok bool) {
	if len(b) < segmentHeaderSize || string(b[:8]) != segmentMagic ||
		binary.LittleEndian.Uint32(b[60:]) != checksum(b[:60]) {
		return segmentHeader{}, false
	}
	id := b[16 : 16+nodeIDBytes]
	for len(id) > 0 && id[len(id)-1] == 0 {
		id = id[:len(id)-1]
	}
	return segmentHeader{
		version: binary.LittleEndian.Uint32(b[8:]),
		nodeID:  string(id),
		first:   binary.LittleEndian.Uint64(b[48:]),
	}, true
}
