package provenance

import (
	"errors"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

// applied returns the dots and the horizon that the pages of an encoded provenance add to a clock.
func applied(t *testing.T, encoded string) (dots crdt.Dots, horizon crdt.Inc, pages int) {
	t.Helper()
	all, err := Decode([]byte(encoded))
	if err != nil {
		t.Fatal(err)
	}
	for b, err := range Pages(all.Summary, func(yield func(Records, error) bool) { yield(all, nil) }) {
		page, decodeErr := Decode(b)
		if err := errors.Join(err, decodeErr); err != nil || horizon != 0 {
			t.Fatalf("got error %v, and a page after the horizon %d", err, horizon)
		}
		dots, horizon, pages = append(dots, page.Summary.Seen...), page.Summary.Horizon, pages+1
	}
	return dots, horizon, pages
}

func newRecorder(horizon crdt.Inc, seen, pending crdt.Dots) *Recorder {
	clock := crdt.NewClock()
	clock.AddAll(seen)
	clock.Set(0, crdt.Entry{Prefix: uint64(horizon)})
	return NewRecorder(0, clock, pending, func(res *crdt.Resolution, c *crdt.Cell) bool { return res.Visible(c, 1, crdt.OwnerAlive) == crdt.Shown })
}

func addValue(r *Recorder, inc crdt.Inc, seq uint64, flags crdt.Flags) {
	r.AddKey([]*crdt.Cell{{Key: "k", Kind: crdt.KindRegister, Dot: crdt.Dot{Inc: inc, Seq: seq}, Flags: flags}})
}

func TestPagesOmitWhatIsNotRestored(t *testing.T) {
	r := newRecorder(50, crdt.Dots{{Inc: 10, Lo: 1, Hi: 3}, {Inc: 20, Lo: 1, Hi: 1}}, crdt.Dots{{Inc: 60, Lo: 7, Hi: 7}})
	addValue(r, 10, 2, crdt.FlagEphemeral)
	addValue(r, 20, 1, crdt.FlagEphemeral) // the horizon must not retire its writer
	addValue(r, 70, 9, 0)                  // provisional
	want := crdt.Dots{{Inc: 10, Lo: 1, Hi: 1}, {Inc: 10, Lo: 3, Hi: 3}, {Inc: 60, Lo: 7, Hi: 7}, {Inc: 70, Lo: 9, Hi: 9}}
	if dots, horizon, _ := applied(t, r.Take()+r.Finish()); !slices.Equal(dots, want) || horizon != 20 {
		t.Errorf("got %v and horizon %d, want %v and 20", dots, horizon, want)
	}
}

func TestManyOmittedCells(t *testing.T) {
	const cells = MaxChunk / 4
	record := func(batch int) (encoded string) {
		r := newRecorder(5, crdt.Dots{{Inc: 10, Lo: 1, Hi: 2 * cells}}, nil)
		for i := range cells {
			addValue(r, 10, uint64(2*i+1), crdt.FlagEphemeral)
			if i%batch == 0 {
				encoded += r.Take()
			}
		}
		return encoded + r.Finish()
	}
	if dots, horizon, pages := applied(t, record(pageSpans)); dots.Len() != cells || horizon != 5 || pages != cells/pageSpans {
		t.Errorf("got %d dots and horizon %d in %d pages", dots.Len(), horizon, pages)
	}
	if _, err := Decode([]byte(record(cells))); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v for one chunk, want ErrTooLarge", err)
	}
}
