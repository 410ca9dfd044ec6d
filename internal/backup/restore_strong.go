package backup

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// startEpoch starts a new epoch of a strong keyspace: it raises the counters for
// revisions, fencing tokens and lease IDs above any value that the backed-up cluster
// can have issued. It creates the keyspace if necessary. With dryRun it only checks
// that this is possible.
func (k *keyspaceRestore) startEpoch(ctx context.Context, dryRun bool) (floor uint64, err error) {
	spec, err := k.part.Keyspace.Spec(ctx, k.target.Conn, k.report.Name)
	if err != nil {
		return 0, err
	}
	c := k.target.Conn
	epoch := client.EpochOptions{Floor: k.opts.Floor, Seen: k.part.HighWater(), DryRun: dryRun, Shadow: k.opts.shadow}
	// From the time of a backup, the server estimates how many numbers the keyspace has issued since. A removed
	// keyspace has issued none, so it does not matter which clock dated its copy.
	if !k.opts.removed {
		epoch.SeenAt = k.saved
	}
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
