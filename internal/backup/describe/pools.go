package describe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Pool holds the bounds of an allocation pool (a range of integers in a strong
// keyspace), and up to client.MaxSavedBlocks of the blocks allocated from that range.
type Pool struct {
	Name   []byte              `json:"name"` // need not be UTF-8
	First  uint64              `json:"first"`
	Last   uint64              `json:"last"`
	Blocks []client.SavedBlock `json:"blocks,omitempty"`
}

// PoolCounts are the result of reading or applying pools.
type PoolCounts struct {
	Pools, Blocks int
	Bound         int // blocks that were not read, because they end with a lease session
	InUse         int // blocks that were not applied, because they overlap another allocation or lie outside the pool
}

// Pools passes each pool of a strong keyspace to add. It passes a large pool several times in a
// row, each time with further blocks. If local is true, it needs no quorum.
func Pools(ctx context.Context, c *bulk.Conn, keyspace string, local bool, add func(Pool) error) (counts PoolCounts, err error) {
	for name := ""; ; counts.Pools++ {
		r, err := c.StrongCall(ctx, keyspace, &client.StrongCall{Kind: client.CallNextPool, Name: name, Local: local})
		if err != nil || len(r.Keys) == 0 {
			return counts, err
		}
		name = r.Keys[0]
		pool := Pool{Name: []byte(name), First: r.First, Last: r.First + r.Size}
		for a, err := range allocations(ctx, c, keyspace, name, 0, local) {
			switch {
			case errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrNoKeyspace): // the pool was removed concurrently
				continue
			case err != nil:
				return counts, err
			case a.Session != 0:
				counts.Bound++
				continue
			case len(pool.Blocks) == client.MaxSavedBlocks:
				if err := add(pool); err != nil {
					return counts, err
				}
				pool.Blocks = nil
			}
			pool.First, pool.Last = min(pool.First, a.First), max(pool.Last, a.First+a.Size-1) // the pool may have grown concurrently
			pool.Blocks = append(pool.Blocks, client.SavedBlock{First: a.First, Size: a.Size, Token: a.Token, Label: []byte(a.Label)})
			counts.Blocks++
		}
		if err := add(pool); err != nil {
			return counts, err
		}
	}
}

// allocations yields the allocated blocks of a pool in ascending order, starting with
// the first block at or above from. The iteration ends after the first error.
func allocations(ctx context.Context, c *bulk.Conn, keyspace, pool string, from uint64, local bool) iter.Seq2[client.Allocation, error] {
	return func(yield func(client.Allocation, error) bool) {
		for {
			r, err := c.StrongCall(ctx, keyspace, &client.StrongCall{Kind: client.CallListPool, Name: pool, First: from, Local: local})
			if err != nil {
				yield(client.Allocation{}, err)
				return
			}
			for _, a := range r.Allocations {
				if !yield(a, nil) {
					return
				}
				from = a.First + a.Size
			}
			if len(r.Allocations) == 0 || from == 0 { // the cursor overflows to 0 if a block ends at the largest integer
				return
			}
		}
	}
}

// mergePools merges o.Pools into t. It never frees a block, since a client may be using it.
func mergePools(ctx context.Context, t *bulk.Target, o *ApplyOptions) (counts PoolCounts, err error) {
	load := reallocate
	if o.KeepTokens {
		load = loadPool
	}
	var existing map[string]Pool
	if o.KeepBounds && t.Strong != nil {
		if existing, err = poolBounds(ctx, t); err != nil {
			return counts, err
		}
	}
	var name string
	for pool, err := range o.Pools {
		if err != nil {
			return counts, err
		}
		if string(pool.Name) != name {
			name = string(pool.Name)
			counts.Pools++
			if have, ok := existing[name]; ok && (pool.First < have.First || pool.Last > have.Last) {
				t.Conn.Notef("warning: the pool %s of %s keeps its range %d to %d, but was saved with %d to %d; if clients may hold the numbers outside it, widen it with 'meshkv pool KS/POOL define', and repeat the restore",
					display.Printable(name), t.Name(), have.First, have.Last, pool.First, pool.Last)
			}
		}
		saved := len(pool.Blocks)
		if bounds, ok := existing[name]; ok {
			pool = pool.within(bounds)
		}
		found := len(pool.Blocks)
		if !o.DryRun {
			if err = load(ctx, t, pool); err == nil {
				found, err = countPresent(ctx, t, pool, o.KeepTokens)
			}
		}
		if err != nil {
			return counts, fmt.Errorf("pool %s: %w", display.Printable(name), err)
		}
		counts.Blocks += found
		counts.InUse += saved - found
	}
	return counts, nil
}

// poolBounds returns the pools of t without their blocks.
func poolBounds(ctx context.Context, t *bulk.Target) (map[string]Pool, error) {
	pools := make(map[string]Pool)
	for name := ""; ; {
		r, err := t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallNextPool, Name: name})
		if err != nil || len(r.Keys) == 0 {
			return pools, err
		}
		name = r.Keys[0]
		pools[name] = Pool{First: r.First, Last: r.First + r.Size}
	}
}

// within returns p with the range of bounds, and only the blocks in that range.
func (p Pool) within(bounds Pool) Pool {
	p.First, p.Last = bounds.First, bounds.Last
	p.Blocks = slices.DeleteFunc(slices.Clone(p.Blocks), func(b client.SavedBlock) bool { return b.First < p.First || b.First+b.Size-1 > p.Last })
	return p
}

// loadPool restores blocks with their original allocation tokens.
func loadPool(ctx context.Context, t *bulk.Target, pool Pool) error {
	blocks, err := json.Marshal(pool.Blocks)
	if err != nil {
		return err
	}
	_, err = t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallLoadPool, Name: string(pool.Name), First: pool.First, Last: pool.Last, Value: blocks})
	return err
}

// reallocate restores a pool by allocating each saved block again. The blocks get new allocation
// tokens, and an existing pool keeps its bounds.
func reallocate(ctx context.Context, t *bulk.Target, pool Pool) error {
	p := t.Strong.Allocator(string(pool.Name))
	_, err := t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallListPool, Name: string(pool.Name), First: pool.Last})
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

// countPresent returns how many of the saved blocks the pool now contains. The others overlap a
// different allocation.
func countPresent(ctx context.Context, t *bulk.Target, pool Pool, sameTokens bool) (found int, err error) {
	if len(pool.Blocks) == 0 {
		return 0, nil
	}
	saved := make(map[uint64]client.SavedBlock, len(pool.Blocks))
	for _, b := range pool.Blocks {
		saved[b.First] = b
	}
	last := pool.Blocks[len(pool.Blocks)-1].First
	for a, err := range allocations(ctx, t.Conn, t.Name(), string(pool.Name), pool.Blocks[0].First, false) {
		if err != nil {
			return 0, err
		}
		if a.First > last {
			break
		}
		b, ok := saved[a.First]
		sameBlock := ok && a.Size == b.Size && a.Label == string(b.Label)
		if sameBlock && (a.Token == b.Token || !sameTokens) {
			found++
		}
	}
	return found, nil
}
