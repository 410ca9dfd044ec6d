package undolog

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/binread"
	"github.com/meshkv/meshkv/internal/base/durable"
)

const (
	runBytes    = 4 << 20   // the memory in which a sorter sorts a run
	keptBytes   = 256 << 10 // the size of the runs that stay in memory
	readerBytes = 4 << 10   // the buffer of each run during a merge
	itemHeader  = 20        // block u64, index u32, key length u32, data length u32

	spillPrefix = "sort-"
)

// A Cursor identifies the change of one key in one record.
type Cursor struct {
	Position
	Key string
}

func byKey(a, b Cursor) int {
	if c := strings.Compare(a.Key, b.Key); c != 0 {
		return c
	}
	return b.compare(a.Position)
}

func newestFirst(a, b Cursor) int {
	return cmp.Or(b.compare(a.Position), strings.Compare(a.Key, b.Key))
}

// A sorter is an external merge sort of byte strings by their cursors. Items can be added between
// merges, and each merge continues where the last one has stopped.
type sorter struct {
	dir   string // for the temporary file
	order func(a, b Cursor) int
	err   error // the first error; the sorter then yields no more items

	encoder encoder // used by add, which would otherwise allocate one for each item

	items []item // the unsorted items
	data  []byte // their data
	runs  []*run
	kept  int      // the size of the runs in memory
	file  *os.File // holds the other runs
	size  int64    // of file

	heads   []*run // a heap of the runs that have items; empty outside a merge
	touched []*run // the runs that have advanced since the last call of commit
}

type item struct {
	Cursor
	start, end int // in sorter.data
}

// A run is a sorted sequence of items.
type run struct {
	source    io.ReaderAt
	committed int64 // the offset of the first item that has not been consumed for good
	end       int64

	// During a merge:
	reader   *bufio.Reader
	offset   int64  // of the head
	head     Cursor // the first item, whose data reader returns next
	dataSize int
	keyBuf   []byte
}

func (s *sorter) fail(err error) {
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("sort the history in a temporary file: %w", err)
	}
}

// add adds an item whose data encode writes.
func (s *sorter) add(c Cursor, encode func(*encoder)) {
	e := &s.encoder
	*e = encoder{b: s.data, last: previous{key: c.Key}}
	encode(e)
	s.items, s.data, e.b = append(s.items, item{c, len(s.data), len(e.b)}), e.b, nil
	if len(s.data)+len(s.items)*(cellOverhead/2+len(c.Key)) >= runBytes {
		s.endRun()
	}
}

func (s *sorter) endRun() {
	defer func() { s.items, s.data = s.items[:0], s.data[:0] }()
	if len(s.items) == 0 || s.err != nil {
		return
	}
	slices.SortFunc(s.items, func(a, b item) int { return s.order(a.Cursor, b.Cursor) })
	size := len(s.data)
	for _, it := range s.items {
		size += itemHeader + len(it.Key)
	}
	if s.kept+size <= keptBytes {
		b := bytes.NewBuffer(make([]byte, 0, size))
		s.writeRun(b)
		s.runs, s.kept = append(s.runs, &run{source: bytes.NewReader(b.Bytes()), end: int64(size)}), s.kept+size
		return
	}
	if s.file == nil {
		file, err := durable.CreateUnlinked(s.dir, spillPrefix)
		if s.fail(err); err != nil {
			return
		}
		s.file = file
	}
	s.writeRun(s.file)
	s.runs = append(s.runs, &run{source: s.file, committed: s.size, end: s.size + int64(size)})
	s.size += int64(size)
}

func (s *sorter) writeRun(to io.Writer) {
	w := bufio.NewWriterSize(to, min(len(s.data), 64<<10))
	var header [itemHeader]byte
	for _, it := range s.items {
		binary.BigEndian.PutUint64(header[:], it.Block)
		binary.BigEndian.PutUint32(header[8:], uint32(it.Index))
		binary.BigEndian.PutUint32(header[12:], uint32(len(it.Key)))
		binary.BigEndian.PutUint32(header[16:], uint32(it.end-it.start))
		w.Write(header[:])
		w.WriteString(it.Key)
		w.Write(s.data[it.start:it.end])
	}
	s.fail(w.Flush())
}

// merge starts a merge at the first item that has not been committed.
func (s *sorter) merge() {
	s.endRun()
	s.pause()
	for _, r := range s.runs {
		r.offset, r.reader = r.committed, bufio.NewReaderSize(io.NewSectionReader(r.source, r.committed, r.end-r.committed), readerBytes)
		if s.readHead(r) {
			s.heads = append(s.heads, r)
		}
	}
	heap.Init((*runHeap)(s))
}

// pause ends a merge, and releases the buffers.
func (s *sorter) pause() {
	s.items, s.data, s.heads, s.touched = nil, nil, nil, nil
	s.runs = slices.DeleteFunc(s.runs, func(r *run) bool {
		r.reader = nil
		return r.committed == r.end
	})
}

func (s *sorter) readHead(r *run) bool {
	if r.offset == r.end {
		return false
	}
	header, err := r.reader.Peek(itemHeader)
	if s.fail(err); err != nil {
		return false
	}
	r.head.Position = Position{binary.BigEndian.Uint64(header), int(binary.BigEndian.Uint32(header[8:]))}
	keySize := int(binary.BigEndian.Uint32(header[12:]))
	r.dataSize = int(binary.BigEndian.Uint32(header[16:]))
	r.reader.Discard(itemHeader)
	r.keyBuf = slices.Grow(r.keyBuf[:0], keySize)[:keySize]
	_, err = io.ReadFull(r.reader, r.keyBuf)
	s.fail(err)
	if r.head.Key != string(r.keyBuf) {
		r.head.Key = string(r.keyBuf)
	}
	return err == nil
}

// peek returns the cursor of the next item.
func (s *sorter) peek() (c Cursor, ok bool) {
	if len(s.heads) == 0 || s.err != nil {
		return Cursor{}, false
	}
	return s.heads[0].head, true
}

// pop consumes the item that peek has returned, and returns a decoder for its data.
func (s *sorter) pop() decoder {
	r := s.heads[0]
	data := make([]byte, r.dataSize)
	d := decoder{binread.New(data), previous{key: r.head.Key}}
	_, err := io.ReadFull(r.reader, data)
	s.fail(err)
	s.advance(r)
	return d
}

// skip is like pop, but discards the data.
func (s *sorter) skip() {
	r := s.heads[0]
	_, err := r.reader.Discard(r.dataSize)
	s.fail(err)
	s.advance(r)
}

// skipKey skips the next items that have the given key.
func (s *sorter) skipKey(key string) {
	for c, ok := s.peek(); ok && c.Key == key; c, ok = s.peek() {
		s.skip()
	}
}

func (s *sorter) advance(r *run) {
	if r.offset == r.committed {
		s.touched = append(s.touched, r)
	}
	if r.offset += int64(itemHeader + len(r.head.Key) + r.dataSize); s.readHead(r) {
		heap.Fix((*runHeap)(s), 0)
	} else {
		heap.Pop((*runHeap)(s))
	}
}

// commit keeps the consumed items out of later merges.
func (s *sorter) commit() {
	for _, r := range s.touched {
		r.committed = r.offset
	}
	s.touched = s.touched[:0]
}

func (s *sorter) close() {
	if s.file != nil {
		s.file.Close()
	}
}

// A runHeap is a sorter as a heap.Interface for its field heads.
type runHeap sorter

func (h *runHeap) Len() int           { return len(h.heads) }
func (h *runHeap) Less(i, j int) bool { return h.order(h.heads[i].head, h.heads[j].head) < 0 }
func (h *runHeap) Swap(i, j int)      { h.heads[i], h.heads[j] = h.heads[j], h.heads[i] }
func (h *runHeap) Push(r any)         { h.heads = append(h.heads, r.(*run)) }

func (h *runHeap) Pop() any {
	h.heads = h.heads[:len(h.heads)-1]
	return nil
}
