package crdt

// An Op is the unit of change that is sent to other replicas. Applying it adds its dots
// to the clock, removes some cells, and adds at most one cell, or several if it is a
// batch. Ops are immutable once issued, and are shared among the queues of all peers.
type Op struct {
	Dot Dot // the op's own dot
	// Covers holds further dots that a receiver marks as seen: those of older ops that
	// were merged into this one, or those of the other cells in a batch.
	Covers  Dots
	Key     string // key of the affected cells; empty if there are several keys
	Cell    *Cell  // cell to add, with the op's Dot and HLC; nil if the op only removes
	Removes Dots   // dots of the cells to remove; never contains Dot
	HLC     HLC
	// More holds the other cells of a batch in ascending dot order. Their dots are in
	// Covers, and they share the op's incarnation and HLC. If More is not empty, Cell
	// is not nil and Key is empty.
	More []*Cell
	// Seen holds the op's causal dependencies: the dots that its writer received since
	// its previous op. The op may be applied only after these dots and all earlier
	// writes of its incarnation. If Seen is nil, the op may be applied immediately.
	Seen *Dots
	// Author says who has made the write, for the history of the keyspace. It is opaque to
	// this package, and usually empty.
	Author string
}

// MaxSeen is the maximum number of spans in [Op.Seen]. A writer with more dependencies
// first sends the excess in empty ops; see [Replica.Mark].
const MaxSeen = 512

// Size limits of a batch.
const (
	MaxBatchCells = 1024
	MaxBatchBytes = 256 << 10 // total size of the keys, paths and values
)

// Coalesce merges two queued ops on the same key into one op, which has the effect of
// applying the older op and then the newer op. This is the only way in which an op is
// ever omitted from a queue.
//
// Coalesce returns nil if the ops cannot be merged. Merging drops the older op's cell,
// so it is allowed in only two cases: the newer op removes that cell, or the older op
// has no cell and is an earlier op of the same incarnation. Batches are never merged,
// because they have several cells. Ops with causal dependencies are never merged
// either, because other ops may have to be applied between the two. Nor are the ops of
// different authors, each of which may have to be undone by itself.
func Coalesce(older, newer *Op) *Op {
	if older.Key != newer.Key || older.Author != newer.Author || len(older.More)+len(newer.More) > 0 {
		return nil
	}
	if older.Seen != nil || newer.Seen != nil {
		return nil
	}
	follows := older.Cell == nil && older.Dot.Inc == newer.Dot.Inc && older.Dot.Seq < newer.Dot.Seq
	if !follows && !newer.Removes.Contains(older.Dot) {
		return nil
	}
	merged := *newer
	merged.Covers = newer.Covers.Union(older.Covers).With(Span{older.Dot.Inc, older.Dot.Seq, older.Dot.Seq})
	merged.Removes = newer.Removes.Union(older.Removes)
	if merged.Removes.Len() > MaxRemoves || merged.Covers.Len() > MaxCovers {
		return nil
	}
	return &merged
}
