// Package keyspace is part of meshkv's engine; applications use packages node and client.
//
// It implements one node's replica of an eventually consistent keyspace.
// A [Keyspace] wraps the deterministic [gossip.Replicator] in a mutex, connects it to
// the disk and the clock, and serves the [client.Keyspace] API from the replica's
// cells. [Env] holds what all keyspaces of a node share. Package crdt defines the data
// model, keyspace/cells indexes the cells, and keyspace/feed implements watches.
//
// Writes, received frames and ticks run one at a time under the keyspace's mutex. Get
// reads a concurrent hash table without locking, unless the keyspace is in causal
// order. Watches and lists take the mutex for one page of keys at a time.
//
// The client API:
//
//	keyspace.go                        Keyspace and Env
//	read.go, write.go, watch.go        Get, List, Put, Delete, Watch
//	typed.go, update.go, elements.go   sets, maps, counters and other types
//	log_entries.go                     reads of logs
//	expiry.go                          changing a key's expiry
//	write_concern.go, syncer.go        waiting for acknowledgements from other members and their disks
//	token.go, token_wait.go            consistency tokens
//	contents.go                        point-in-time snapshots of all keys
//	history.go, status.go              diagnostics
//	undo.go                            the history on disk
//	settings.go, rate_limit.go         limits and other per-keyspace settings
//	level.go                           the features that all members support
//	schema.go                          JSON Schema validation
//
// Replication and background work:
//
//	publish.go                         passing each change to the store, the expiry index and the feed
//	replication.go, join.go            links, frames, ticks and the initial sync
//	backpressure.go, round_limit.go    limits on queues and on anti-entropy rounds
//	lifetimes.go, owners.go            TTLs and ephemeral cells
//	annotations.go                     applying and collecting expiry cells and increments
//	siblings.go, causal.go             removing the losers of concurrent puts; causal order
//	compaction.go                      reducing the memory of values that have stopped changing
//	clock.go                           the hybrid logical clock
//	next_tick.go, tick_scheduler.go    sleeping until the next tick is due
//
// Lifecycle:
//
//	mirror.go                          read-only replica of a strong keyspace
//	drop.go, reopen.go, handoff.go     dropping and rebuilding a replica
//	renew.go, ephemeral.go             switching to a new incarnation
//	bounded_*.go                       transferring the quota of bounded counters
//	survey.go, seals.go                sealing closed incarnations
package keyspace
