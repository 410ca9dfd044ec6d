// Package holdings is part of meshkv's engine; applications use packages node and client.
//
// It decides which keyspaces a node replicates, and over which of its
// links.
//
// [State] is a pure state machine. Its driver, package node/internal/replicas, passes
// it one [Input] at a time, and executes the resulting effects in order before passing
// the next input. Applications have no reason to import this package.
//
// A node has a replica of (it "holds") each keyspace that exists and that the node is
// configured to replicate ([Wishes]). It learns which keyspaces exist from the keyspace
// registry (the system keyspace _keyspaces), and from the [Interest] that each peer
// announces.
//
// Removing a keyspace starts a new generation with a different [ID]. Replicas of the
// old generation are dropped, so their data never reaches the new generation. A
// keyspace replicates over a link while both ends have a replica of the same
// generation. Each newly opened replica gets a new number, its epoch. When a peer sees
// the epoch change, it restarts replication with that replica.
//
// A keyspace is provisional (exported names call it early) if the node created it
// before its keyspace registry had synced with a peer. The node cannot know yet whether
// the name was used and removed before. If so, the replica has the ID of a removed
// generation, and that old removal would wrongly delete the new writes. A provisional
// keyspace is therefore not replicated until the registry has synced. If the registry
// turns out to have a later generation, the writes are moved into that generation. A
// provisional replica without writes is dropped like any other replica of an old
// generation.
package holdings
