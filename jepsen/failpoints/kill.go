//go:build linux

package failpoints

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

// Build compiles meshkv with failpoints enabled. If mutant is not empty, it applies
// that patch file first.
func Build(ctx context.Context, dir, mutant string) (binary string, err error) {
	return process.Build(ctx, dir, mutant, "failpoints")
}

// Enable configures the stopped node n to open a failpoint control socket in dir on
// every start.
func Enable(n *lab.Node, dir string) { n.Env = failpoint.Environment(dir) }

// ErrNotReached reports that a node did not reach the failpoint in time. The node is
// still running, and the failpoint has been disarmed.
var ErrNotReached = errors.New("failpoint was not reached")

// KillAt arms a failpoint so that n kills itself on the hit-th time that it reaches the
// point from now on, and waits until n dies or ctx is done. The caller drives the node
// to the point, either with client load or with the optional function provoke. KillAt
// returns a description of the kill.
func KillAt(ctx context.Context, n *lab.Node, dir, point string, hit int, provoke func(context.Context) error) (proof string, err error) {
	c := failpoint.Client{Dir: dir, Pid: n.Pid()}
	if err := c.Arm(ctx, point, fmt.Sprintf("kill@%d", hit)); err != nil {
		// Under load, the node can reach the point and die before it has replied.
		if killedAt, _, _ := c.Killed(); killedAt != point {
			return "", fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	var provokeErr error
	if provoke != nil {
		provokeErr = provoke(ctx) // may fail because the node dies during the call
	}
	if err := n.AwaitDeath(ctx); err != nil {
		return "", errors.Join(notReached(c, point, hit), err, provokeErr)
	}
	return confirmKill(c, n, point)
}

// KillAtStart starts n with a failpoint armed, so that it kills itself on the hit-th
// time that it reaches the point, and waits for that. Later starts of n are not armed.
func KillAtStart(ctx context.Context, cluster *lab.Cluster, n *lab.Node, dir, point string, hit int) (proof string, err error) {
	n.Env = failpoint.Environment(dir, fmt.Sprintf("%s=kill@%d", point, hit))
	defer Enable(n, dir)
	if err := cluster.Start(n); err != nil {
		return "", err
	}
	c := failpoint.Client{Dir: dir, Pid: n.Pid()}
	if err := n.AwaitDeath(ctx); err != nil {
		return "", errors.Join(notReached(c, point, hit), err)
	}
	return confirmKill(c, n, point)
}

// confirmKill verifies that n died at the given failpoint rather than for another
// reason, and describes the kill.
func confirmKill(c failpoint.Client, n *lab.Node, point string) (proof string, err error) {
	name, hits, err := c.Killed()
	if err != nil {
		return "", err
	}
	if name != point {
		return "", fmt.Errorf("%s was killed by %q, not at %s", n.Name, name, point)
	}
	return fmt.Sprintf("pid %d killed itself at %s after %d hits", c.Pid, point, hits), nil
}

// notReached disarms the failpoint and returns an ErrNotReached with its hit count. It
// returns nil if the node does not respond.
func notReached(c failpoint.Client, point string, hit int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	hits, err := c.Disarm(ctx, point)
	if err != nil {
		return nil
	}
	return fmt.Errorf("%w: %s was hit %d times since the node started, and was armed to kill after %d further hits", ErrNotReached, point, hits, hit)
}
