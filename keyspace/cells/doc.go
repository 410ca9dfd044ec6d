// Package cells is part of meshkv's engine; applications use packages node and client.
//
// It is the in-memory index of a replica's live cells. [Index] implements
// [crdt.Cells], and supports lookups by key and by dot, and iteration in key order. It
// has a single writer. Point reads may run concurrently with the writer. They take no
// lock, and [Index.Peek] allocates nothing.
//
//	index.go      Index, which combines the structures below
//	slab.go       assigns each cell a 32-bit ref, so that the indexes hold no pointers
//	compaction.go moves small cells into compact blocks
//	load.go       builds an index from the blocks that the store has loaded
//	table.go      key to ref: a hash table with lock-free reads and incremental resizing
//	ordered.go    refs in key order
//	dots.go       dot to ref
//	cell_tree.go  B-trees for keys with many cells: sets, maps and counters
//	shown.go      the cells of such a key that are not hidden, and their number
//	overhead.go   the bytes of repaired counters that do not count toward a size limit
//	prefetch.go   cache prefetching for batches
//
// General-purpose maps would need a fifth of the code. The custom structures exist to
// save memory and garbage collection time: they take about a quarter of the memory of
// an xsync.Map, a btree.Map and a Go map, and hold almost no pointers. Nodes that
// receive the same writes collect garbage at the same time, so a long collection delays
// the whole cluster. To compare the two designs, run
//
//	go test ./keyspace/cells -run xxx -bench 'Top|IndexHeap'
//
// docs/design/replicas.md accounts for the memory that a key takes.
package cells
