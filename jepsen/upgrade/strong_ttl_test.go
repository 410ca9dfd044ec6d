//go:build linux && integration

package upgrade

import (
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// While a released server remains, a put with a TTL still works at every node, through a lease
// session, and nothing reaches the Raft log that would halt that server. After the upgrade, keys
// get a TTL of their own.
func TestStrongTTLDuringUpgrade(t *testing.T) {
	t.Parallel()
	for _, from := range []release{v010, v020} {
		t.Run(from.name, func(t *testing.T) {
			t.Parallel()
			strongTTLDuringUpgrade(t, from)
		})
	}
}

func strongTTLDuringUpgrade(t *testing.T, from release) {
	c := startCluster(t, lab.Options{Nodes: 4, Servers: 3, Binary: released[from.commit].Path(t), Plain: true})
	server, old, agent := c.Nodes[0], c.Nodes[2], c.Nodes[3]
	upgrade := func(nodes ...*lab.Node) {
		for _, n := range nodes {
			c.restart(n, current.Path(t))
			c.awaitMembers(c.Nodes)
		}
	}
	// await calls try with the strong keyspace at each of the nodes, until it reports true.
	await := func(what string, try func(client.Keyspace) (bool, error), nodes ...*lab.Node) {
		t.Helper()
		must(t, c.Await(c.ctx, nodes, waitTimeout, what, func(n *lab.Node) (bool, error) {
			at, err := n.Client(c.ctx)
			if err != nil {
				return false, err
			}
			ks, err := at.Keyspace(c.ctx, strong)
			if err != nil {
				return false, err
			}
			return try(ks)
		}))
	}
	// put writes a key with a TTL, and reports whether it has that TTL without a session.
	put := func(ks client.Keyspace, ttl time.Duration) (own bool, err error) {
		if _, err := ks.Put(c.ctx, "key", []byte("1"), &client.PutOptions{TTL: ttl}); err != nil {
			return false, err
		}
		e, err := ks.Get(c.ctx, "key", nil)
		return !e.Expires.IsZero(), err
	}

	upgrade(server, c.Nodes[1], agent)
	await("refuse a long TTL", func(ks client.Keyspace) (bool, error) {
		_, err := put(ks, 48*time.Hour)
		if errors.Is(err, client.ErrNotUpgraded) {
			return true, nil
		}
		return false, err
	}, server, agent)
	await("store a key with a lease session", func(ks client.Keyspace) (bool, error) {
		own, err := put(ks, time.Hour)
		return err == nil && !own, err
	}, server, agent, old) // the old server can only read the key if it has not halted

	upgrade(old)
	await("store a key with its own TTL", func(ks client.Keyspace) (bool, error) {
		return put(ks, 48*time.Hour)
	}, c.Nodes...)
}
