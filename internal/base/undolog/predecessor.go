package undolog

import (
	"context"
	"math"
	"slices"
)

// This file continues a scan in the log of a removed keyspace; see Query.Predecessor.
//
// Each generation of a keyspace numbers its writes from the start, so a dot may occur in both logs. That
// does not confuse a timeline, because a key has no cells between the removal and the restore.

// predecessorBlock is the Position.Block of all records of a predecessor. It is below every segment.
const predecessorBlock = 1

// InPredecessor reports whether s was made before or by the removal; see Query.Predecessor.
func (s *Step) InPredecessor() bool { return s.Block == predecessorBlock }

// IsRemoval reports whether [Log.AppendRemoval] has recorded s. No other delete has a node, but neither
// a writer nor a revision.
func (s *Step) IsRemoval() bool {
	return len(s.Added) == 0 && s.Writer == 0 && s.Revision == 0 && s.Author.Node != ""
}

// readPredecessor sorts the predecessor's changes of the keys that match, unless it has done so before.
func (sc *scan) readPredecessor(ctx context.Context, match func(key string) bool) error {
	l := sc.query.Predecessor
	if l == nil || sc.predecessorRead {
		return nil
	}
	sc.predecessorRead = true
	snap, err := l.snapshot()
	if err != nil {
		return err
	}
	p := Position{predecessorBlock, math.MaxInt32}
	return l.backward(ctx, snap, nil, func(_ Position, r *record) bool {
		if r.at <= sc.query.AtMs {
			return false
		}
		p.Index--
		sc.add(p, r, sc.erasures[1], match)
		return true
	})
}

// joinCoverage returns the coverage of both logs, given that of the scan's own.
func (sc *scan) joinCoverage(ctx context.Context, own Coverage) (Coverage, error) {
	q := sc.query
	q.Predecessor = nil
	c, err := sc.query.Predecessor.coverage(ctx, q)
	c.Delayed = c.Delayed || own.Delayed
	c.Late, c.Repaired, c.LastMs = c.Late+own.Late, c.Repaired+own.Repaired, max(c.LastMs, own.LastMs)
	c.addGaps(own.WithoutStart().Gaps, q.AtMs)
	return c, err
}

// WithoutStart returns c without the gap before the start of the log, for a log that continues another.
func (c Coverage) WithoutStart() Coverage {
	gaps := slices.DeleteFunc(slices.Clone(c.Gaps), func(g Gap) bool { return g.FromMs == 0 && g.ToMs == c.FromMs })
	c.Gap, c.Gaps, c.Whole = "", nil, false
	c.addGaps(gaps, math.MinInt64)
	return c
}

// Continuing returns c for a log that continues one with the given reach, in a read of the changes after atMs.
func (c Coverage) Continuing(earlier Reach, atMs int64) Coverage {
	gaps := slices.Concat(earlier.Gaps, c.WithoutStart().Gaps)
	if !earlier.Whole {
		gaps = append(gaps, earlier.Start)
	}
	c.Gap, c.Gaps, c.Whole, c.FromMs = "", nil, false, earlier.Start.ToMs
	c.addGaps(gaps, atMs)
	return c
}

// gaps returns the gaps that the timelines of the scan cross, oldest first.
func (sc *scan) gaps() []Gap {
	reach, _ := sc.log.Reach()
	gaps := reach.Gaps
	if l := sc.query.Predecessor; l != nil {
		earlier, _ := l.Reach()
		if !reach.Whole { // a key may have been written before the log started
			snap, _ := l.snapshot() // readPredecessor reports the error
			earlier.Gaps = append(earlier.Gaps, Gap{FromMs: snap.lastAt, ToMs: reach.Start.ToMs})
		}
		gaps = append(earlier.Gaps, gaps...)
	}
	gaps = slices.DeleteFunc(gaps, func(g Gap) bool { return g.ToMs <= sc.query.AtMs })
	for i := range gaps {
		gaps[i].FromMs = max(gaps[i].FromMs, sc.query.AtMs)
	}
	return gaps
}

// reads reports whether the scan reads the records of l.
func (sc *scan) reads(l *Log) bool { return sc.log == l || sc.query.Predecessor == l }
