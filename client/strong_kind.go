package client

import "github.com/meshkv/meshkv/internal/model/op"

// A StrongCallKind identifies the operation of a [StrongCall]. The numbers are part of
// the protocol, so new kinds must be appended.
//
// Low-level API: most applications do not need this.
type StrongCallKind uint8

// The kinds of calls. Each comment says what the call does, which fields of
// [StrongCall] it uses, which fields of [StrongReply] it returns, and its specific
// errors.
const (
	CallTxn       StrongCallKind = iota + 1 // executes the transaction in Txn; returns its result in Txn
	CallGrant                               // creates a session with the given TTL and Spec, and with the ID in Session unless that is 0; returns Session and TTL, or ErrConflict
	CallKeepAlive                           // renews Session; returns its TTL, or ErrSessionLost
	CallRevoke                              // ends Session
	// CallAcquire requests the lock Name for Session. It also uses Claim, Mode, Places,
	// Try, Delay, Value and Wait. It returns the fencing token in Token, which is 0 if
	// the lock was not granted within Wait.
	CallAcquire
	CallRelease  // releases the lock Name that is held under Token; may fail with ErrNotHeld
	CallAbort    // withdraws the request Claim that Session made for the lock Name; may fail with ErrNotHeld
	CallProclaim // sets the Value of the election Name that was won with Token; may fail with ErrNotHeld
	// CallLockInfo describes the lock Name, and returns Holders, Waiting and Revision.
	// If Wait is set, it first blocks for up to that long, until the lock changes at a
	// revision after StrongCall.Revision.
	CallLockInfo
	CallDefinePool // sets the range of the pool Name to [First, Last]
	CallRemovePool // removes the pool Name
	// CallAllocate reserves a block of the pool Name. It uses First (for
	// AllocateOptions.At), Size, Align, Exact, Session and Label, and returns First,
	// Size and Token.
	CallAllocate
	CallFree     // frees the block of the pool Name that starts at First and was allocated under Token
	CallListPool // lists the blocks of the pool Name, starting at First; honors Local; returns Allocations
	CallCompact  // compacts the history up to Revision
	CallStatus   // returns the keyspace's current and compacted revisions in Revision and Compacted; honors Local
	// CallRange reads the keys in Range, and honors Local. It returns Revision, and the
	// entries as the only result of Txn. If that result has More set, the entries did
	// not fit in one reply: call again, starting after the last key, at the same
	// revision.
	CallRange
	// CallEvents returns, in Changes, the changes to the keys in Range from
	// StrongCall.Revision on. It skips the first StrongCall.First changes, and blocks
	// for up to Wait if there are none. The reply contains every change up to
	// StrongReply.Revision. If StrongReply.Compacted is not 0, the history up to that
	// revision has been discarded. See WholeEvents.
	CallEvents
	CallSessions // lists the keyspace's sessions (if Spec.Release is set, only those with that option); honors Local; returns Sessions
	CallSession  // describes Session; returns TTL, Left, Keys and Spec, or ErrSessionLost
	// CallLocks lists the locks and elections that have holders or waiters. It returns,
	// in Keys, up to 100 of their names that sort after Name.
	CallLocks
	// CallNextPool describes the first pool whose name sorts after Name, and honors
	// Local. In the reply, Keys holds the pool's name, or is empty if there is no such
	// pool. The pool's range is First to First+Size, inclusive. The reply also sets
	// Revision, and Token, which is the highest revision, fencing token or lease ID
	// that the keyspace has issued.
	CallNextPool
	// CallLoadPool restores the pool Name, with the range [First, Last], from a backup.
	// Value holds the allocated blocks (see SavedBlock); blocks that are already in use
	// are skipped. Call it after Client.StartEpoch.
	CallLoadPool
	// CallProgram executes Program atomically, and returns Outcome and Revision. If the
	// program only reads, the call honors Local. It exists for meshkv's protocol
	// endpoints; the types of those two fields are not covered by the compatibility
	// promise.
	CallProgram
)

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

// strongKinds describes every kind of strong call; package op explains the columns. A new
// kind needs a constant above and a row here. The table is never modified.
//
// Columns: name, effect, permission scope, retry safety, flags.
var strongKinds = [256]strongRow{
	// Keys and their history.
	CallTxn:     {"txn", op.Varies, op.StrongTxn, op.Deduplicated, op.RaisesWatermark},
	CallProgram: {"program", op.Varies, op.StrongProgram, op.Deduplicated, op.RaisesWatermark | op.RouterRetries | op.NeedsPrograms},
	CallRange:   {"range", op.Read, op.StrongRange, op.Idempotent, op.RaisesWatermark},
	CallEvents:  {"events", op.Read, op.StrongRange, op.Idempotent, op.RaisesWatermark},
	CallStatus:  {"status", op.Read, op.StrongKeyspace, op.Idempotent, op.RaisesWatermark},
	CallCompact: {"compact", op.Write, op.StrongAdmin, op.Idempotent, 0},

	// Lease sessions.
	CallGrant:     {"grant", op.Write, op.StrongAnyWritable, op.Deduplicated, 0},
	CallKeepAlive: {"keep alive", op.Write, op.StrongAnyWritable, op.Idempotent, 0},
	CallRevoke:    {"revoke", op.Write, op.StrongAnyWritable, op.Deduplicated, op.RaisesWatermark},
	CallSession:   {"session", op.Read, op.StrongAnyWritable, op.Idempotent, 0},
	CallSessions:  {"sessions", op.Read, op.StrongKeyspace, op.Idempotent, 0},

	// Locks and elections. StrongCall.Claim makes CallAcquire idempotent. A request ID would
	// be harmful: a retry would get the cached result of the first attempt, and miss that the
	// lock has been granted since.
	CallAcquire:  {"acquire", op.Write, op.StrongName, op.Idempotent, 0},
	CallRelease:  {"release", op.Write, op.StrongName, op.Deduplicated, 0},
	CallAbort:    {"abort", op.Write, op.StrongName, op.Deduplicated, 0},
	CallProclaim: {"proclaim", op.Write, op.StrongName, op.Deduplicated, 0},
	CallLockInfo: {"lock info", op.Read, op.StrongName, op.Idempotent, 0},
	CallLocks:    {"locks", op.Read, op.StrongKeyspace, op.Idempotent, 0},

	// Pools.
	CallDefinePool: {"define pool", op.Write, op.StrongName, op.Deduplicated, 0},
	CallRemovePool: {"remove pool", op.Write, op.StrongName, op.Deduplicated, 0},
	CallAllocate:   {"allocate", op.Write, op.StrongName, op.Deduplicated, 0},
	CallFree:       {"free", op.Write, op.StrongName, op.Deduplicated, 0},
	CallListPool:   {"list pool", op.Read, op.StrongName, op.Idempotent, 0},
	CallNextPool:   {"next pool", op.Read, op.StrongKeyspace, op.Idempotent, 0},
	CallLoadPool:   {"load pool", op.Write, op.StrongAdmin, op.Deduplicated, 0},

	// Scripts.
	CallReserve:      {"reserve", op.Write, op.StrongProgram, op.Deduplicated, op.NeedsPrograms},
	CallScript:       {"script", op.Read, op.StrongAnyReadable, op.Idempotent, op.NeedsPrograms},
	CallFlushScripts: {"flush scripts", op.Write, op.StrongKeyspace, op.Deduplicated, op.NeedsPrograms},
}

// A strongRow is an op.StrongSpec under a local name, for the same reason as a row.
type strongRow op.StrongSpec

// Spec returns the row of k in the table of strong calls, or the zero value if k is unknown. It
// exists for meshkv's server packages; its result is not covered by the compatibility promise.
func (k StrongCallKind) Spec() op.StrongSpec { return op.StrongSpec(strongKinds[k]) }
