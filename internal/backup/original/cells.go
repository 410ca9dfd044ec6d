package original

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/crdt"
)

// cellsFormat is the first line of a file of cells. Frames of package wire follow. The payload of each
// is its sequence number, its kind, and values in the encoding of package crdt.
const cellsFormat = "meshkv-cells/1\n"

// The kinds of frames, in the order in which a file has them.
const (
	frameClock = iota + 1 // the replica's version vector
	frameCells            // cells, sorted by key
	frameLive             // some of the dots of the replica's cells, including those that the file omits
	frameEnd              // nothing; without it the file is truncated
)

const (
	frameBytes = 256 << 10 // a frame of cells ends at this size
	frameSpans = 8192      // of a frame of dots
	maxFrame   = 1<<24 - 1
)

var errDamaged = errors.New("the file of cells is damaged")

// A frameWriter writes a file of cells. It keeps its first error.
type frameWriter struct {
	to   io.Writer
	enc  *crdt.Encoder // the payload of the next frame, after its kind
	next uint64
	err  error
}

func (w *frameWriter) flush(kind uint64) {
	b, at := wire.OpenFrame(nil)
	b = wire.AppendUint(wire.AppendUint(b, w.next), kind)
	b = append(b, w.enc.Bytes()...)
	w.enc.Reset(w.enc.Bytes()[:0])
	w.next++
	if w.err == nil {
		_, w.err = w.to.Write(wire.SealFrame(b, at))
	}
}

// write writes a file with the cells for which keep returns true. It calls live after the last cell.
func write(to io.Writer, clock *crdt.Clock, cells iter.Seq2[*crdt.Cell, error], keep func(*crdt.Cell) bool, live func() crdt.Dots) error {
	w := frameWriter{to: to, enc: crdt.NewEncoder()}
	_, w.err = io.WriteString(to, cellsFormat)
	w.enc.Clock(clock)
	w.flush(frameClock)
	for c, err := range cells {
		if err != nil || w.err != nil {
			return errors.Join(err, w.err)
		}
		if keep(c) {
			w.enc.Cell(c)
		}
		if w.enc.Len() >= frameBytes {
			w.flush(frameCells)
		}
	}
	w.flush(frameCells)
	for dots := range slices.Chunk(live(), frameSpans) {
		w.enc.Dots(dots)
		w.flush(frameLive)
	}
	w.flush(frameEnd)
	return w.err
}

// WriteCells writes the state of a replica. nextKey returns the cells of each key in order, and then
// none. The file omits ephemeral cells, and those in seen.
func WriteCells(to io.Writer, clock *crdt.Clock, nextKey func() []*crdt.Cell, seen *crdt.Clock) error {
	var live []crdt.Dot
	all := func(yield func(*crdt.Cell, error) bool) {
		for cells := nextKey(); len(cells) > 0; cells = nextKey() {
			for _, c := range cells {
				live = append(live, c.Dot)
				if !yield(c, nil) {
					return
				}
			}
		}
	}
	keep := func(c *crdt.Cell) bool { return !c.Ephemeral() && !seen.Contains(c.Dot) }
	return write(to, clock, all, keep, func() crdt.Dots {
		slices.SortFunc(live, crdt.Dot.Compare)
		return crdt.DotsOf(live...)
	})
}

// A Replica is a file of cells that [ReadCells] has verified.
type Replica struct {
	r     io.ReaderAt
	clock *crdt.Clock
	live  crdt.Dots
}

// A frame is valid until the next one is read.
type frame struct {
	kind uint64
	*crdt.Decoder
}

// frames yields the frames of a file, up to its end or the first error.
func frames(r io.ReaderAt) iter.Seq2[frame, error] {
	return func(yield func(frame, error) bool) {
		in := bufio.NewReader(io.NewSectionReader(r, 0, math.MaxInt64))
		if line, _ := in.Peek(len(cellsFormat)); string(line) != cellsFormat {
			yield(frame{}, fmt.Errorf("%w, or has a format that this version cannot read", errDamaged))
			return
		}
		_, _ = in.Discard(len(cellsFormat)) // cannot fail after Peek
		f := frame{Decoder: crdt.NewDecoder()}
		var buf []byte
		for next := uint64(0); f.kind != frameEnd; next++ {
			var err error
			if buf, err = wire.ReadFrame(in, buf[:0], maxFrame); err != nil {
				yield(f, fmt.Errorf("%w: %v", errDamaged, err))
				return
			}
			f.Reset(buf)
			number, numberErr := f.Uint()
			f.kind, err = f.Uint()
			if errors.Join(numberErr, err) != nil || number != next {
				yield(f, errDamaged)
				return
			}
			if !yield(f, nil) {
				return
			}
		}
	}
}

// ReadCells verifies a file of cells. r must stay open while the result is in use.
func ReadCells(r io.ReaderAt) (*Replica, error) {
	replica := &Replica{r: r}
	for f, err := range frames(r) {
		switch {
		case err != nil:
		case f.kind == frameClock:
			replica.clock, err = f.Clock(f.Len())
		case f.kind == frameLive:
			var dots crdt.Dots
			dots, err = f.Dots(f.Len())
			replica.live = append(replica.live, dots...)
		}
		if err != nil {
			return nil, err
		}
	}
	if replica.clock == nil {
		return nil, errDamaged
	}
	return replica, nil
}

// cells yields the cells in the order of their keys, up to the first error.
func (r *Replica) cells(yield func(*crdt.Cell, error) bool) {
	for f, err := range frames(r.r) {
		if err != nil {
			yield(nil, err)
			return
		}
		for f.kind == frameCells && f.Len() > 0 {
			c, err := f.Cell()
			if !yield(c, err) || err != nil {
				return
			}
		}
	}
}

// WriteWithout writes the file again, without the cells of a key. That does not count as a delete, so
// [Merge] takes the key from the other files.
func (r *Replica) WriteWithout(to io.Writer, key string) error {
	return write(to, r.clock, r.cells, func(c *crdt.Cell) bool { return c.Key != key }, func() crdt.Dots { return r.live })
}
