// Package readreplica maintains the two kinds of read-only replica of a strong keyspace:
// mirrors and ordered replicas.
//
// # Mirrors
//
// A mirror lets a node answer local reads of a strong keyspace without being a member of
// its Raft group. It is an eventual keyspace with an ID that users cannot name, so it
// replicates by gossip like any other. A node holds a mirror if it is configured to hold
// the strong keyspace (--keyspaces, or a join) and has no Raft replica of it; such a node
// is a reader. While a reader exists, the members of the Raft group hold the mirror too,
// and feed it from their state machines. Both sets follow from the placement table and the
// member directory, so all nodes agree on who holds a mirror.
//
// [Mirrors.Run] opens, feeds, audits and releases the local mirrors. The other methods of
// [Mirrors] are safe for concurrent use.
//
// # Ordered replicas
//
// An ordered replica is a copy of a strong keyspace, at a node without a Raft replica,
// that applies the keyspace's changes in revision order.
//
// A mirror gets its changes by gossip, which reorders them and merges the changes to one
// key. It is cheap to spread over many nodes, but it has no history, and its contents need
// not be those of any one revision. The etcd and Consul endpoints promise both. An ordered
// replica therefore reads the change stream of one server, like a watch of all keys, and
// serves any number of local reads and watches from the result.
//
// A node keeps an ordered replica only of the keyspaces passed to [OrderedReplicas.Keep],
// because each one costs memory at the node and one stream at a server.
//
//	ordered.go          starts and stops replicas
//	ordered_replica.go  chooses a server, and follows its changes
//	ordered_file.go     persists a replica, so that it can serve after a restart without any server
package readreplica
