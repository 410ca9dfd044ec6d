package machine

import (
	"errors"

	"github.com/meshkv/meshkv/internal/model/program"
)

// Errors returned by commands and reads. A command that fails has no effect.
var (
	// ErrMalformed means that a command cannot be decoded, or has a field that is out
	// of range.
	ErrMalformed = errors.New("malformed command")
	// ErrUnknownVersion means that a command or snapshot was encoded by a newer
	// version.
	ErrUnknownVersion = errors.New("unknown encoding version")
	// ErrUnknownCommand means that the kind of command was added in a newer version.
	ErrUnknownCommand = errors.New("unknown command")
	// ErrApplied means that the index passed to Apply has already been applied.
	ErrApplied = errors.New("index already applied")
	// ErrTooLarge means that a command is too large, or would read too much.
	ErrTooLarge = errors.New("a command is limited to 1.5 MiB and may read at most 4 MiB")
	// ErrLevel means that the command uses a feature that the keyspace has not enabled
	// yet with a Raise command.
	ErrLevel = errors.New("the keyspace does not support this command until all nodes run this version")
	// ErrClock means that the command did not run, because the leader did not stamp it, or
	// because expired keys must be deleted first. The proposer must send it again.
	ErrClock = errors.New("the keyspace has not finished deleting expired keys")
	// ErrCompacted means that the revision is older than the retained history.
	ErrCompacted = errors.New("older than the retained history")
	// ErrFutureRevision means that the keyspace has not reached the revision yet.
	ErrFutureRevision = errors.New("the keyspace has not reached it yet")
	// ErrDuplicateKey means that a transaction would change one key twice.
	ErrDuplicateKey = errors.New("key changed twice in one transaction")
	// ErrKeyNotFound means that a Put with KeepValue or KeepLease names a key that does
	// not exist.
	ErrKeyNotFound = errors.New("key not found")
	// ErrNoSpace means that the quota is exhausted. Deletes, compaction and reads still
	// work.
	ErrNoSpace = errors.New("quota exceeded")
	// ErrLeaseNotFound means that the lease was never granted, was revoked or has
	// expired.
	ErrLeaseNotFound = errors.New("lease not found")
	// ErrLeaseOwner means that the lease belongs to another client.
	ErrLeaseOwner = errors.New("the session belongs to another client; using it requires write permission on the whole keyspace")
	// ErrLeaseExists means that the requested lease ID is in use.
	ErrLeaseExists = errors.New("lease exists")
	// ErrLocked means that the lock is not available and Acquire.Try was set.
	ErrLocked = errors.New("the lock is already held")
	// ErrLockKind means that a lock request conflicts with the current use of the lock,
	// in one of three ways:
	//
	//   - It mixes semaphore and read-write lock modes.
	//   - It has a different number of semaphore permits.
	//   - The same request was already made with a different mode.
	ErrLockKind = errors.New("the lock is in use with a different mode or semaphore size")
	// ErrNotHeld means that the given token or session does not hold the lock or the
	// allocated block.
	ErrNotHeld = errors.New("nothing is held under that token or session")
	// ErrTooManyWaiters means that the lock's queue is full.
	ErrTooManyWaiters = errors.New("too many waiters")
	// ErrPoolNotFound means that no pool has the given name.
	ErrPoolNotFound = errors.New("pool not found")
	// ErrPoolInUse means that the change would leave allocated blocks outside the pool.
	ErrPoolInUse = errors.New("pool in use")
	// ErrPoolExhausted means that no block of the requested size, alignment or position
	// is free.
	ErrPoolExhausted = errors.New("nothing suitable is free in the pool")
	// ErrRequestForgotten means that the deduplication table no longer records whether
	// the request was applied before. It was not applied this time.
	ErrRequestForgotten = errors.New("request forgotten")
	// ErrFenced means that the command touches a prefix that has moved to another keyspace.
	ErrFenced = errors.New("the prefix has moved to an eventual keyspace, or is moving; use that keyspace, which the key " + program.FenceKey + "PREFIX names")
	// ErrSnapshot means that the data is not a valid snapshot.
	ErrSnapshot = errors.New("damaged snapshot")
)

// resultErrors lists the errors that a recorded result can have, indexed by their code.
// The codes are part of the snapshot format: only append to this list.
var resultErrors = [...]error{
	nil, ErrTooLarge, ErrCompacted, ErrFutureRevision, ErrDuplicateKey, ErrKeyNotFound, ErrNoSpace, ErrLeaseNotFound, ErrLeaseExists,
	ErrLocked, ErrLockKind, ErrNotHeld, ErrTooManyWaiters, ErrPoolNotFound, ErrPoolInUse, ErrPoolExhausted, ErrLeaseOwner,
	program.ErrTooLarge, ErrFenced,
}
