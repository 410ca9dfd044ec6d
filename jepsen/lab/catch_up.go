//go:build linux

package lab

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// CatchUp waits until each of nodes is ready and has applied every write to an eventual
// keyspace that each of others had applied when it was queried.
func (c *Cluster) CatchUp(ctx context.Context, keyspace string, nodes, others []*Node, timeout time.Duration) error {
	if err := c.Await(ctx, nodes, timeout, "become ready", func(n *Node) (bool, error) { return n.Ready(ctx) }); err != nil {
		return err
	}
	for _, other := range others {
		var known client.Token
		if err := c.Await(ctx, []*Node{other}, timeout, "return a consistency token", func(n *Node) (bool, error) {
			err := n.readAfter(ctx, keyspace, "", &known)
			return err == nil, err
		}); err != nil {
			return err
		}
		if err := c.Await(ctx, nodes, timeout, "catch up with "+other.Name, func(n *Node) (bool, error) {
			err := n.readAfter(ctx, keyspace, known, nil)
			return err == nil, err
		}); err != nil {
			return err
		}
	}
	return nil
}

// readAfter performs a read that waits for the writes covered by the consistency token
// after. If seen is not nil, it receives a token for everything that the node has
// applied.
func (n *Node) readAfter(ctx context.Context, keyspace string, after client.Token, seen *client.Token) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, err := n.Client(ctx)
	if err != nil {
		return err
	}
	ks, err := c.Keyspace(ctx, keyspace)
	if err != nil {
		return err
	}
	_, err = ks.Get(ctx, "known", &client.GetOptions{After: after, Token: seen})
	if errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}

// AwaitSynced waits until every node has a replica of the keyspace that has completed its
// initial sync.
func (c *Cluster) AwaitSynced(ctx context.Context, keyspace string, timeout time.Duration) error {
	return c.Await(ctx, c.Nodes, timeout, "complete the initial sync of "+keyspace, func(n *Node) (bool, error) {
		var status json.RawMessage
		if err := n.JSON(ctx, "GET", "/v1/status", "", &status); err != nil {
			return false, err
		}
		return true, agents.CheckSynced(status, keyspace)
	})
}
