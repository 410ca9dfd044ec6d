package transfer

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// The bounds of the delay between two reports on an erasure, each of which asks all members.
const minErasePoll, maxErasePoll = 100 * time.Millisecond, 2 * time.Second

// Erase executes a call that returns an erasure. It returns the erasure's progress once no node is
// working on it any more, or after the timeout.
func Erase(ctx context.Context, c *bulk.Conn, call *client.Call, timeout time.Duration) (client.Erasure, error) {
	defer c.ShowProgress("")
	deadline := time.Now().Add(timeout)
	unknown := false // only the first reply says so
	for delay := minErasePoll; ; delay = backoff.Next(delay, minErasePoll, maxErasePoll) {
		e, err := reply.Document[client.Erasure](c.Call(ctx, call))
		if reply.IsUnknownOperation(err) {
			needed := "0.5"
			if call.Op == client.OpEraseRemoved {
				needed = "0.6"
			}
			err = fmt.Errorf("%w: this needs a node with version %s or later; use --addr to choose another", client.ErrNotUpgraded, needed)
		}
		unknown = unknown || e.Unknown
		e.Unknown = unknown
		pending := 0
		for _, n := range e.Nodes {
			if n.State == client.ErasurePending {
				pending++
			}
		}
		if err != nil || pending == 0 || !time.Now().Before(deadline) {
			return e, err
		}
		c.ShowProgress("erasing: waiting for " + display.Plural(pending, "node"))
		if err := wait.Sleep(ctx, delay); err != nil {
			return e, err
		}
		call = &client.Call{Op: client.OpErasure, Keyspace: call.Keyspace, Key: call.Key}
	}
}
