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
	epoch := client.EpochOptions{Floor: k.opts.Floor, Seen: k.part.HighWater(), SeenAt: k.saved, DryRun: dryRun, Shadow: k.opts.shadow}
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
