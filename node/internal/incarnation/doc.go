// Package incarnation tracks the incarnations under which nodes write, garbage-collects
// those that have ended, and hands off a node's writes before the node leaves.
//
// Every write is identified by an incarnation and a sequence number. A node takes a new
// incarnation at each start, so it never reuses an identifier, even if it loses its disk.
// An incarnation is alive, failed or closed. Ephemeral keys are hidden while their
// incarnation is failed, and deleted when it is closed. Closing is permanent.
//
// A [Manager] has two jobs. It derives the states of other nodes' incarnations from SWIM
// membership and passes them to the local replicas. It also renews this node's own
// incarnation when that has grown old or can no longer write.
//
// # Sealing
//
// Sealing garbage-collects the incarnations of nodes that have restarted, left or died, so
// that the causal clocks of keyspaces do not grow without bound.
//
// An incarnation is sealed once it is closed and all replicas agree on which of its writes
// exist. One member publishes a [crdt.Proposal] that lists incarnations to seal or retire,
// and adopts it when all members have accepted it. A [Sealer] drives that protocol for
// every local replica; see docs/design/replicas.md. While a member is older than version
// 0.4, the Sealer drives [keyspace.Seals] instead, in which members compare surveys of all
// closed incarnations.
//
// The Sealer also closes dead incarnations that SWIM membership cannot report, because
// they would block sealing forever.
//
// The shared state is in the system keyspace _seals:
//
//	_proposals/ID       the standing proposal for the keyspace with that ID
//	_proposals/ID/NODE  the node's acceptance of a proposal
//	_absences           since when each failed incarnation has been absent
//	ID/NODE             the node's latest survey of the keyspace, as an ephemeral key
//	ID                  the latest agreement that was reached from surveys
//
// These keys change only after an incarnation has ended, so a stable cluster has no
// sealing traffic.
//
// # Quota
//
// The quota of a bounded counter belongs to an incarnation. A node inherits the quota of its own
// earlier incarnations; see [Handoff.RunInheritance] and docs/design/replicas.md.
//
// # Handoff
//
// A [Handoff] makes sure that a node's eventual writes survive when the node leaves a
// keyspace or the cluster.
//
// A node drops a replica only after another node has acknowledged two things. First, the
// other node has all of the replica's data, and has it on disk if the leaving node has a
// disk. Second, the other node is not leaving the keyspace itself. Anti-entropy moves the
// data; the Handoff only asks for acknowledgements.
//
// A leaving node first stops giving acknowledgements, and only then asks for one. Nodes
// that leave at the same time therefore never rely on each other, not even in a cycle. If
// node A acknowledged the data of node B, then A had not started to leave yet, so the
// acknowledgement that A later needs must also cover B's data. If two nodes wait for each
// other, the node whose name sorts later backs off.
//
// The final check runs after the replica has been detached from its links. That matters
// for nodes of protocol version 0, which hand off data without asking for an
// acknowledgement. Their data either arrived before the replica was detached, and is
// covered by the final check, or was never accepted.
package incarnation
