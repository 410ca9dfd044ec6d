package keyspace

import (
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Clock returns a copy of the replica's version vector.
func (u Undo) Clock() *crdt.Clock {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.k.rep.Replica().Clock().Clone()
}

// DroppedCells returns the cells of a replica that [Undo.DropLater] has closed, and the version vector
// that belongs to them. It includes the cells that causal order was still hiding.
func (u Undo) DroppedCells(now time.Time) (*reconcile.KeyScan, *crdt.Clock) {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	u.k.rep.SetCausal(now, false)
	return u.k.rep.ScanKeys(), u.k.rep.Replica().Clock().Clone()
}

// Changes is like [Undo.Resolve], but returns only the changes, and needs no keyspace.
func (Undo) Changes(cells []*crdt.Cell, atMs int64) ([]client.Change, error) {
	e := keyEncoder{visible: func(res *crdt.Resolution, c *crdt.Cell) bool {
		return res.Visible(c, atMs, crdt.OwnerAlive) == crdt.Shown
	}}
	_, _, err := e.appendChanges(cells)
	return e.changes, err
}
