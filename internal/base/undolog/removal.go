package undolog

import (
	"iter"
	"math"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
)

// removedEnd is the fingerprint with which the log of a removed keyspace ends. No replica has it.
var removedEnd = fingerprint{Root: math.MaxUint64, Writes: math.MaxUint64}

// removalShare limits the last cells of a removed keyspace to a part of the store's budget, because they
// displace the history of other keyspaces.
const removalShare = 4

// AppendRemoval ends the log with the removal of all live cells, after which it can be read without a
// replica. The log must have every change so far, and must get no further ones. If the cells are too
// large, AppendRemoval deletes the log instead.
func (l *Log) AppendRemoval(atMs int64, by author.Author, live iter.Seq[*crdt.Cell]) {
	var cells []*crdt.Cell
	size, left := 0, l.store.Budget()/removalShare
	write := func(last bool) {
		l.mu.Lock()
		l.markDirty()
		l.enqueueCells(record{at: atMs, author: by}, cells, nil)
		if last {
			l.queue.end, l.queue.ended = removedEnd, true
		}
		l.mu.Unlock()
		l.Flush()
		cells, size = cells[:0], 0
	}
	for c := range live {
		cells = append(cells, c)
		size += sizeOf(c)
		left -= int64(len(c.Key) + len(c.Path) + len(c.Value))
		if left < 0 {
			l.Delete()
			return
		}
		if size >= maxSegmentBytes {
			write(false)
		}
	}
	write(true)
}
