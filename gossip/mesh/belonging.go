package mesh

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

const (
	// maxBeginnings bounds the beginnings of one cluster that a node remembers, the oldest ones.
	maxBeginnings = 32

	// seekFor is how long a new node looks for the seeds it was given before it follows somebody who merely calls it.
	seekFor = 3 * time.Second

	// knownFor is how long members who knew a node that lost its disk have to call it, after it has begun a cluster that others
	// joined. Later they are strangers who once had a member at its address.
	knownFor = 10 * time.Minute

	// startedTogether is the greatest age difference of two clusters that were meant to be one: nodes that started at the same
	// time, and found only some of their seeds.
	startedTogether = time.Hour
)

// A Beginning is how a cluster got its id. Where several nodes began at the same time and found each other later, a
// cluster has several; the oldest one is its id.
type Beginning struct {
	ID   uint32
	Born uint32 // Unix seconds
}

// BeginningOf is that of a cluster whose first writer had the incarnation inc. Whoever knows the oldest incarnation of a
// cluster finds the same.
func BeginningOf(inc uint64) Beginning {
	return Beginning{
		ID:   crc32.Checksum(binary.BigEndian.AppendUint64(nil, inc), castagnoli),
		Born: uint32(max(0, crdt.Inc(inc).BirthMs()/1000)),
	}
}

// String gives the cluster's id as people see it.
func (b Beginning) String() string { return fmt.Sprintf("%08x", b.ID) }

// Compare puts the older one first.
func (b Beginning) Compare(o Beginning) int {
	return cmp.Or(cmp.Compare(b.Born, o.Born), cmp.Compare(b.ID, o.ID))
}

// belonging says to which cluster a node belongs, and decides whom it follows. It reads no clock and does no I/O. Not
// safe for concurrent use.
//
// Two nodes belong together if they know a common beginning. Who does not may only come together where somebody asked
// for it: a node that was never in company goes to the cluster that it was told to join.
type belonging struct {
	begun   []Beginning // oldest first, never modified; empty: not known yet
	company bool        // another member has been met, by this process or an earlier one of the directory
	fresh   bool        // no earlier process of the directory knew a cluster
	known   time.Time   // this process began the cluster; until then members of an older one may find that they know this node
	seeks   time.Time   // until then the node looks for its own seeds first
}

// meet decides about a peer that said its hello. dialed: this node called. invited: whoever called was told to join the
// address and knows no member there.
//
// Who answers decides first, and its answer has the result. So the caller takes what the answer says, unless it got
// company meanwhile.
func (b *belonging) meet(now time.Time, p hello, dialed, invited bool) refusal {
	v := b.judge(now, p, dialed, invited)
	if v == accepted {
		b.company = true
	}
	return v
}

func (b *belonging) judge(now time.Time, p hello, dialed, invited bool) refusal {
	switch {
	case p.level == 0, len(p.begun) == 0: // it follows us, or both will learn it
		return accepted
	case len(b.begun) == 0 && (dialed || invited || b.company || !now.Before(b.seeks)):
		b.begun = p.begun
		return accepted
	case len(b.begun) == 0:
		return refusedSeeking
	case b.shares(p.begun):
		b.add(p.begun)
		return accepted
	case dialed && !b.company:
		b.begun = p.begun
		return accepted
	case dialed:
		// It took us for somebody without company.
	case !invited && b.fresh && b.company && now.Before(b.known):
		b.add(p.begun) // it knows us, though we have lost all, and others have come first
		return accepted
	case !invited:
		if b.company || !b.fresh {
			return refusedForeign
		}
		if now.Before(b.seeks) {
			return refusedSeeking
		}
		b.begun = p.begun // it knows us, though we have lost all
		return accepted
	case !p.company && (b.company || b.begun[0].Compare(p.begun[0]) < 0):
		return accepted // it follows us
	case !b.company:
		b.begun = p.begun
		return accepted
	}
	if !startedAlike(b.begun[0], p.begun[0]) {
		return refusedForeign
	}
	b.add(p.begun)
	return accepted
}

// startedAlike: within startedTogether of each other.
func startedAlike(a, b Beginning) bool {
	return max(a.Born, b.Born)-min(a.Born, b.Born) <= uint32(startedTogether/time.Second)
}

// same says whether a connection that does not make a member is from the own cluster.
func (b *belonging) same(p hello) bool {
	return p.level == 0 || len(p.begun) == 0 || len(b.begun) == 0 || b.shares(p.begun)
}

func (b *belonging) shares(other []Beginning) bool {
	return slices.ContainsFunc(other, func(o Beginning) bool { return slices.Contains(b.begun, o) })
}

// add takes the beginnings that a member of the same cluster knows, and reports whether there was a new one.
func (b *belonging) add(other []Beginning) (changed bool) {
	all := slices.Concat(b.begun, other)
	slices.SortFunc(all, Beginning.Compare)
	all = slices.Compact(all)
	all = slices.Clip(all[:min(len(all), maxBeginnings)])
	changed = !slices.Equal(all, b.begun)
	b.begun = all
	return changed
}
