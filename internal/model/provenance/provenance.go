// Package provenance records which writes the keys in the backup of an eventual keyspace stand for. It is pure.
//
// A restore writes the keys under new dots. To a replica from before the restore, those are merely
// concurrent writes, so it would bring back everything that was deleted or overwritten while it was down.
// The provenance lets the restored replica supersede the original writes. docs/design/replicas.md has the design.
//
// The encoding is a sequence of records, so encodings can be concatenated. A record is its kind and its
// fields, in the encoding of package crdt.
package provenance

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// format is the first field of a summary.
const format = 1

// The kinds of records.
const (
	recordOmitted  = iota + 1 // a dot
	recordCounter             // a key and its adds
	recordSummary             // the format, the generation, the horizon and the seen dots
	recordTooLarge            // no fields; it takes the place of the summary
)

// MaxChunk limits the records that accompany one batch of changes, and those that follow the last.
const MaxChunk = 1 << 20

// TooLarge ends a provenance that has exceeded a size limit, and so is unusable.
const TooLarge = string(rune(recordTooLarge))

// ErrTooLarge is returned for a provenance that ends with [TooLarge].
var ErrTooLarge = errors.New("the record of the original writes exceeds its size limit")

// The values of Call.Key for client.OpSupersede. Call.Value holds encoded [Records] with a summary.
const (
	// Prepare precedes the restore of the keys, and returns whether the keyspace lacks the provenance. It
	// takes [Summary.Outline].
	Prepare = "prepare"
	// Joined returns whether the keyspace has cells from the writers in the backup. It takes [Summary.Outline].
	Joined = "joined"
	// Apply follows a complete restore of the keys. It takes the results of [Pages], in order.
	Apply = "apply"
)

// Records is a part of a provenance.
type Records struct {
	// Omitted lists the live cells that the restored keys do not replace, such as ephemeral values.
	Omitted  []crdt.Dot
	Counters []Counter
	Summary  *Summary // nil except in the last part
}

// A Counter lists the adds that the saved value of a counter accounts for.
type Counter struct {
	Key  string
	Adds reversal.Set
}

// A Summary describes the replica from which a backup was taken.
type Summary struct {
	Generation uint64 // of the keyspace; dots are unique only within one generation
	Horizon    crdt.Inc
	Seen       crdt.Dots
}

// Outline returns s with only the last dot of each writer.
func (s Summary) Outline() *Summary {
	var last crdt.Dots
	for i, sp := range s.Seen {
		if i+1 == len(s.Seen) || s.Seen[i+1].Inc != sp.Inc {
			last = append(last, crdt.Span{Inc: sp.Inc, Lo: sp.Hi, Hi: sp.Hi})
		}
	}
	s.Seen = last
	return &s
}

// Append appends the encoding of r to b.
func (r *Records) Append(b []byte) []byte {
	var e crdt.Encoder
	e.Reset(b)
	for _, d := range r.Omitted {
		e.Uint(recordOmitted)
		e.Dot(d)
	}
	for _, c := range r.Counters {
		e.Uint(recordCounter)
		e.Str(c.Key)
		e.Bin(reversal.AppendReverted(nil, c.Adds))
	}
	if s := r.Summary; s != nil {
		e.Uint(recordSummary)
		e.Uint(format)
		e.Uint(s.Generation)
		e.Uint(uint64(s.Horizon))
		e.Dots(s.Seen)
	}
	return e.Bytes()
}

// Decode is the inverse of [Records.Append].
func Decode(b []byte) (r Records, err error) {
	d := crdt.NewDecoder()
	for d.Reset(b); d.Len() > 0 && err == nil; {
		err = r.decodeRecord(d)
	}
	return r, err
}

var errFormat = errors.New("the record of the original writes is damaged, or needs a newer meshkv")

func (r *Records) decodeRecord(d *crdt.Decoder) error {
	kind, err := d.Uint()
	switch {
	case err != nil:
	case kind == recordOmitted:
		var dot crdt.Dot
		dot, err = d.Dot()
		r.Omitted = append(r.Omitted, dot)
	case kind == recordCounter:
		key, keyErr := d.Str(crdt.MaxKeyBytes)
		encoded, addsErr := d.Shared(d.Len())
		adds, ok := reversal.DecodeReverted(encoded)
		if keyErr != nil || addsErr != nil || !ok {
			return errFormat
		}
		r.Counters = append(r.Counters, Counter{key, adds})
	case kind == recordSummary:
		if number, err := d.Uint(); err != nil || number != format {
			return errFormat
		}
		generation, generationErr := d.Uint()
		horizon, horizonErr := d.Uint()
		seen, seenErr := d.Dots(d.Len())
		r.Summary, err = &Summary{generation, crdt.Inc(horizon), seen}, errors.Join(generationErr, horizonErr, seenErr)
	case kind == recordTooLarge:
		return ErrTooLarge
	default:
		return errFormat
	}
	if err != nil {
		return fmt.Errorf("%w: %v", errFormat, err)
	}
	return nil
}

// Limits of a page, which must fit in a request.
const (
	pageCounters = 1024
	pageBytes    = 256 << 10 // a page of counters ends at this size
	pageSpans    = 1 << 15
)

// Pages turns the parts of a provenance, whose summary is s, into encoded requests for [Apply]. The
// counters come first, and the last dot and the horizon last, so [Prepare] detects an interruption. The
// iteration ends after the first error.
func Pages(s *Summary, parts iter.Seq2[Records, error]) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		var omitted []crdt.Dot
		var page []byte
		counters := 0
		send := func(seen crdt.Dots, horizon crdt.Inc) bool {
			full := (&Records{Summary: &Summary{s.Generation, horizon, seen}}).Append(page)
			page, counters = nil, 0
			return yield(full, nil)
		}
		for part, err := range parts {
			if err != nil {
				yield(nil, err)
				return
			}
			omitted = append(omitted, part.Omitted...)
			for one := range slices.Chunk(part.Counters, 1) {
				page = (&Records{Counters: one}).Append(page)
				if counters++; (counters == pageCounters || len(page) >= pageBytes) && !send(nil, 0) {
					return
				}
			}
		}
		superseded, horizon := s.without(omitted)
		for ; len(superseded) > pageSpans; superseded = superseded[pageSpans:] {
			if !send(superseded[:pageSpans], 0) {
				return
			}
		}
		send(superseded, horizon)
	}
}

// without returns the seen dots except omitted, and a horizon that retires no writer of an omitted dot.
func (s *Summary) without(omitted []crdt.Dot) (rest crdt.Dots, horizon crdt.Inc) {
	except, listed := crdt.NewClock(), crdt.NewClock()
	except.AddAll(crdt.DotsOf(omitted...))
	rest, horizon = except.Missing(s.Seen), s.Horizon
	listed.AddAll(rest)
	for inc := range except.All() {
		if listed.Entry(inc).Max() == 0 {
			horizon = min(horizon, inc)
		}
	}
	return rest, horizon
}
