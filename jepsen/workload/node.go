//go:build linux

package workload

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A Node is one meshkv node, across restarts. It is either a real process ([lab.Node]),
// or an agent in virtual time. It is safe for concurrent use.
type Node interface {
	// String returns the node's name.
	String() string
	// Client returns the shared client of the node's API. Network faults do not affect
	// it, it reconnects after a restart, and its calls fail at once while the node is down.
	Client(ctx context.Context) (*client.Client, error)
	// Pid identifies the node's current process. It is 0 if there is none.
	Pid() int
	// State reports whether the node is running, along with a counter that changes with
	// every start, exit and signal.
	State() (mark uint64, runs bool)
	// Full reports whether the node may legitimately report a full disk.
	Full() bool
	// Skewed reports whether the node's clock is wrong.
	Skewed() bool
}

// NodesOf converts nodes to a value for Site.Nodes.
func NodesOf[N Node](nodes []N) []Node {
	all := make([]Node, len(nodes))
	for i, n := range nodes {
		all[i] = n
	}
	return all
}

// inLab returns the real process behind n. Only a workload that NeedsLab may call it.
func inLab(n Node) *lab.Node { return n.(*lab.Node) }

// Others returns all nodes except one.
func (s *Site) Others(except Node) []Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n Node) bool { return n == except })
}

// Await polls each node in turn until cond returns true for it, and returns cond's last
// error if the timeout expires first. The argument what completes the message "wait for
// n1 to ...".
func (s *Site) Await(ctx context.Context, nodes []Node, timeout time.Duration, what string, cond func(Node) (bool, error)) error {
	deadline := time.Now().Add(timeout)
	for _, n := range nodes {
		if err := agents.Await(ctx, time.Until(deadline), n.String()+" to "+what, func(context.Context) error {
			ok, err := cond(n)
			if ok && err == nil {
				return nil
			}
			return cmp.Or(err, errors.New("the condition is false"))
		}); err != nil {
			return err
		}
	}
	return nil
}

// membersAt returns the status of every member as a node sees it, by name.
func membersAt(ctx context.Context, at Node) (map[string]string, error) {
	c, err := at.Client(ctx)
	if err != nil {
		return nil, err
	}
	members, err := c.Members(ctx)
	status := make(map[string]string)
	for _, m := range members {
		status[m.Name] = string(m.Status)
	}
	return status, err
}
