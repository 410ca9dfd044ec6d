package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/setting"
)

// WaitReady polls with exponential backoff between these delays.
const (
	minReadyPoll = time.Millisecond
	maxReadyPoll = 100 * time.Millisecond
)

// WaitReady blocks until the node is ready: it has caught up with its cluster, or is the only
// member. [Node.NotReady] has the exact conditions. A node that cannot reach the nodes in
// [Config.Join], or any member that it remembers from an earlier run, is not ready. It still
// serves its stored data, so an application that can work with stale data should limit ctx
// and continue after the error.
//
// Readiness does not imply that strong keyspaces have a quorum; see [Node.Health] for that.
// However, a server with [Config.BootstrapExpect] first becomes ready when the Raft replicas of
// its predecessor have moved. So does one under [Run] that has no disk, or has [Config.LeaveOnStop].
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
				return fmt.Errorf("%w: the node has stopped: %w", client.ErrClosed, setting.ForGo(err))
			}
			return fmt.Errorf("%w: the node has stopped", client.ErrClosed)
		case <-ctx.Done():
			return fmt.Errorf("%w: the node is not ready: %s (%w)", client.ErrUnavailable, setting.TextForGo(strings.Join(reasons, "; ")), ctx.Err())
		}
	}
}
