// Package strong is part of meshkv's engine; applications use packages node and client.
//
// It serves a strong keyspace from a local Raft replica. A [Space]
// translates the calls and types of package client into commands and reads of the state
// machine (consensus/machine), and translates the results and errors back.
//
// Writes are proposed through the replica. Reads use an immutable view of the state
// machine, and are linearizable unless the caller asks for a local read. A Space has no
// mutable state, and is safe for concurrent use.
package strong
