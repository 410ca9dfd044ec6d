// Package replicas manages a node's local replicas of eventual keyspaces, and connects
// them to the node's links.
//
// Package holdings is the pure state machine that decides which replicas exist and which
// links they replicate over. A [Set] is its driver: it feeds the state machine with client
// requests, registry entries and peer announcements, and executes the resulting effects.
//
// # Life of a replica
//
// A [Replica] is opened when a client first writes to a keyspace, when the keyspace
// registry or a peer reports a keyspace that the node is configured to replicate, or
// when it is found on disk at startup. If other nodes already have data, the replica is
// joining: it accepts writes, but does not serve reads until its initial sync is
// complete. It is dropped when the keyspace is removed or the node leaves it.
//
// A keyspace that a node creates without the cluster's history is provisional, because the
// cluster may know the name under a later generation. provisional.go explains how its writes
// reach that generation.
//
// The set also contains the system keyspaces and the mirrors, which are read-only replicas
// of strong keyspaces. They replicate over the same links, but the keyspace registry does
// not list them.
//
// # What the node knows
//
// A Set is also the driver of the state machines in package knowledge. It passes them what it
// observes, and publishes each replica's status to the node ([Set.Status]) and to its peers.
// [Set.NotReady] derives the node's readiness from the result.
//
// # Concurrency
//
// Set and Replica are safe for concurrent use. [Set.Get] and the predicates of Replica
// take no lock, because they are on the path of every local read. One mutex serializes all
// changes of replicas and links; it is acquired before the mutex of any keyspace.
//
// # Read watermarks
//
// A read watermark records what a node has served from other nodes' replicas, so that its
// clients never see time go backwards.
//
// A node forwards reads if it has no replica of a keyspace, or if its replica is still
// receiving the initial data. The replica that answers the next request, remote or local,
// may be behind the one that answered before. [Watermarks] keeps causal order across such
// a switch. [RemoteReads] makes a local write wait for the values that it has to replace.
//
// These types only keep the records; package route does the waiting.
//
// # Services
//
// A [ServiceHost] gives the service catalog its replica and its view of membership.
//
// client.ServicesKeyspace is created by the first registration in the cluster. Like any
// other keyspace, it is replicated by the nodes that replicate all keyspaces. A node with
// a list of keyspaces joins it when one of its clients first uses the service catalog.
package replicas
