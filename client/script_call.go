package client

// The kinds of calls that support the scripts of the Redis endpoint. They change only
// state that the keyspace's leader keeps in memory, and that is lost when the leader
// changes. They fail with ErrNotUpgraded until all members support them.
const (
	// CallReserve waits for earlier writes to the keys of the steps in Program, and then
	// makes the leader delay later ones, so that an optimistic transaction on those keys
	// does not conflict. The reservation ends when the write with the ID Request has been
	// applied, or after TTL. A TTL of 0 cancels it. A reservation is not a lock: the write
	// still needs guards.
	CallReserve StrongCallKind = iota + 64
	// CallScript adds the source in Value to the leader's script cache. If Name is set, it
	// instead looks up the script with that SHA-1 digest, and returns its source as the only
	// element of Keys, which is empty if the cache does not have the script.
	CallScript
	// CallFlushScripts empties the leader's script cache.
	CallFlushScripts
)
