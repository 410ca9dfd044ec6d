// Package system opens the system keyspaces: the eventual keyspaces that every node
// replicates and in which the cluster stores its own metadata. Users can read them, but
// not write to them.
//
// # The keyspace registry
//
// A [Registry] reads and writes the list of eventual keyspaces. This package also defines
// which keyspace names and IDs are valid.
//
// The registry is the system keyspace _keyspaces, which every node replicates:
//
//	NAME                   the keyspace's generation and whether it is removed, as a JSON [holdings.Life]
//	ID/SETTING             one setting of one generation of a keyspace, as text
//	_keyspaces/watched/ID  empty; a client has watched the keyspace before it was created
//	_keyspaces/claims/NAME/GENERATION/INCARNATION  the Generation of a [Claim], in decimal
//	_keyspaces/removals/NAME/MODE/GENERATION  a removal that can be undone, as a JSON client.RemovedKeyspace without copies
//	_keyspaces/removal-seen/NAME/MODE/GENERATION  the version vector of the replica at the removing node
//	_keyspaces/removal-successors/NAME/MODE/GENERATION  empty; this keyspace was created on purpose after a removal
//	_keyspaces/removal-reserved/NAME/MODE/GENERATION/SOURCE  what lease sessions held, as a reservation.Table
//	_keyspaces/removal-restored/HISTORY  the generation from which a keyspace was restored, and when; see Restore
//	_keyspaces/removal-stubs/NAME/MODE/GENERATION  the first eventual generation that is newer than the removal
//	_keyspaces/removal-merged/NAME/MODE/GENERATION/NAME/MODE/GENERATION/STATE  empty; the second keyspace has the writes of this replica of the first
//	_keyspaces/removal-released/NAME/HASH  the first generation whose reservations of a lock still count
//	_keyspaces/removal-moving/NAME  empty; writes to the strong keyspace wait while a restore moves keys into it
//	_keyspaces/erasures/ID  an [Erasure], as JSON
//
// Removing a keyspace increments its generation, so its data and settings never carry over
// to a later keyspace of the same name. Concurrent writes of an entry become siblings,
// which readers merge with [holdings.Life.Merge].
//
// A Registry only stores entries. Package replicas opens and drops local replicas in
// response to them.
package system
