package backup

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// recordCopy tells the cluster that the keyspace origin is restored under the name target, so that an
// erasure in one of them names the other. A failure is no reason to stop a restore.
func recordCopy(ctx context.Context, c *bulk.Conn, origin, target string) {
	_, err := c.Call(ctx, &client.Call{Op: client.OpRecordCopy, Keyspace: target, Key: origin})
	if err != nil && !reply.IsUnknownOperation(err) { // the erasures of version 0.5 name no copies
		c.Notef("warning: an erasure in keyspace %s will not name the copy in %s: %s", origin, target, display.Printable(err.Error()))
	}
}
