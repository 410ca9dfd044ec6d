package client

import (
	"context"

	"github.com/meshkv/meshkv/internal/model/program"
)

// A StrongCaller executes the primitive calls on which [Strong] is built. An embedded
// node executes them itself, and a Client sends them to its node.
//
// Any call may be retried after ErrUnavailable, ErrNoQuorum or ErrOverloaded. After
// ErrUnknownOutcome, a retry is safe only if the call is idempotent or has a Request
// ID.
//
// Low-level API: most applications do not need this.
type StrongCaller interface {
	StrongCall(ctx context.Context, keyspace string, call *StrongCall) (StrongReply, error)
}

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

// A SessionSpec holds the options of CallGrant that Consul's sessions need. A node accepts
// a nonzero value only when all members support it.
//
// Low-level API: most applications do not need this.
type SessionSpec struct {
	// Release makes the end of the session detach its keys instead of deleting them.
	Release bool
	// LockDelay is how long after the end of the session no other session can acquire its
	// keys, in milliseconds, up to 24h.
	LockDelay int64
	// Info is an opaque description of at most 4 KiB, which CallSession returns.
	Info string
}

// A StrongCall is one primitive call on a strong keyspace. Its Kind determines which
// fields are used.
//
// Low-level API: most applications do not need this.
type StrongCall struct {
	Kind StrongCallKind
	// Request is an optional idempotency key of 1 to 64 bytes. A write takes effect
	// only once, however often it is sent with the same Request. The same Request must
	// never be used for a different call.
	Request string
	Txn     *Txn
	Name    string // name of a lock, election or pool
	Session SessionID
	Claim   uint64 // caller-chosen ID of a lock request, unique within its session; makes retries idempotent
	Mode    LockMode
	Places  uint64
	Try     bool
	Exact   bool
	Delay   int64 // milliseconds
	TTL     int64 // milliseconds
	Wait    int64 // milliseconds
	Value   []byte
	Token   FencingToken
	First   uint64
	Last    uint64
	Size    uint64
	Align   uint64
	// Label is the label of an allocation. For CallGrant and CallKeepAlive, it names
	// the session's holder as "HOST PROCESS"; see SessionOrigin.
	Label    string
	Revision uint64
	Range    *TxnGet
	Local    bool // read the serving node's replica, which may be stale

	// Client is the authenticated client on whose behalf a node of a secured cluster
	// makes the call. Normally the call may use only the sessions that this client
	// created. If Any is set, it may use the sessions of any client. Only nodes can set
	// these two fields.
	Client string
	Any    bool

	Program *program.Program
	Spec    SessionSpec
}

// A StrongReply is the result of a [StrongCall].
//
// Low-level API: most applications do not need this.
type StrongReply struct {
	Revision    uint64
	Compacted   uint64
	Txn         TxnResult
	Session     SessionID
	TTL         int64 // milliseconds
	Token       FencingToken
	Known       bool // CallLockInfo: a quorum confirmed the state
	Holders     []LockHolder
	Waiting     []LockHolder
	First, Size uint64
	Allocations []Allocation
	Changes     []StrongChange
	Part        bool // CallEvents: the last transaction in Changes is incomplete
	Sessions    []SessionID
	Left        int64    // CallSession: remaining TTL in milliseconds
	Keys        []string // sorted keys that are bound to a session, or names of locks

	Origin SessionOrigin // CallSession: the holder of the session

	Spec    SessionSpec     // CallSession
	Outcome program.Outcome // CallProgram
	Term    uint64          // the Raft term of the replica that answered; 0 if it is too old to report it
}
