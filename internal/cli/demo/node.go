package demo

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// A demoNode is one node of the demo cluster. It keeps its name, addresses and data
// directory across kill and restart.
type demoNode struct {
	number  int
	name    string
	dir     string
	bind    string     // mesh address, fixed at the first start so that a restart reuses the port
	http    string     // API address, fixed in the same way
	dns     string     // DNS address, fixed in the same way
	node    *node.Node // nil while the node is down
	stopDNS func()     // valid while node is not nil
}

func (n *demoNode) stop(ctx context.Context) error {
	n.stopDNS()
	err := n.node.Stop(ctx)
	n.node = nil
	return err
}

// checkUp returns an error for the user of the shell if the node is down.
func (n *demoNode) checkUp() error {
	if n.node == nil {
		return fmt.Errorf("%s is down: 'use N' selects another node, 'restart %d' starts it", n.name, n.number)
	}
	return nil
}

func (n *demoNode) role() string {
	if n.number <= servers {
		return "server"
	}
	return "agent"
}

func (n *demoNode) put(ctx context.Context, keyspace, key string, value []byte, ephemeral bool) error {
	ks, err := n.node.Keyspace(ctx, keyspace)
	if err == nil {
		_, err = ks.Put(ctx, key, value, &client.PutOptions{Ephemeral: ephemeral})
	}
	if err != nil {
		return fmt.Errorf("put on %s: %w", n.name, err)
	}
	return nil
}

func (n *demoNode) get(ctx context.Context, keyspace, key string) (client.Entry, error) {
	ks, err := n.node.Keyspace(ctx, keyspace)
	if err != nil {
		return client.Entry{}, err
	}
	return ks.Get(ctx, key, &client.GetOptions{Siblings: true})
}

// watch opens a watch that delivers only future changes.
func (n *demoNode) watch(ctx context.Context, keyspace, prefix string) (client.Watch, error) {
	ks, err := n.node.Keyspace(ctx, keyspace)
	if err != nil {
		return nil, err
	}
	return ks.Watch(ctx, prefix, &client.WatchOptions{UpdatesOnly: true})
}

func (n *demoNode) del(ctx context.Context, keyspace, key string) error {
	ks, err := n.node.Keyspace(ctx, keyspace)
	if err != nil {
		return fmt.Errorf("delete on %s: %w", n.name, err)
	}
	d, err := ks.Delete(ctx, key, nil)
	switch {
	case err != nil:
		return fmt.Errorf("delete on %s: %w", n.name, err)
	case !d.Deleted:
		return fmt.Errorf("delete on %s: %w", n.name, client.ErrNotFound)
	}
	return nil
}

func (n *demoNode) keys(ctx context.Context, keyspace, prefix string) ([]string, error) {
	ks, err := n.node.Keyspace(ctx, keyspace)
	if err != nil {
		return nil, fmt.Errorf("list on %s: %w", n.name, err)
	}
	var keys []string
	for e, err := range ks.List(ctx, prefix, &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			return nil, fmt.Errorf("list on %s: %w", n.name, err)
		}
		keys = append(keys, e.Key)
	}
	return keys, nil
}
