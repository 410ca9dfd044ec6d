package crdt

// Changes accumulates the modifications of a replica since the last Reset. Each list is
// in the order in which the changes happened. A cell that was added and then removed
// appears in both lists. The store must persist one Changes in a single transaction.
type Changes struct {
	Added, Removed                 []*Cell
	Clock                          []Inc // incarnations whose clock entries changed; may contain duplicates
	PendingAdded, PendingDiscarded []Dot
	// Rejected lists the cells in Removed that were dropped although no op is known to
	// have removed them. The caller should report these cells as lost.
	//
	// This happens when a cell's writer is so old that a peer no longer tracks it (see
	// [Clock]). The peer treats every write of that writer as removed, even one that it
	// never received, and anti-entropy copies that removal here.
	Rejected []*Cell
	// Runs says which ops have added and removed the cells. Anti-entropy has changed the others.
	Runs []Run
}

// A Run is a sequence of ops with the same writer and [Op.Author]. They have changed the cells
// Added[FirstAdded:EndAdded] and Removed[FirstRemoved:EndRemoved] of a [Changes].
type Run struct {
	Inc                      Inc
	Author                   string
	FirstAdded, EndAdded     int
	FirstRemoved, EndRemoved int
	Newest                   HLC // the latest timestamp of the ops
}

// attribute notes that op has changed the cells from the given indexes on.
func (c *Changes) attribute(op *Op, added, removed int) {
	run := Run{op.Dot.Inc, op.Author, added, len(c.Added), removed, len(c.Removed), op.HLC}
	if run.EndAdded == added && run.EndRemoved == removed {
		return
	}
	if n := len(c.Runs); n > 0 {
		last := &c.Runs[n-1]
		if adjacent := last.EndAdded == added && last.EndRemoved == removed; adjacent && last.Inc == run.Inc && last.Author == run.Author {
			last.EndAdded, last.EndRemoved = run.EndAdded, run.EndRemoved
			last.Newest = max(last.Newest, run.Newest)
			return
		}
	}
	c.Runs = append(c.Runs, run)
}

// Empty reports whether nothing changed.
func (c *Changes) Empty() bool {
	return len(c.Added)+len(c.Removed)+len(c.Clock)+len(c.PendingAdded)+len(c.PendingDiscarded) == 0
}

// Key returns the key that all added and removed cells have in common. The second
// result is false if there are no such cells, or if they have different keys.
func (c *Changes) Key() (key string, one bool) {
	for _, cells := range [2][]*Cell{c.Added, c.Removed} {
		for _, cell := range cells {
			if one && cell.Key != key {
				return "", false
			}
			key, one = cell.Key, true
		}
	}
	return key, one
}

// maxRetainedChanges is the highest capacity of a list that [Changes.Reset] keeps for
// reuse, and the highest number of pending removals whose map is reused. It is enough
// for the largest op. An anti-entropy round can change a whole keyspace at once.
const maxRetainedChanges = 2 * MaxRemoves

// Reset empties c. It keeps the memory for reuse, unless c was unusually large.
func (c *Changes) Reset() {
	if max(cap(c.Added), cap(c.Removed), cap(c.Clock), cap(c.PendingAdded), cap(c.PendingDiscarded)) > maxRetainedChanges {
		*c = Changes{}
		return
	}
	clear(c.Added)
	clear(c.Removed)
	clear(c.Rejected)
	c.Rejected, c.Runs = c.Rejected[:0], c.Runs[:0]
	c.Added, c.Removed, c.Clock = c.Added[:0], c.Removed[:0], c.Clock[:0]
	c.PendingAdded, c.PendingDiscarded = c.PendingAdded[:0], c.PendingDiscarded[:0]
}
