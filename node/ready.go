package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

// WaitReady polls with exponential backoff between these delays.
const (
	minReadyPoll = time.Millisecond
	maxReadyPoll = 100 * time.Millisecond
)

// WaitReady blocks until the node is ready: it has reached one of the nodes in [Config.Join]
// and completed the initial sync of its keyspaces. [Node.NotReady] has the exact conditions.
// Readiness does not imply that strong keyspaces have a quorum; see [Node.Health] for that.
//
// If ctx is done first, the error matches both [client.ErrUnavailable] and ctx.Err(), and
// says why the node is not ready. If the node stops, it matches [client.ErrClosed].
func (n *Node) WaitReady(ctx context.Context) error {
	for delay := minReadyPoll; ; delay = backoff.Next(delay, minReadyPoll, maxReadyPoll) {
		reasons := n.NotReady()
		if len(reasons) == 0 && !n.stopping() {
			return nil
		}
		select {
		case <-time.After(delay):
		case <-n.Done():
			if err := n.Err(); err != nil {
				return fmt.Errorf("%w: the node has stopped: %w", client.ErrClosed, fieldNames.Error(err))
			}
			return fmt.Errorf("%w: the node has stopped", client.ErrClosed)
		case <-ctx.Done():
			return fmt.Errorf("%w: the node is not ready: %s (%w)", client.ErrUnavailable, fieldNames.Text(strings.Join(reasons, "; ")), ctx.Err())
		}
	}
}
