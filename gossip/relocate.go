package gossip

import "github.com/meshkv/meshkv/internal/cellblock"

// Relocate tells the Replicator that the replica's cell store has copied live cells into
// the block to, which replaces the block from. The Merkle tree then releases its
// references to the old copies. Relocate affects only memory use.
func (r *Replicator) Relocate(from, to *cellblock.Block) { r.data.Relocate(from, to) }
