// Package peers tracks the other nodes of the cluster: how to find them, which keyspaces
// they replicate, and the links to them. [Seeds] holds the addresses that the node was
// configured to join, and explains to operators why one is unreachable. The mesh does the
// dialing.
//
// # The member view
//
// A [View] is the one answer to the questions of who is a member, who is alive, and who
// replicates a keyspace. It is immutable, and the [Directory] replaces it whenever one of
// four sources changes:
//
//   - the mesh's member list, with its verdict on each member's liveness
//   - the [Record] that each node publishes under its name in the system keyspace _members
//   - the keyspaces that linked peers announce, which can be newer than their records
//   - the servers to which the placement table assigns each strong keyspace
//
// Other components never combine these sources themselves. Where they need different rules,
// the rules are methods of [Member], such as Belongs and CountsForAcks. A component that must
// react to changes compares views; see [View.ChangesSince].
//
// A failed node still counts as a replica of its keyspaces until it leaves or is reaped.
//
// # Topology
//
// The topology decides to which peers a node keeps links, and which role each link plays
// in the gossip of each keyspace.
//
// Package gossip/overlay computes a node's neighbors from a list of members. A [Topology]
// runs that computation for the whole cluster, and again for each keyspace that only some
// nodes replicate. It repeats the computation, debounced, when membership or the set of
// replicas changes, and publishes each result as an immutable snapshot.
//
// # Links
//
// The replication traffic of all keyspaces is multiplexed over the mesh links of a node.
//
// A [Peer] is one established link. It runs a sender, which polls the keyspaces that have
// data for the peer round-robin, and a receiver, which dispatches frames to their
// keyspaces. A [Table] holds the peers of a node. Both are safe for concurrent use.
//
// Each frame starts with the ID of its keyspace:
//
//	[ID length u8] [keyspace ID] [payload]
//
// A frame with an empty ID is a control frame, which concerns the node as a whole:
//
//	[0] [kind u8] [payload]
//
// Control frames carry a node's interest (the keyspaces that it replicates; see
// [holdings.Interest]) and the messages of an [Exchange]. Unknown kinds are skipped.
package peers
