package backup

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// recordCopy tells the cluster that the keyspace origin is restored under the name target, so that an
// erasure in one of them names the other. The caller calls finish after its last write, so that an erasure
// can distinguish the copies from later values. A failure is no reason to stop a restore.
func recordCopy(ctx context.Context, c *bulk.Conn, origin, target string) (finish func()) {
	record := func() bool {
		_, err := c.Call(ctx, &client.Call{Op: client.OpRecordCopy, Keyspace: target, Key: origin})
		if err != nil && !reply.IsUnknownOperation(err) { // the erasures of version 0.5 name no copies
			c.Notef("warning: an erasure in keyspace %s may not name the copy in %s: %s", origin, target, display.Printable(err.Error()))
		}
		return err == nil
	}
	begun := record()
	return func() {
		if begun && ctx.Err() == nil {
			record()
		}
	}
}
