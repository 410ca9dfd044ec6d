package logstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

const (
	formatVersion = 1
	segmentMagic  = "mkvraft\n"
	// A segment header consists of the magic, format version u32, segment number u32,
	// store ID u64, file size u64 and checksum u32. It has a page to itself, which is
	// never rewritten.
	segmentHeadBytes = 8 + 4 + 4 + 8 + 8 + 4
	segmentHead      = 4096

	segmentSuffix = ".seg"
	tempSuffix    = ".new"

	// defaultSegmentBytes is the size of a segment, unless a commit needs a larger one.
	// A store's first segment is smaller, and each one is at most segmentGrowth times
	// the size of the previous, so a node with little data uses little disk.
	defaultSegmentBytes = 16 << 20
	firstSegmentBytes   = 1 << 20
	segmentGrowth       = 4
	// maxSegmentBytes is the largest file that is accepted as a segment. It fits all
	// groups with all their stable values, plus the largest commit.
	maxSegmentBytes = 512 << 20
	// chunkBytes is how much of a segment is read at a time, or zeroed between two syncs,
	// so that commits are not starved of disk access.
	chunkBytes = 1 << 20
	// zeroBytes is the size of the writes that zero a new segment. Linux caches a file in
	// units (folios) as large as the writes that filled it, and each later commit marks a
	// whole folio as dirty.
	zeroBytes = 32 << 10
	// sealBytes is the space reserved for the frame that ends a segment.
	sealBytes = 2 * 32
)

// A segment is one file of the journal. It is preallocated and filled with zeros, so an
// fdatasync only has to write the commit's own bytes and no metadata.
type segment struct {
	number     uint32
	path       string
	file       *os.File
	size       int64
	used       int64        // end of the last frame; owned by the writer while this segment is current
	lastFrame  int64        // offset of the last frame; set by replay
	torn       bool         // a torn commit follows the last frame; set by replay
	stateBytes atomic.Int64 // size of the leading state record; 0 while the segment is unused
	live       atomic.Int64 // total size of the live entries in this segment
}

// unused reports whether the segment has no frames yet.
func (seg *segment) unused() bool { return seg.used == segmentHead }

// fits reports whether the segment has space for a frame of n bytes plus the segment's
// end marker.
func (seg *segment) fits(n int64) bool { return seg.used+align(n, frameAlign)+sealBytes <= seg.size }

func segmentPath(dir string, number uint32) string {
	return filepath.Join(dir, fmt.Sprintf("%08x%s", number, segmentSuffix))
}

// createSegment durably creates an empty segment, replacing any unused segment with the
// same number. It writes a temporary file, and renames it once it is complete and
// synced. After storage.ErrFull, no file remains.
func createSegment(dir string, store uint64, number uint32, size int64, sync func(*os.File) error) (*segment, error) {
	path := segmentPath(dir, number)
	temp := path + tempSuffix
	f, err := os.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, wrapIfFull(err)
	}
	err = errors.Join(initSegmentFile(f, store, number, size, sync), f.Close()) // Windows cannot rename an open file
	if err == nil {
		failpoint.Hit("raftlog.segment.before-rename")
		err = os.Rename(temp, path)
	}
	if err != nil {
		_ = os.Remove(temp) // if this fails, the next Open removes the file
		return nil, wrapIfFull(err)
	}
	failpoint.Hit("raftlog.segment.after-rename")
	if err := durable.SyncDir(dir); err != nil {
		return nil, err
	}
	seg, _, err := openSegment(dir, number)
	return seg, err
}

// initSegmentFile writes a segment's header to f, fills the rest with zeros, and syncs it.
func initSegmentFile(f *os.File, store uint64, number uint32, size int64, sync func(*os.File) error) error {
	if err := durable.SimulateGrowth(f.Name()); err != nil {
		return err
	}
	if err := allocate(f, size); err != nil {
		return err
	}
	head := append(make([]byte, 0, segmentHeadBytes), segmentMagic...)
	head = binary.LittleEndian.AppendUint32(head, formatVersion)
	head = binary.LittleEndian.AppendUint32(head, number)
	head = binary.LittleEndian.AppendUint64(head, store)
	head = binary.LittleEndian.AppendUint64(head, uint64(size))
	head = binary.LittleEndian.AppendUint32(head, crc32.Checksum(head, castagnoli))
	chunk := make([]byte, min(size, zeroBytes))
	copy(chunk, head)
	for at := int64(0); at < size; at += int64(len(chunk)) {
		chunk = chunk[:min(size-at, int64(len(chunk)))]
		if _, err := f.WriteAt(chunk, at); err != nil {
			return err
		}
		if end := at + int64(len(chunk)); end%chunkBytes == 0 || end == size {
			if err := sync(f); err != nil {
				return err
			}
		}
		clear(chunk[:min(len(head), len(chunk))])
	}
	return nil
}

// openSegment opens the segment with the given number and verifies its header. It also
// returns the store ID from the header.
func openSegment(dir string, number uint32) (seg *segment, store uint64, err error) {
	path := segmentPath(dir, number)
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, 0, err
	}
	seg = &segment{number: number, path: path, file: f, used: segmentHead, lastFrame: segmentHead}
	store, err = seg.readHead()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return seg, store, nil
}

func (seg *segment) readHead() (store uint64, err error) {
	info, err := seg.file.Stat()
	if err != nil {
		return 0, err
	}
	if info.Size() < segmentHead || info.Size() > maxSegmentBytes {
		return 0, seg.damage("invalid file size for a Raft log segment: %d bytes", info.Size())
	}
	var head [segmentHeadBytes]byte
	if _, err := seg.file.ReadAt(head[:], 0); err != nil {
		return 0, err
	}
	body, sum := head[:segmentHeadBytes-checksumBytes], head[segmentHeadBytes-checksumBytes:]
	if string(body[:8]) != segmentMagic || crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(sum) {
		return 0, seg.damage("corrupt Raft log: segment header fails its checksum")
	}
	if v := binary.LittleEndian.Uint32(body[8:]); v != formatVersion {
		return 0, &storage.DamageError{File: seg.path, Cause: storage.ErrFormat,
			Reason: fmt.Sprintf("Raft log format version is %d, but this version of meshkv reads only %d", v, formatVersion)}
	}
	if n := binary.LittleEndian.Uint32(body[12:]); n != seg.number {
		return 0, seg.damage("corrupt Raft log segment: the file name does not match the header, which belongs to segment %d", n)
	}
	if size := binary.LittleEndian.Uint64(body[24:]); size != uint64(info.Size()) {
		return 0, seg.damage("corrupt Raft log segment: the file has %d bytes, but its header says %d", info.Size(), size)
	}
	seg.size = info.Size()
	return binary.LittleEndian.Uint64(body[16:]), nil
}

// read returns the segment's first n bytes. It reuses image if that is large enough.
func (seg *segment) read(image []byte, n int64) ([]byte, error) {
	if int64(cap(image)) < n {
		image = make([]byte, n)
	}
	image = image[:n]
	for at := int64(0); at < n; at += chunkBytes {
		if _, err := seg.file.ReadAt(image[at:min(at+chunkBytes, n)], at); err != nil {
			return nil, err
		}
	}
	return image, nil
}

// zeroTail overwrites any data after the last frame with zeros.
func (seg *segment) zeroTail() error {
	for at := seg.used; at < seg.size; at += chunkBytes {
		chunk := make([]byte, min(chunkBytes, seg.size-at))
		if _, err := seg.file.ReadAt(chunk, at); err != nil {
			return err
		}
		if leadingZeros(chunk) == int64(len(chunk)) {
			continue
		}
		clear(chunk)
		if _, err := seg.file.WriteAt(chunk, at); err != nil {
			return err
		}
	}
	return nil
}

// damage returns a storage.DamageError for this segment.
func (seg *segment) damage(format string, args ...any) error {
	return &storage.DamageError{File: seg.path, Reason: fmt.Sprintf(format, args...)}
}
