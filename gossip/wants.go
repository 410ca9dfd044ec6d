package gossip

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
)

// A want is a set of dots that a peer has announced and whose ops have not arrived yet.
type want struct {
	link      *link // link to the peer that announced the dots
	dots      crdt.Dots
	due       int64 // when to send a GRAFT; once the GRAFT is sent, when to stop waiting for the reply
	requested bool
	since     int64 // when the announcement arrived
}

// A wantList is sorted by due time.
type wantList []want

// add inserts w after any entries with the same time.
func (list *wantList) add(w want) {
	i := len(*list)
	for i > 0 && (*list)[i-1].due > w.due {
		i--
	}
	*list = slices.Insert(*list, i, w)
}

// takeDue removes and returns the entries that are due.
func (list *wantList) takeDue(now int64) (due []want) {
	n := 0
	for n < len(*list) && (*list)[n].due <= now {
		n++
	}
	if n > 0 {
		due = slices.Clone((*list)[:n])
		*list = slices.Delete(*list, 0, n)
	}
	return due
}

// reschedule gives each entry the time that due returns.
func (list wantList) reschedule(due func(*want) int64) {
	for i := range list {
		list[i].due = due(&list[i])
	}
	slices.SortStableFunc(list, func(a, b want) int { return cmp.Compare(a.due, b.due) })
}

// expedite makes every announced op that has not been requested yet due for a GRAFT.
func (list wantList) expedite(now int64) {
	list.reschedule(func(w *want) int64 {
		if w.requested {
			return w.due
		}
		return min(w.due, now)
	})
}

// spans returns the total number of spans.
func (list wantList) spans() (n int) {
	for _, w := range list {
		n += len(w.dots)
	}
	return n
}

// unrequested returns the subset of dots that have not been requested from any peer.
func (list wantList) unrequested(dots crdt.Dots) crdt.Dots {
	for _, w := range list {
		if w.requested && len(dots) > 0 {
			dots = dotset.Minus(dots, w.dots)
		}
	}
	return dots
}
