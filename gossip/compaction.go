package gossip

import "github.com/meshkv/meshkv/internal/model/cellblock"

// Relocate tells the Replicator that the replica's cell store has copied live cells into
// the block to, which replaces the block from. The Merkle tree then releases its
// references to the old copies. Relocate affects only memory use.
func (r *Replicator) Relocate(from, to *cellblock.Block) { r.data.Relocate(from, to) }

// Compact performs one step of a pass that reduces the memory use of the Merkle tree,
// and reports whether the pass is complete. A step visits about the given number of
// cells. Compact affects only memory use.
func (r *Replicator) Compact(cells int) (done bool) { return r.data.Compact(cells) }
