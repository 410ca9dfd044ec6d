// Package meshkv is the guide to meshkv's Go API. The package itself exports nothing.
//
// meshkv gives the replicas of a daemon membership, shared state and leader election, without
// an external database. A program either embeds a node (package [node]) or dials one (package
// [client]). Both give it a [client.Cluster], so the rest of its code is the same.
//
//	cfg := node.Config{
//		Cluster: "app", Authority: "/secret/authority.pem", Join: []string{"app-peers:7950"},
//		BootstrapExpect: 3, SelfHeal: true,
//	}
//	err := node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
//		routes, err := n.Keyspace(ctx, "routes")
//		if err != nil {
//			return err
//		}
//		table := client.NewMap(routes, "", nil)
//		defer table.Close()
//		for {
//			select {
//			case <-table.Changed():
//				wanted := slices.Collect(table.Range(""))
//				if _, stale := table.Stale(); !stale { // a node that is cut off may lack keys
//					replaceRoutes(wanted)
//				}
//			case <-ctx.Done():
//				return nil
//			}
//		}
//	})
//
// The sections below name everything that most applications need. For a complete daemon with a
// failover test, see [examples/agent].
//
// # Start or connect
//
//   - [node.Run] runs a node for the duration of a function, and [node.Config] configures it. Use
//     [node.Start] and [node.Node.Stop] if your program manages lifetimes itself.
//   - [client.Dial] connects to a node in another process.
//   - [node.Node.WaitReady] blocks until the node has caught up with its cluster.
//
// # Share state
//
// Data lives in keyspaces. An eventual keyspace needs no servers. Every node reads it from memory,
// and accepts writes even during a partition.
//
//   - [client.Keyspace] has Put, Get, Delete, List and Watch.
//   - [client.PutOptions] gives a key a TTL, or ties it to the life of its node.
//   - [client.NewTyped] stores Go values, for example with [client.JSONCodec].
//   - [client.NewMap] keeps a copy of a prefix. [client.Map.Changed] drives a reconcile loop, and
//     [client.Map.Stale] reports when the copy may be out of date.
//   - [client.CounterOf], [client.SetOf] and [client.MapOf] merge concurrent updates.
//
// # Track members and divide work
//
//   - [client.NewMembership] reports a [client.MemberEvent] for each current [client.Member], and
//     then for each change.
//   - [node.Node.UpdateMeta] publishes metadata, such as a port, to all members.
//   - [client.Membership.Owns] and [client.Membership.Owners] assign keys to the live members, and
//     [client.Membership.Changed] signals a new assignment. Set [client.MembershipOptions.Group],
//     so that only the members that do the work own keys. During a partition, each side can have an
//     owner for every key.
//
// # Elect a leader
//
// A strong keyspace is replicated with Raft among the nodes that are servers, and works while a
// majority of them is connected.
//
//   - [client.RunAsLeader] runs a function on one node at a time, with a [client.FencingToken].
//   - [client.Strong] has locks, semaphores, transactions and compare-and-swap.
//
// # Handle errors
//
// Match errors with [errors.Is], in this order, because one error can match several values. A write
// that returns [client.ErrUnknownOutcome] may have been applied. After [client.ErrUnavailable],
// [client.ErrJoining] or [client.ErrNoQuorum], retry later. [client.ErrNotFound] and
// [client.ErrConflict] are results. [client.ErrClosed] means that the node has stopped, or that the
// client is closed.
//
// # Test
//
// Package [github.com/meshkv/meshkv/node/clustertest] starts, partitions and heals a cluster
// inside a test, in virtual time.
//
// # Other packages
//
// The module's other packages implement meshkv itself, and are not designed for applications. The
// [manual] has more examples, and a table for programs that come from memberlist or serf.
//
// [examples/agent]: https://github.com/meshkv/meshkv/tree/main/examples/agent
// [manual]: https://github.com/meshkv/meshkv/blob/main/docs/go/README.md
package meshkv

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// Documentation tools resolve the links above only to packages that are imported by name.
var _ client.Cluster = (*node.Node)(nil)
