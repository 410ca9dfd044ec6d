//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// CreateStrong creates a strong keyspace, retrying until the cluster has formed, and
// waits until every node serves it.
func (c *Cluster) CreateStrong(ctx context.Context, keyspace string, voters int, timeout time.Duration) error {
	spec := client.KeyspaceSpec{Name: keyspace, Mode: "strong", Voters: voters}
	if err := c.Await(ctx, c.Nodes[:1], timeout, "create a strong keyspace", func(n *Node) (bool, error) {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		at, err := n.Client(attempt)
		if err == nil {
			err = at.CreateKeyspace(attempt, spec)
		}
		if errors.Is(err, client.ErrConflict) { // the Consul endpoint has created it with the default number of voters
			err = at.SetVoters(attempt, keyspace, voters)
		}
		return err == nil, err
	}); err != nil {
		return err
	}
	return c.AwaitServing(ctx, keyspace, timeout)
}

// Apart isolates every node from every other node until the switch is healed.
func (c *Cluster) Apart() error {
	var groups [][]string
	for _, n := range c.Nodes {
		groups = append(groups, []string{n.Name})
	}
	return c.Switch.Partition(groups...)
}

// AwaitServing waits until every node answers a linearizable read of a strong keyspace.
func (c *Cluster) AwaitServing(ctx context.Context, keyspace string, timeout time.Duration) error {
	return c.Await(ctx, c.Nodes, timeout, "serve "+keyspace, func(n *Node) (bool, error) {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		at, err := n.Client(attempt)
		if err != nil {
			return false, err
		}
		_, err = at.StrongCall(attempt, keyspace, &client.StrongCall{Kind: client.CallTxn,
			Txn: &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: "serving"}}}}})
		return err == nil, err
	})
}

// AwaitLeader waits until a node outside except reports a leader of the strong keyspace
// that is also outside except, and returns that leader.
func (c *Cluster) AwaitLeader(ctx context.Context, keyspace string, timeout time.Duration, except ...*Node) (leader *Node, info client.StrongInfo, err error) {
	candidates := c.Others(except...)
	err = agents.Await(ctx, timeout, "a leader of "+keyspace, func(ctx context.Context) error {
		last := errors.New("no node reports a leader")
		for _, n := range candidates {
			reported, err := n.strongInfo(ctx, keyspace)
			if err != nil {
				last = err
			} else if i := slices.IndexFunc(candidates, func(n *Node) bool { return n.Name == reported.Leader }); i >= 0 {
				leader, info = candidates[i], reported
				return nil
			}
		}
		return last
	})
	return leader, info, err
}

func (n *Node) strongInfo(ctx context.Context, keyspace string) (client.StrongInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	at, err := n.Client(ctx)
	if err != nil {
		return client.StrongInfo{}, err
	}
	return at.StrongInfo(ctx, keyspace)
}

// AwaitVoters waits until the strong keyspace has the given number of voters. A keyspace that
// is created while servers are still registering starts with fewer, and grows afterward.
func (c *Cluster) AwaitVoters(ctx context.Context, keyspace string, voters int, timeout time.Duration) error {
	return c.Await(ctx, c.Nodes[:1], timeout, fmt.Sprintf("see %d voters", voters), func(n *Node) (bool, error) {
		info, err := n.strongInfo(ctx, keyspace)
		have := 0
		for _, v := range info.Voters {
			if v.Role == "voter" {
				have++
			}
		}
		return have == voters, err
	})
}
