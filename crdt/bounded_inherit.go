package crdt

import (
	"fmt"
	"iter"
	"math"
	"slices"
)

// An incarnation inherits the quota of ended incarnations in two steps. First it writes a claim, which
// is a transfer of 0 to the ended incarnation. Once all replicas have the claim, it writes a
// transfer to itself into the row of the ended incarnation. Both are ordinary rows to version 0.5.

// claims reports whether the writer of w has claimed the quota of the incarnation from.
func (w row) claims(from Inc) bool {
	n, ok := w.given[from]
	return ok && n == 0
}

// overdraft returns by how much the writers together have spent more than they are known to have
// received. It is 0 unless a crash has lost a write, or the write has yet to arrive.
func (b *bounded) overdraft() (total uint64) {
	for inc := range b.rows {
		have, spent := b.balance(inc)
		total = saturatingAdd(total, spent-min(spent, have))
	}
	return total
}

// inheritable returns how much successor may take over from the incarnation from, which is one of ended.
func (b *bounded) inheritable(from, successor Inc, ended []Inc) uint64 {
	n := b.quota(from)
	if n == 0 {
		return 0
	}
	for inc, w := range b.rows {
		if w.claims(from) && inc != successor && !slices.Contains(ended, inc) {
			return 0 // that claimant may have inherited the quota, and be spending it in a partition
		}
	}
	// A crash may have lost a transfer that its recipient has already spent.
	return n - min(n, b.overdraft())
}

// BoundedInheritable reports whether successor could take over any quota from the ended incarnations,
// in the bounded counter made of cells.
func BoundedInheritable(cells iter.Seq[*Cell], successor Inc, ended []Inc) bool {
	b := boundedOf(cells)
	return slices.ContainsFunc(ended, func(from Inc) bool { return b.inheritable(from, successor, ended) > 0 })
}

// BoundedClaim announces that this incarnation is going to call BoundedInherit. The claim keeps
// every other incarnation from inheriting the same quota, unless it knows that this one has ended.
func (d *Draft) BoundedClaim(key string, ended []Inc) error {
	b := boundedOf(d.cellsUnder(key, "", KindBounded))
	own := b.rows[d.r.inc]
	for _, from := range ended {
		if own.claims(from) || b.inheritable(from, d.r.inc, ended) == 0 {
			continue
		}
		if own.given[from] > 0 {
			return fmt.Errorf("%w: cannot claim the quota of incarnation %s after a transfer to it", ErrRange, from)
		}
		if err := d.transfer(key, d.r.inc, from, 0); err != nil {
			return err
		}
	}
	return nil
}

// BoundedInherit takes over the quota that this incarnation has claimed. The counter keeps its bound
// only if the ended incarnations will never write again, and if this replica has all the writes
// that each other replica had at some time after it had stored the claim.
func (d *Draft) BoundedInherit(key string, ended []Inc) error {
	b := boundedOf(d.cellsUnder(key, "", KindBounded))
	for _, from := range ended {
		if n := b.inheritable(from, d.r.inc, ended); n > 0 && b.rows[d.r.inc].claims(from) {
			if err := d.transfer(key, from, d.r.inc, n); err != nil {
				return err
			}
		}
	}
	return nil
}

func saturatingAdd(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }
