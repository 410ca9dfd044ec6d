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
	Known       bool // CallLockInfo: a quorum confirmed the state. CallEvents for all keys: the leader has no later change
	Holders     []LockHolder
	Waiting     []LockHolder
	First, Size uint64 // CallEvents, if Known: First is the oldest revision in the history
	Allocations []Allocation
	Changes     []StrongChange
	Part        bool // CallEvents: the last transaction in Changes is incomplete
	Sessions    []SessionID
	Left        int64    // CallSession: remaining TTL in milliseconds. CallEvents, if Known: the unused part of Wait
	Keys        []string // sorted keys that are bound to a session, or names of locks

	Origin SessionOrigin // CallSession: the holder of the session

	Spec    SessionSpec     // CallSession
	Outcome program.Outcome // CallProgram
	Term    uint64          // the Raft term of the replica that answered; 0 if it is too old to report it
}
