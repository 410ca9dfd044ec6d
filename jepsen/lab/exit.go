//go:build linux

package lab

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// AwaitDeath waits until the node's process kills itself with SIGKILL, and reaps it. It
// returns an error if the process exits in any other way, or is still running when ctx
// is done.
func (n *Node) AwaitDeath(ctx context.Context) error {
	l, err := n.awaitExit(ctx)
	if err != nil {
		return err
	}
	if !l.killed() {
		return fmt.Errorf("%s did not kill itself: %w\n%s", n.Name, l.err, agents.Tail(n.Log()))
	}
	return nil
}

// AwaitEnd waits until the node's process exits on its own, with any status, and reaps
// it.
func (n *Node) AwaitEnd(ctx context.Context) error {
	_, err := n.awaitExit(ctx)
	return err
}

func (n *Node) awaitExit(ctx context.Context) (*proc, error) {
	l := n.current()
	if l == nil {
		return nil, fmt.Errorf("%s is not running", n.Name)
	}
	select {
	case <-l.done:
		return n.reap(l), nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%s is still running: %w", n.Name, context.Cause(ctx))
	}
}

// ReapIfExited reaps the node's process if it has exited on its own, as a node does
// when it cannot write to its disk, and returns its exit status. It returns "" if the
// node is running. If the node is about to exit, ReapIfExited waits for that.
func (n *Node) ReapIfExited(ctx context.Context) (status string) {
	ctx, cancel := context.WithTimeout(ctx, agents.StopTimeout)
	defer cancel()
	for ctx.Err() == nil && n.mayBeExiting(ctx) {
		time.Sleep(20 * time.Millisecond)
	}
	if _, exited := n.exited(); !exited {
		return ""
	}
	if l := n.current(); l != nil {
		return n.reap(l).State().String()
	}
	return "not running"
}

// mayBeExiting reports whether the node's process is running but does not respond, or
// reports that it is stopping.
func (n *Node) mayBeExiting(ctx context.Context) bool {
	_, exited := n.exited()
	if _, runs := n.State(); exited || !runs {
		return false
	}
	var status struct {
		NotReady []string `json:"not_ready"`
	}
	return n.JSON(ctx, "GET", "/v1/status", "", &status) != nil || slices.Contains(status.NotReady, "stopping")
}

// RestartIfExited restarts a node that has exited on its own and returns its exit
// status. It returns "" if the node is running.
func (c *Cluster) RestartIfExited(ctx context.Context, n *Node) (status string, err error) {
	if status = n.ReapIfExited(ctx); status != "" {
		err = c.Start(n)
	}
	return status, err
}
