package crdt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
)

// Cell paths of a bounded counter.
const (
	boundPath = "b" // path of the creation cell, whose value is the lower bound
	rowPrefix = "r" // prefix of the path of each writer's totals; see encodeRowPath
)

// MaxRows limits the size of a bounded counter. At most MaxRows incarnations (runs of a
// node's process) may change one counter. The same limit applies to the number of
// incarnations to which a single incarnation may transfer quota.
const MaxRows = 1024

// A RightsError reports that the local writer has too little quota for a decrement or
// transfer. The amount by which a bounded counter exceeds its lower bound is divided
// among the writers as quota, and each writer may spend only its own share. The error
// can therefore occur even if the counter as a whole is large enough. Have is the
// available quota, and Need is the amount requested.
type RightsError struct {
	Have, Need uint64
}

// Error implements error.
func (e *RightsError) Error() string {
	return fmt.Sprintf("insufficient quota: need %d, this node has %d; transfer quota from another node that holds a share of this bounded counter", e.Need, e.Have)
}

// ErrBehind is returned when a node that has rejoined a keyspace changes a bounded
// counter before it has received its own earlier writes.
var ErrBehind = errors.New("this node rejoined the keyspace and has not yet received its earlier writes; retry when it is synced")

// A row is one writer's state in a bounded counter: the totals of its increments (plus)
// and decrements (minus), and the quota that it has transferred to each other writer
// (given). All values only grow.
type row struct {
	plus, minus uint64
	given       map[Inc]uint64
}

// encodeRowPath returns the cell path of the row that belongs to the incarnation actor.
// The path consists of rowPrefix, the dot of the counter's creation cell (16 bytes) and
// the incarnation (8 bytes). Including the creation dot ensures that old rows do not
// count toward a counter that was deleted and created again.
func encodeRowPath(created Dot, actor Inc) string {
	b := []byte(actorPath(rowPrefix, created.Inc))
	b = binary.BigEndian.AppendUint64(b, created.Seq)
	return string(binary.BigEndian.AppendUint64(b, uint64(actor)))
}

// parseRowPath is the inverse of encodeRowPath.
func parseRowPath(path string) (created Dot, actor Inc, ok bool) {
	if len(path) != len(rowPrefix)+24 || path[:len(rowPrefix)] != rowPrefix {
		return Dot{}, 0, false
	}
	v := varintReader{[]byte(path[len(rowPrefix):])}
	return Dot{v.inc(), v.fixed()}, v.inc(), true
}

func (w row) encode() []byte {
	b := binary.AppendUvarint(binary.AppendUvarint(nil, w.plus), w.minus)
	for _, to := range slices.Sorted(maps.Keys(w.given)) {
		b = binary.AppendUvarint(binary.BigEndian.AppendUint64(b, uint64(to)), w.given[to])
	}
	return b
}

// merge decodes the row b, which belongs to the same incarnation as w, and merges it
// into w by taking the maximum of each value.
func (w *row) merge(b []byte) {
	v := varintReader{b}
	w.plus, w.minus = max(w.plus, v.next()), max(w.minus, v.next())
	if w.given == nil {
		w.given = make(map[Inc]uint64)
	}
	for len(v.b) > 0 {
		to := v.inc()
		w.given[to] = max(w.given[to], v.next())
	}
}

// rewrittenRowPath returns the new path for c, a cell of a bounded counter, when
// [Replica.Again] rewrites c under this replica's current writer ID.
//
// The path of a row (one writer's totals) contains two IDs, and both may have to
// change:
//   - The ID of the write that created the counter. If that write has already been
//     rewritten, the row must use its new ID, or the row would no longer count toward
//     the counter.
//   - The writer's ID, which becomes the current one. Changing it is safe because no
//     other replica has seen the row under the old ID. A row that BoundedInherit wrote
//     for an earlier incarnation keeps that ID.
func (r *Replica) rewrittenRowPath(c *Cell) string {
	created, actor, ok := parseRowPath(c.Path)
	if !ok {
		return c.Path
	}
	if actor == c.Dot.Inc {
		actor = r.inc
	}
	for _, b := range r.cells.ByPath(nil, c.Key, boundPath) {
		if created.Inc == c.Dot.Inc && b.Dot.Inc == r.inc {
			created = b.Dot
		}
	}
	return encodeRowPath(created, actor)
}

// deletable reports whether Delete may remove c. It is false only if c is a row (one
// writer's totals) of a bounded counter whose creation cell has not arrived here yet.
// If the row were removed and the creation cell arrived later, the counter would exist
// without any record of how much quota that writer has spent.
func (r *Replica) deletable(c *Cell) bool {
	if c.Kind != KindBounded {
		return true
	}
	created, _, ok := parseRowPath(c.Path)
	return !ok || r.cells.ByDot(created) != nil || r.clock.Contains(created) || r.IsPending(created)
}

// Bounded is the state of a bounded counter. Value is never below Bound on any replica.
type Bounded struct {
	Value, Bound int64
	Rights       map[Inc]uint64 // quota by incarnation: how much each may subtract
}

// bounded is the decoded form of a bounded counter's cells. Its value is the bound plus
// all increments minus all decrements.
//
// An incarnation may subtract only up to its quota: its own increments plus the
// transfers it has received, minus its decrements and the transfers it has made.
// Missing updates can only make it underestimate that quota, so the value stays at or
// above the bound even if ops are lost or delayed. See Balegas et al. 2015, "Extending
// Eventually Consistent Cloud Databases for Enforcing Numeric Invariants".
type bounded struct {
	created *Cell // the creation cell; nil if the counter does not exist
	rows    map[Inc]row
}

// boundedOf decodes a bounded counter from its cells, which may be in any order. It
// iterates over cells twice.
func boundedOf(cells iter.Seq[*Cell]) bounded {
	b := bounded{rows: make(map[Inc]row)}
	for c := range cells {
		if c.Kind == KindBounded && c.Path == boundPath && (b.created == nil || c.Compare(b.created) > 0) {
			b.created = c
		}
	}
	if b.created == nil {
		return b
	}
	for c := range cells {
		if c.Kind != KindBounded {
			continue
		}
		if created, actor, ok := parseRowPath(c.Path); ok && created == b.created.Dot {
			w := b.rows[actor]
			w.merge(c.Value)
			b.rows[actor] = w
		}
	}
	return b
}

func (b *bounded) bound() int64 {
	v, _ := binary.Varint(b.created.Value)
	return v
}

// quota returns how much the writer inc may subtract or transfer.
func (b *bounded) quota(inc Inc) uint64 {
	have, spent := b.balance(inc)
	return have - min(have, spent)
}

// balance returns the quota that the writer inc has ever had, and how much of it inc has spent.
func (b *bounded) balance(inc Inc) (have, spent uint64) {
	w := b.rows[inc]
	have, spent = w.plus, w.minus
	for _, n := range w.given {
		spent = saturatingAdd(spent, n)
	}
	for _, other := range b.rows {
		have = saturatingAdd(have, other.given[inc])
	}
	return have, spent
}

// BoundedCreate creates a bounded counter with the given initial value and lower bound.
// This incarnation receives the whole quota, which is the initial value minus the
// bound. BoundedCreate returns ErrExists if the counter already exists. If two counters
// are created concurrently, the newer counter wins and changes to the older one are
// ignored.
func (d *Draft) BoundedCreate(key string, bound, initial int64) error {
	if err := d.checkKind(key, KindBounded); err != nil {
		return err
	}
	if initial < bound {
		return fmt.Errorf("%w: cannot create a bounded counter whose initial value %d is below the bound %d", ErrRange, initial, bound)
	}
	if b := boundedOf(d.cellsUnder(key, "", KindBounded)); b.created != nil {
		return fmt.Errorf("%w: the key holds a bounded counter; delete it first", ErrExists)
	}
	if err := d.Delete(key); err != nil { // clear rows left by a deleted counter
		return err
	}
	created, w := d.nextDot(), row{plus: uint64(initial) - uint64(bound)}
	if err := d.add(Cell{Key: key, Path: boundPath, Kind: KindBounded, Value: binary.AppendVarint(nil, bound)}); err != nil {
		return err
	}
	return d.add(Cell{Key: key, Path: encodeRowPath(created, d.r.inc), Kind: KindBounded, Value: w.encode()})
}

// BoundedAdd adds delta to a bounded counter. A negative delta uses up quota, and fails
// with a *RightsError if this incarnation has too little. It returns ErrNotCreated if
// the counter does not exist.
func (d *Draft) BoundedAdd(key string, delta int64) error {
	return d.changeRow(key, d.r.inc, func(b *bounded, w *row) error {
		if delta < 0 {
			need := -uint64(delta)
			if have := b.quota(d.r.inc); have < need {
				return &RightsError{have, need}
			}
			w.minus += need
			return nil
		}
		if v, ok := b.value(); !ok || v > math.MaxInt64-delta || w.plus+uint64(delta) < w.plus {
			return fmt.Errorf("%w: the value of the bounded counter overflows int64", ErrRange)
		}
		w.plus += uint64(delta)
		return nil
	})
}

// BoundedTransfer transfers n units of this incarnation's quota to another incarnation.
// It returns the same errors as BoundedAdd.
func (d *Draft) BoundedTransfer(key string, to Inc, n uint64) error {
	return d.transfer(key, d.r.inc, to, n)
}

func (d *Draft) transfer(key string, from, to Inc, n uint64) error {
	return d.changeRow(key, from, func(b *bounded, w *row) error {
		if to == from || to == 0 {
			return fmt.Errorf("%w: quota can only be transferred to another node", ErrRange)
		}
		if have := b.quota(from); have < n {
			return &RightsError{have, n}
		}
		if _, ok := w.given[to]; !ok && len(w.given) == MaxRows {
			return fmt.Errorf("%w: a node can transfer quota to at most %d others (each restart of a receiving node counts separately)", ErrRange, MaxRows)
		}
		w.given[to] += n
		return nil
	})
}

// changeRow replaces the row of the incarnation actor with a changed one.
func (d *Draft) changeRow(key string, actor Inc, change func(*bounded, *row) error) error {
	if err := d.checkKind(key, KindBounded); err != nil {
		return err
	}
	b := boundedOf(d.cellsUnder(key, "", KindBounded))
	if b.created == nil {
		return fmt.Errorf("bounded counter: %w: create it first", ErrNotCreated)
	}
	if d.r.clock.Entry(d.r.inc).Prefix < d.r.startSeq {
		return ErrBehind
	}
	w, ok := b.rows[actor]
	if !ok && len(b.rows) >= MaxRows {
		return fmt.Errorf("%w: at most %d incarnations (node starts) can change a bounded counter, and this counter has reached that limit; delete it and create it again", ErrRange, MaxRows)
	}
	if w.given == nil {
		w.given = make(map[Inc]uint64)
	}
	if err := change(&b, &w); err != nil {
		return err
	}
	return d.replace(key, encodeRowPath(b.created.Dot, actor), KindBounded, w.encode(), Lifetime{})
}

// value returns the counter's value. ok is false if it overflows an int64.
func (b *bounded) value() (v int64, ok bool) {
	var plus, minus uint64
	for _, w := range b.rows {
		if plus+w.plus < plus {
			return 0, false
		}
		plus, minus = plus+w.plus, minus+w.minus
	}
	above, bound := plus-min(plus, minus), b.bound()
	if above > uint64(math.MaxInt64)-uint64(bound) { // unsigned arithmetic also handles a negative bound
		return 0, false
	}
	return bound + int64(above), true
}

// BoundedRights returns the quota of inc in the bounded counter made of cells, or 0 if
// there is no such counter.
func BoundedRights(cells iter.Seq[*Cell], inc Inc) uint64 {
	b := boundedOf(cells)
	return b.quota(inc)
}

// BoundedValue decodes the bounded counter made of cells. ok is false if there is no
// such counter. It returns ErrRange if the value overflows an int64.
func BoundedValue(cells iter.Seq[*Cell]) (out Bounded, ok bool, err error) {
	b := boundedOf(cells)
	if b.created == nil {
		return Bounded{}, false, nil
	}
	out = Bounded{Bound: b.bound(), Rights: make(map[Inc]uint64)}
	if out.Value, ok = b.value(); !ok {
		return Bounded{}, false, fmt.Errorf("%w: the value of a bounded counter does not fit in an int64", ErrRange)
	}
	addQuota := func(inc Inc) {
		if _, done := out.Rights[inc]; !done {
			out.Rights[inc] = b.quota(inc)
		}
	}
	for inc, w := range b.rows {
		addQuota(inc)
		for to := range w.given {
			addQuota(to)
		}
	}
	return out, true, nil
}
