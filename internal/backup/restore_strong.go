package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// startEpoch starts a new epoch of a strong keyspace: it raises the counters for
// revisions, fencing tokens and lease IDs above any value that the backed-up cluster
// can have issued. It creates the keyspace if necessary. With dryRun it only checks
// that this is possible.
func (k *keyspaceRestore) startEpoch(ctx context.Context, dryRun bool) (floor uint64, err error) {
	spec, err := k.spec(ctx)
	if err != nil {
		return 0, err
	}
	c := k.target.Conn
	epoch := client.EpochOptions{Floor: k.opts.Floor, Seen: k.part.HighWater(), SeenAt: k.saved, DryRun: dryRun}
	floor, err = reply.Document[uint64](c.Call(ctx, &client.Call{Op: client.OpStartEpoch, Keyspace: spec.Name, Spec: &spec, Epoch: &epoch}))
	if reply.IsUnknownOperation(err) {
		err = errOldServer
	}
	if err != nil {
		return 0, fmt.Errorf("start a new epoch (raise the revision and fencing token counters): %w", err)
	}
	if k.target.Absent && !dryRun {
		k.target.Strong = c.Strong(spec.Name)
	}
	return floor, nil
}

// restorePools merges the backup's pools into the keyspace. It never frees a block, since a client may be using it.
func (k *keyspaceRestore) restorePools(ctx context.Context) error {
	var name string
	for pool, err := range k.part.Pools() {
		if err != nil {
			return err
		}
		if string(pool.Name) != name {
			name = string(pool.Name)
			k.report.Pools++
		}
		if k.opts.DryRun {
			k.report.Blocks += len(pool.Blocks)
			continue
		}
		load := k.loadPool
		if k.opts.NoEpoch {
			load = k.reallocate
		}
		if err := load(ctx, pool); err != nil {
			return fmt.Errorf("pool %s: %w", display.Printable(name), err)
		}
		if len(pool.Blocks) == 0 {
			continue
		}
		if err := k.countRestored(ctx, pool); err != nil {
			return fmt.Errorf("pool %s: %w", display.Printable(name), err)
		}
	}
	return nil
}

// loadPool restores blocks with their original allocation tokens.
func (k *keyspaceRestore) loadPool(ctx context.Context, pool Pool) error {
	blocks, err := json.Marshal(pool.Blocks)
	if err != nil {
		return err
	}
	_, err = k.target.Conn.StrongCall(ctx, k.report.Name, &client.StrongCall{Kind: client.CallLoadPool, Name: string(pool.Name), First: pool.First, Last: pool.Last, Value: blocks})
	return err
}

// reallocate restores a pool by allocating each saved block again. It replaces loadPool
// when the token counters were not raised (NoEpoch). The blocks get new allocation
// tokens, and an existing pool keeps its bounds.
func (k *keyspaceRestore) reallocate(ctx context.Context, pool Pool) error {
	p := k.target.Strong.Allocator(string(pool.Name))
	_, err := k.target.Conn.StrongCall(ctx, k.report.Name, &client.StrongCall{Kind: client.CallListPool, Name: string(pool.Name), First: pool.Last})
	if errors.Is(err, client.ErrNotFound) {
		err = p.Define(ctx, pool.First, pool.Last)
	}
	if err != nil {
		return err
	}
	for _, b := range pool.Blocks {
		_, err := p.Allocate(ctx, &client.AllocateOptions{At: b.First, Exact: true, Size: b.Size, Label: string(b.Label)})
		if err != nil && !errors.Is(err, client.ErrPoolExhausted) {
			return err
		}
	}
	return nil
}

// countRestored adds the saved blocks that the pool now contains to report.Blocks. The
// remaining blocks overlap a different allocation, and are added to report.BlocksInUse.
func (k *keyspaceRestore) countRestored(ctx context.Context, pool Pool) error {
	saved := make(map[uint64]client.SavedBlock, len(pool.Blocks))
	for _, b := range pool.Blocks {
		saved[b.First] = b
	}
	found, last := 0, pool.Blocks[len(pool.Blocks)-1].First
	for a, err := range allocations(ctx, k.target.Conn, k.report.Name, string(pool.Name), pool.Blocks[0].First, false) {
		if err != nil {
			return err
		}
		if a.First > last {
			break
		}
		if b, ok := saved[a.First]; ok && a.Size == b.Size && a.Label == string(b.Label) && (a.Token == b.Token || k.opts.NoEpoch) {
			found++
		}
	}
	k.report.Blocks, k.report.BlocksInUse = k.report.Blocks+found, k.report.BlocksInUse+len(pool.Blocks)-found
	return nil
}
