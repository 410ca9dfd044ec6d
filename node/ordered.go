package node

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/node/internal/readreplica"
)

// orderedDir is the subdirectory of the data directory that holds the ordered replicas.
const orderedDir = "ordered"

func (n *Node) newOrdered() *readreplica.OrderedReplicas {
	return readreplica.NewOrderedReplicas(readreplica.OrderedConfig{
		Name:     n.cfg.Name,
		Dir:      n.inDir(orderedDir),
		Strong:   n.strong,
		Mirrors:  n.mirrors,
		Replicas: n.replicas,
		Peers:    n.forward,
		Level:    n.directory.Level,
		Logger:   n.log,
	})
}

// KeepOrderedReplica makes this node serve some calls on a strong keyspace by itself, even
// while no server is reachable: client.CallEvents, and the reads of keys that set
// client.StrongCall.Local. The keyspace need not exist yet.
//
// A node that has no Raft replica of the keyspace follows the changes of a server for this
// purpose, and keeps the keys and their recent history in memory and on disk. The method
// has no effect while [Config.Keyspaces] excludes the keyspace. Call it after every start.
//
// Low-level API: protocol endpoints use this, and most applications do not need it.
func (n *Node) KeepOrderedReplica(keyspace string) { n.ordered.Keep(keyspace) }

// AfterStrongChange waits like c, a call of kind client.CallEvents, but occupies no goroutine
// meanwhile. It calls resume once, in a new goroutine, when c would have returned. The caller
// can then fetch the changes, starting at the revision that resume receives. AfterStrongChange
// returns false, and never calls resume, if c might not block, or if the node has no ordered
// replica of the keyspace (see [Node.KeepOrderedReplica]).
//
// Low-level API: protocol endpoints use this, and most applications do not need it.
func (n *Node) AfterStrongChange(ctx context.Context, keyspace string, c *client.StrongCall, resume func(revision uint64)) bool {
	f := n.ordered.Follower(keyspace)
	return f != nil && c.Range != nil && f.AfterChange(ctx, c, resume)
}

// A StrongContact describes a node's contact with the servers of a strong keyspace.
type StrongContact struct {
	// HasLeader is false if the node knows that it cannot reach a leader. It is true at
	// a node without a local replica, which does not monitor the servers.
	HasLeader bool
	// Age is the time since the local replica was last known to be current. It is 0 at
	// the leader, and at a node without a local replica.
	Age time.Duration
	// ServersID identifies the servers that bootstrapped the cluster's strong keyspaces.
	// It differs between clusters, and after all servers were wiped. It is empty until
	// the node has learned of a strong keyspace.
	ServersID string
}

// StrongServers returns the names of the servers that have a Raft replica of a keyspace,
// as far as this node knows. It does no I/O.
func (n *Node) StrongServers(keyspace string) []string { return n.strong.Servers(keyspace) }

// StrongContact describes this node's Raft replica or ordered replica of a keyspace (see
// [Node.KeepOrderedReplica]). It does no I/O.
func (n *Node) StrongContact(keyspace string) StrongContact {
	e, ok := n.strong.Entry(keyspace)
	if !ok {
		e, _ = n.strong.Entry(host.System)
	}
	c := StrongContact{HasLeader: true, ServersID: e.Cluster}
	if r, _ := n.strong.Replica(keyspace); r != nil && r.Serves() {
		last := r.Group().LastContact()
		if last.IsZero() {
			last = r.Group().RestoredAsOf()
		}
		c.HasLeader, c.Age = r.Group().Leader().ID != "", time.Since(last).Truncate(time.Millisecond)
	} else if contact, ok := n.ordered.Contact(keyspace); ok {
		c.HasLeader, c.Age = contact.HasLeader, max(time.Since(contact.CurrentAt), 0)
	}
	return c
}
