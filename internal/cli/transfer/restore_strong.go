package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

var errOldServer = fmt.Errorf("%w: the server is older than version 0.3; upgrade it", client.ErrConflict)

// isTooOld reports whether a step of a restore failed because a server is of version 0.2 or earlier.
func isTooOld(err error) bool {
	return errors.Is(err, errOldServer) || errors.Is(err, client.ErrConflict) && strings.Contains(err.Error(), "needs version 0.3 at every server")
}

// An epochStarter is a connection that can start a new epoch of a strong keyspace, that
// is, raise its revision and token counters.
type epochStarter interface {
	StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (uint64, error)
}

// startEpoch starts a new epoch of a strong keyspace: it raises the counters for
// revisions, fencing tokens and lease IDs above any value that the backed-up cluster
// can have issued. It creates the keyspace if necessary. With dryRun it only checks
// that this is possible.
func (c *target) startEpoch(ctx context.Context, k restoreItem, o *RestoreOptions, dryRun bool) (floor uint64, err error) {
	spec, err := c.specFor(ctx, &k.part.Keyspace)
	if err != nil {
		return 0, err
	}
	err = client.ErrBadRequest
	if r, ok := c.node.(epochStarter); ok {
		floor, err = r.StartEpoch(ctx, spec, client.EpochOptions{Floor: o.Floor, Seen: k.part.HighWater(), SeenAt: k.saved, DryRun: dryRun})
	}
	switch {
	case remote.IsUnknownOperation(err):
		return 0, fmt.Errorf("start a new epoch (raise the revision and fencing token counters): %w", errOldServer)
	case err != nil:
		return 0, fmt.Errorf("start a new epoch (raise the revision and fencing token counters): %w", err)
	case dryRun || !c.absent:
		return floor, nil
	}
	return floor, c.openStrong(ctx, spec.Name)
}

// restorePools merges the backup's pools into the keyspace. It never frees a block, since a client may be using it.
func (c *target) restorePools(ctx context.Context, part *backup.Part, o *RestoreOptions, done *KeyspaceReport) error {
	var name string
	for pool, err := range part.Pools() {
		if err != nil {
			return err
		}
		if string(pool.Name) != name {
			name = string(pool.Name)
			done.Pools++
		}
		if o.DryRun {
			done.Blocks += len(pool.Blocks)
			continue
		}
		load := c.loadPool
		if o.NoEpoch {
			load = c.reallocate
		}
		if err := load(ctx, pool); err != nil {
			return fmt.Errorf("pool %s: %w", display.Printable(name), err)
		}
		if len(pool.Blocks) == 0 {
			continue
		}
		if err := c.countRestored(ctx, pool, o, done); err != nil {
			return fmt.Errorf("pool %s: %w", display.Printable(name), err)
		}
	}
	return nil
}

// loadPool restores blocks with their original allocation tokens.
func (c *target) loadPool(ctx context.Context, pool backup.Pool) error {
	blocks, err := json.Marshal(pool.Blocks)
	if err != nil {
		return err
	}
	_, err = strongCall(ctx, c.node, c.ks.Name(), &client.StrongCall{Kind: client.CallLoadPool, Name: string(pool.Name), First: pool.First, Last: pool.Last, Value: blocks})
	return err
}

// reallocate restores a pool by allocating each saved block again. It replaces loadPool
// when the token counters were not raised (--no-epoch). The blocks get new allocation
// tokens, and an existing pool keeps its bounds.
func (c *target) reallocate(ctx context.Context, pool backup.Pool) error {
	p := c.strong.Allocator(string(pool.Name))
	_, err := strongCall(ctx, c.node, c.ks.Name(), &client.StrongCall{Kind: client.CallListPool, Name: string(pool.Name), First: pool.Last})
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

// countRestored adds the saved blocks that the pool now contains to done.Blocks. The
// remaining blocks overlap a different allocation, and are added to done.BlocksInUse.
func (c *target) countRestored(ctx context.Context, pool backup.Pool, o *RestoreOptions, done *KeyspaceReport) error {
	saved := make(map[uint64]client.SavedBlock, len(pool.Blocks))
	for _, b := range pool.Blocks {
		saved[b.First] = b
	}
	found, last := 0, pool.Blocks[len(pool.Blocks)-1].First
	for a, err := range allocations(ctx, c.node, c.ks.Name(), string(pool.Name), pool.Blocks[0].First, false) {
		if err != nil {
			return err
		}
		if a.First > last {
			break
		}
		if b, ok := saved[a.First]; ok && a.Size == b.Size && a.Label == string(b.Label) && (a.Token == b.Token || o.NoEpoch) {
			found++
		}
	}
	done.Blocks, done.BlocksInUse = done.Blocks+found, done.BlocksInUse+len(pool.Blocks)-found
	return nil
}

// restoreSecurity restores the backup's revocations and clients. It returns nil if there are none.
func (t *Client) restoreSecurity(ctx context.Context, b *backup.File, dryRun bool) (*client.RestoredSecurity, error) {
	if len(b.Security) == 0 {
		return nil, nil
	}
	var all client.RestoredSecurity
	for _, records := range b.Security {
		err := t.Dialer.Do(ctx, func(ctx context.Context, c remote.Node) error {
			s, ok := c.(securityBackuper)
			if !ok {
				return client.ErrBadRequest
			}
			page, err := s.RestoreSecurity(ctx, client.SecurityRestore{Records: records, DryRun: dryRun})
			all.Secured, all.OtherCA, all.JoinTokensVoided = page.Secured, all.OtherCA || page.OtherCA, all.JoinTokensVoided || page.JoinTokensVoided
			all.Clients, all.RevokedNodes = all.Clients+page.Clients, all.RevokedNodes+page.RevokedNodes
			all.SkippedMembers = slices.Concat(all.SkippedMembers, page.SkippedMembers)
			return err
		})
		if remote.IsUnknownOperation(err) {
			err = errOldServer
		}
		if err != nil {
			return nil, err
		}
	}
	return &all, nil
}
