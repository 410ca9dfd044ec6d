package crdt

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
)

// Cell paths of a counter.
const (
	totalPrefix  = "t" // prefix of the path of a writer's running total; a 16-byte ID follows (see chain)
	baselinePath = "b" // path of the cell that stores the totals at the last reset
)

// A chain is a series of adds that one incarnation makes to a counter. The adds share a
// single cell, which holds their running total. A chain is identified by the dot of its
// first add, and its total only grows.
//
// An incarnation ends its chain and starts a new one in two cases:
//   - The chain's cell has been removed.
//   - The incarnation has rejoined the keyspace, and may be missing its own earlier
//     writes.
//
// The alternative, one cell per add, would turn a million adds into a million cells. If
// two nodes compacted those cells concurrently, the adds would be counted twice.
type chain Dot

// path returns the path of the cell that holds the running total of c's adds.
func (c chain) path() string {
	return string(binary.BigEndian.AppendUint64([]byte(actorPath(totalPrefix, c.Inc)), c.Seq))
}

// parseChainPath is the inverse of chain.path.
func parseChainPath(path string) (c chain, ok bool) {
	if len(path) != len(totalPrefix)+16 || path[:len(totalPrefix)] != totalPrefix {
		return chain{}, false
	}
	v := varintReader{[]byte(path[len(totalPrefix):])}
	return chain{Inc(v.fixed()), v.fixed()}, true
}

// chainOf returns the chain whose running total or increment is stored at path.
func chainOf(path string) (c chain, ok bool) {
	if c, ok = parseChainPath(path); !ok {
		_, c, ok = parseIncrementPath(path)
	}
	return c, ok
}

func actorPath(prefix string, inc Inc) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefix), uint64(inc)))
}

// A total holds the sums of the increments and of the decrements in one writer's series
// of adds (a [chain]).
type total struct{ plus, minus uint64 }

// max merges two totals of the same chain. Totals only grow, so the result is the later
// one.
func (t total) max(o total) total { return total{max(t.plus, o.plus), max(t.minus, o.minus)} }

func (t total) append(b []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, t.plus), t.minus)
}

// overflowCheckThreshold is the running total at which CounterAdd starts to check for
// overflow. The check sums the totals of all incarnations, and costs more than the add
// itself. A counter with a single writer cannot overflow below this threshold.
const overflowCheckThreshold = 1 << 62

// CounterAdd adds delta, which may be negative, to a PN-counter. No add is lost or
// counted twice, except as documented at CounterReset. It returns ErrRange if the value
// would overflow an int64; that is checked only once this incarnation's own total has
// reached 2^62.
//
// See Shapiro et al. 2011, "A comprehensive study of Convergent and Commutative
// Replicated Data Types", §3.1.3.
func (d *Draft) CounterAdd(key string, delta int64) error {
	if err := d.checkKind(key, KindCounter); err != nil {
		return err
	}
	path := d.currentChainPath(key)
	if path == "" {
		path = chain(d.nextDot()).path()
	}
	if sum, err := d.addToTotal(Cell{Key: key, Path: path, Kind: KindCounter}, delta); err != nil || sum < overflowCheckThreshold {
		return err
	}
	value, ok := counterOf(d.cellsUnder(key, "", KindCounter)).sum()
	if !ok || delta >= 0 && value.overflows() || delta < 0 && value.underflows() {
		return errCounterRange
	}
	return nil
}

// addToTotal replaces the running total at the key and path of next with next, whose
// value becomes the old total plus delta. It returns the new sum of the increments or,
// if delta is negative, of the decrements.
func (d *Draft) addToTotal(next Cell, delta int64) (uint64, error) {
	cells, t := d.cellsAt(next.Key, next.Path, KindCounter), total{}
	for _, c := range cells { // usually one cell; more if another node has rewritten it
		t = t.max(decodeTotal(c.Value))
	}
	sum, amount := &t.plus, uint64(delta)
	if delta < 0 {
		sum, amount = &t.minus, -amount
	}
	if *sum+amount < *sum {
		return 0, fmt.Errorf("%w: the counter's total of increments or decrements would overflow; reset it", ErrRange)
	}
	*sum += amount
	for _, c := range cells {
		if err := d.remove(c); err != nil {
			return 0, err
		}
	}
	next.Value = t.append(d.totalBuf[:0])
	return *sum, d.add(next)
}

// maxChainPath returns an upper bound on the paths of all running totals that the
// writer inc can store in a counter.
func maxChainPath(inc Inc) string { return chain{inc, math.MaxUint64}.path() }

// currentChainPath returns the path of the cell that holds this incarnation's running
// total for the counter at key. It returns "" if the next add must start a new total (a
// new [chain]).
//
// A total that was started before the replica rejoined the keyspace is not continued,
// because other replicas may hold a later value of it than this replica does.
func (d *Draft) currentChainPath(key string) string {
	own := d.r.maxChainPath[:len(totalPrefix)+8] // path prefix of this writer's running totals
	for _, c := range slices.Backward(d.added) {
		if c.Key == key && c.Kind == KindCounter && strings.HasPrefix(c.Path, own) {
			return c.Path
		}
	}
	last := d.r.cells.Last(key, d.r.maxChainPath, KindCounter)
	if last == nil || !strings.HasPrefix(last.Path, own) || !d.retains(last) {
		return ""
	}
	if c, ok := parseChainPath(last.Path); !ok || c.Seq <= d.r.startSeq {
		return ""
	}
	if !d.visible(last) { // the total has expired
		return ""
	}
	return last.Path
}

// CounterReset sets a counter to zero without losing concurrent adds. It removes each
// writer's running total, and saves the removed totals in a baseline cell. A concurrent
// add brings back its writer's whole running total, but reads subtract the baseline, so
// only the new amount counts.
//
// Delete saves no baseline. An add that is concurrent with a Delete therefore restores
// its writer's whole running total.
func (d *Draft) CounterReset(key string) error {
	if err := d.checkKind(key, KindCounter); err != nil {
		return err
	}
	if err := d.dropIncrements(key); err != nil {
		return err
	}
	c := counterOf(d.cellsUnder(key, "", KindCounter))
	base := c.base
	for ch, t := range c.totals {
		base.raise(ch, t)
	}
	d.pruneBaseline(base)
	if err := d.removeAll(d.cellsUnder(key, "", KindCounter)); err != nil {
		return err
	}
	return d.add(Cell{Key: key, Path: baselinePath, Kind: KindCounter, Value: base.encode()})
}

// pruneBaseline deletes unneeded entries from base, the running totals saved by a
// counter reset.
//
// An entry exists to be subtracted from a late update of its running total (its chain).
// If the writer has stopped updating that total and this replica has seen all its
// updates, no late update can arrive, so the entry can go. Every cell of such a total
// is removed by this reset or was removed earlier.
func (d *Draft) pruneBaseline(base baseline) {
	latest := make(map[Inc]uint64)
	for c := range base {
		latest[c.Inc] = max(latest[c.Inc], c.Seq)
	}
	for c := range base {
		e := d.r.clock.Entry(c.Inc)
		ended := c.Seq < latest[c.Inc] && e.Prefix >= latest[c.Inc]-1
		if ended || e.Sealed {
			delete(base, c)
		}
	}
}

var errCounterRange = fmt.Errorf("%w: the counter overflows a signed 64-bit integer; reset it", ErrRange)

// CounterValue returns the value of the counter made of cells, which may be in any
// order. It returns ErrRange if the value overflows an int64, which concurrent adds on
// several nodes can cause.
func CounterValue(cells iter.Seq[*Cell]) (int64, error) { return counterOf(cells).value() }

func (c counter) value() (int64, error) {
	sum, ok := c.sum()
	if !ok || sum.overflows() || sum.underflows() {
		return 0, errCounterRange
	}
	return int64(sum.plus - sum.minus), nil
}

func (t total) overflows() bool  { return t.plus > t.minus && t.plus-t.minus > math.MaxInt64 }
func (t total) underflows() bool { return t.minus > t.plus && t.minus-t.plus > 1<<63 }

// A baseline records the running totals at the time a counter was reset. Reads subtract
// these amounts from the current totals.
type baseline map[chain]total

func (b baseline) raise(c chain, t total) { b[c] = b[c].max(t) }

func (b baseline) encode() []byte {
	out := make([]byte, 0, 24*len(b))
	for _, c := range slices.SortedFunc(maps.Keys(b), func(x, y chain) int { return Dot(x).Compare(Dot(y)) }) {
		out = binary.BigEndian.AppendUint64(out, uint64(c.Inc))
		out = b[c].append(binary.AppendUvarint(out, c.Seq))
	}
	return out
}

// counter is the decoded form of a counter's cells. It holds the running totals of the
// writers, and the baseline from the last reset, which is subtracted from them. If
// several cells hold the same running total, only the latest (highest) one counts.
type counter struct {
	totals map[chain]total
	base   baseline
	// repairs has the cells that repairs have written. Their running totals are in totals too.
	repairs []*Cell
}

// sum returns the increments and the decrements that make up the value. ok is false if a
// sum overflows a uint64.
func (c counter) sum() (sum total, ok bool) {
	if len(c.repairs) == 0 {
		return c.plainSum()
	}
	t := c.parts().Sum()
	return total{t[0], t[1]}, max(t[0], t[1]) < math.MaxUint64
}

// plainSum adds up all running totals, minus the amounts that they had at the last reset.
func (c counter) plainSum() (sum total, ok bool) {
	for ch, t := range c.totals {
		b := c.base[ch]
		p, m := t.plus-min(t.plus, b.plus), t.minus-min(t.minus, b.minus)
		if sum.plus+p < p || sum.minus+m < m {
			return total{}, false
		}
		sum.plus, sum.minus = sum.plus+p, sum.minus+m
	}
	return sum, true
}

func counterOf(cells iter.Seq[*Cell]) counter {
	c := counter{totals: make(map[chain]total), base: make(baseline)}
	for cell := range cells {
		if cell.Kind != KindCounter {
			continue
		}
		if cell.Path == baselinePath {
			for ch, t := range decodeBaseline(cell.Value) {
				c.base.raise(ch, t)
			}
		} else if ch, ok := chainOf(cell.Path); ok {
			c.totals[ch] = c.totals[ch].max(decodeTotal(cell.Value))
			if ch.Inc == recordInc {
				c.repairs = append(c.repairs, cell)
			}
		}
	}
	return c
}

// A varintReader consumes numbers from b. On truncated or malformed input, which meshkv
// never writes, it returns zeros.
type varintReader struct{ b []byte }

func (v *varintReader) next() uint64 {
	u, n := binary.Uvarint(v.b)
	if n <= 0 {
		v.b = nil
		return 0
	}
	v.b = v.b[n:]
	return u
}

// fixed reads a big-endian uint64.
func (v *varintReader) fixed() uint64 {
	if len(v.b) < 8 {
		v.b = nil
		return 0
	}
	u := binary.BigEndian.Uint64(v.b)
	v.b = v.b[8:]
	return u
}

func (v *varintReader) inc() Inc { return Inc(v.fixed()) }

func decodeTotal(b []byte) total {
	v := varintReader{b}
	return total{v.next(), v.next()}
}

func decodeBaseline(b []byte) baseline {
	base := make(baseline)
	for v := (varintReader{b}); len(v.b) > 0; {
		c := chain{v.inc(), v.next()}
		if t := (total{v.next(), v.next()}); c.Inc != 0 && c.Seq != 0 {
			base.raise(c, t)
		}
	}
	return base
}
