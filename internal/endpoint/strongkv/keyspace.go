// Package strongkv gives a protocol endpoint access to the one strong keyspace that it
// serves, with the behavior that clients of etcd and Consul expect.
//
// A [Keyspace] bounds how long a call waits for a quorum, creates the keyspace on first
// use, and reports the node's contact with the servers. [Scan] reads a range of keys at
// one revision, and a [Feed] follows the changes to a range.
package strongkv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// QuorumTimeout is how long a call waits for a quorum, as in etcd and Consul. Failing after
// this time lets a client with a longer deadline try another endpoint, which may be able to
// reach a quorum.
const QuorumTimeout = 7 * time.Second

// Errors that a Keyspace wraps around an error of package client. Match them first, because
// they change the meaning of the wrapped error.
var (
	// ErrQuorumTimeout means that QuorumTimeout has elapsed. A write may still be applied.
	ErrQuorumTimeout = errors.New("no quorum of the servers responded in time")
	// ErrCreate means that the creation of the keyspace has failed. The call that needed the
	// keyspace was not applied, even if the outcome of the creation is unknown.
	ErrCreate = errors.New("create the strong keyspace")
)

// A Cluster creates keyspaces, without checking permissions.
type Cluster interface {
	CreateKeyspace(ctx context.Context, spec client.KeyspaceSpec) error
}

// A Node is a Cluster that runs in the endpoint's process. Its other methods do no I/O, so
// they work while no server is reachable. *node.Node implements it.
type Node interface {
	Cluster
	KeepOrderedReplica(keyspace string)
	AfterStrongChange(ctx context.Context, keyspace string, c *client.StrongCall, resume func(revision uint64)) bool
	StrongContact(keyspace string) node.StrongContact
	StrongServers(keyspace string) []string
}

// A Keyspace is the strong keyspace of an endpoint. It is safe for concurrent use.
type Keyspace struct {
	name    string
	cluster Cluster
	node    Node // nil if cluster is not a Node
}

// Open returns the keyspace with the given name, which need not exist yet. If cluster is a
// [Node], Open makes it keep a local replica, which serves stale reads and changes without
// a server.
func Open(cluster Cluster, name string) *Keyspace {
	k := &Keyspace{name: name, cluster: cluster}
	if k.node, _ = cluster.(Node); k.node != nil {
		k.node.KeepOrderedReplica(name)
	}
	return k
}

// Call executes c with the permissions of caller. It creates the keyspace if that does not
// exist. If the local replica has not reached the revision that a local read asks for, Call
// repeats the read linearizably.
func (k *Keyspace) Call(ctx context.Context, caller client.StrongCaller, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := k.CallExisting(ctx, caller, c)
	if errors.Is(err, client.ErrNoKeyspace) {
		if err = k.Create(ctx); err == nil {
			reply, err = k.CallExisting(ctx, caller, c)
		}
	}
	if c.Local && errors.Is(err, client.ErrFutureRevision) {
		linearizable := *c
		linearizable.Local = false
		return k.Call(ctx, caller, &linearizable)
	}
	return reply, err
}

// CallExisting executes c once, with the permissions of caller. It returns
// client.ErrNoKeyspace if the keyspace does not exist.
func (k *Keyspace) CallExisting(ctx context.Context, caller client.StrongCaller, c *client.StrongCall) (client.StrongReply, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, QuorumTimeout+time.Duration(c.Wait)*time.Millisecond, ErrQuorumTimeout)
	defer cancel()
	reply, err := caller.StrongCall(ctx, k.name, c)
	return reply, markTimeout(ctx, err)
}

// Create creates the keyspace. No client needs a permission for that, because the operator
// asked for the keyspace by enabling the endpoint.
func (k *Keyspace) Create(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, QuorumTimeout, ErrQuorumTimeout)
	defer cancel()
	if err := k.cluster.CreateKeyspace(ctx, client.KeyspaceSpec{Name: k.name, Mode: string(client.ModeStrong)}); err != nil {
		return fmt.Errorf("%w %s: %w", ErrCreate, k.name, markTimeout(ctx, err))
	}
	return nil
}

// markTimeout wraps err in ErrQuorumTimeout if that timeout caused it, as opposed to the
// client's own deadline.
func markTimeout(ctx context.Context, err error) error {
	if err != nil && context.Cause(ctx) == ErrQuorumTimeout && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrTimeout)) {
		return fmt.Errorf("%w: %w", ErrQuorumTimeout, err)
	}
	return err
}

// Contact describes the node's contact with the keyspace's servers. Without a [Node], it
// assumes that they have a leader.
func (k *Keyspace) Contact() node.StrongContact {
	if k.node == nil {
		return node.StrongContact{HasLeader: true}
	}
	return k.node.StrongContact(k.name)
}

// Servers returns the names of the keyspace's servers, as far as the node knows them.
func (k *Keyspace) Servers() []string {
	if k.node == nil {
		return nil
	}
	return k.node.StrongServers(k.name)
}
