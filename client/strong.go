package client

import (
	"context"
	"time"
)

// A Strong is a keyspace that is replicated with Raft. Writes are linearizable, and so
// are reads unless they set Local. Any node can serve them. Without a quorum of voters,
// calls fail with ErrNoQuorum by their deadline. Test errors for ErrJoining before
// ErrNotFound: if both match, the key may exist; see [ErrNoKeyspace].
//
// The keyspace has a revision that counts the commands that changed it. It starts at 1,
// and is 2 after the first write. In the methods of Keyspace, a key's Version holds the
// revision of its last change in Seq (Inc is 0), and IfVersion and IfAbsent are
// supported. A watch's Cursor is a revision too, so it is valid on every node.
type Strong interface {
	Keyspace

	// Txn atomically evaluates txn.Compares and executes txn.Then if they all hold, or
	// txn.Else otherwise.
	Txn(ctx context.Context, txn *Txn) (TxnResult, error)

	// NewSession creates a session (a lease), which this package keeps alive until it
	// is closed or lost. Locks, elections, keys and allocations that are bound to a
	// session are released when it ends.
	NewSession(ctx context.Context, o *SessionOptions) (Session, error)

	// Lock blocks until the caller holds the lock exclusively. Waiters are served in
	// FIFO order.
	Lock(ctx context.Context, name string, o *LockOptions) (Held, error)
	// TryLock is like Lock, but returns ErrConflict instead of blocking if the lock is
	// held or has waiters.
	TryLock(ctx context.Context, name string, o *LockOptions) (Held, error)
	// RLock blocks until the caller holds the lock in shared mode, which excludes
	// writers but not other readers.
	RLock(ctx context.Context, name string, o *LockOptions) (Held, error)
	// Semaphore blocks until the caller holds one permit of the named semaphore. The
	// argument places is the semaphore's total number of permits.
	Semaphore(ctx context.Context, name string, places int, o *LockOptions) (Held, error)
	// LockInfo returns the holders and waiters of a lock.
	LockInfo(ctx context.Context, name string) (LockInfo, error)

	// Campaign blocks until the caller is the leader of the election. The given value
	// is published to the election's observers.
	Campaign(ctx context.Context, name string, value []byte, o *LockOptions) (Leadership, error)
	// Observe watches the leader of an election. The first Next returns the current
	// state.
	Observe(ctx context.Context, name string) (Observer, error)

	// Allocator returns a handle for allocating integers and ranges from the named
	// pool.
	Allocator(pool string) Allocator
}

// A SessionID identifies a session in a strong keyspace. Zero means no session.
type SessionID uint64

// A FencingToken is issued with each lock grant. It is greater than every earlier token
// in its keyspace, across all locks and Raft leaders. A resource that is protected by a
// lock should reject tokens lower than the highest it has seen.
type FencingToken uint64

// SessionOptions configure Strong.NewSession. A nil pointer and zero fields select the
// defaults.
type SessionOptions struct {
	// TTL is how long the session survives without a keep-alive, from 1s to
	// MaxLeaseTTL. Default 15s.
	TTL time.Duration
}

// A Session is a lease in a strong keyspace that is renewed in the background. It is
// safe for concurrent use.
type Session interface {
	ID() SessionID
	TTL() time.Duration
	// Lost returns a channel that is closed when the session has ended or may have
	// expired. The channel is never closed later than the servers expire the session.
	// To guarantee this even if the machine is suspended or its clock is stepped, the
	// client checks the deadline against both its monotonic clock and its wall clock.
	Lost() <-chan struct{}
	// Close ends the session immediately and releases everything bound to it. It may be
	// called more than once.
	Close(ctx context.Context) error
}

// LockOptions configure locks, semaphores and campaigns. A nil pointer and zero fields
// select the defaults.
type LockOptions struct {
	// Session is the session to which the lock is bound. The default is a session with
	// a TTL of 15s that all users of the Strong handle share.
	Session Session
	// TTL, if set instead of Session, binds the lock to a new session with this TTL.
	// Unlock closes that session.
	TTL time.Duration
	// Value is visible to other clients through LockInfo.
	Value []byte
	// Delay keeps the lock unavailable for this long after the holder's session
	// expires. The default is 0; resources that check fencing tokens need no delay.
	Delay time.Duration

	// idle, if not nil, is closed when the work that the lock protects has ended. It requires TTL.
	idle <-chan struct{}
}

// Held is an acquired lock or semaphore permit. It is safe for concurrent use.
type Held interface {
	Token() FencingToken
	Session() SessionID
	// Lost returns a channel that is closed when the lock has been released or may have
	// been lost; see Session.Lost.
	Lost() <-chan struct{}
	// Unlock releases the lock. It returns ErrSessionLost if the lock had already been
	// lost. It may be called more than once.
	Unlock(ctx context.Context) error
}

// LockInfo is the state of a lock.
type LockInfo struct {
	Name    string
	Holders []LockHolder // sorted by fencing token
	Waiting []LockHolder // in FIFO order, at most 100
}

// A LockHolder is a session that holds a lock or, if Token is 0, waits for it.
type LockHolder struct {
	Session SessionID
	Token   FencingToken
	Mode    LockMode
	Value   []byte
	Delayed bool // the session has expired, but the lock stays unavailable until LockOptions.Delay has passed

	SessionOrigin
}

// A LockMode is the mode in which a lock is requested.
type LockMode uint8

// The lock modes: Exclusive for Lock and Campaign, Shared for RLock, and Place for a
// semaphore permit.
const (
	Exclusive LockMode = iota + 1
	Shared
	Place
)

// Leadership is held by the winner of an election. Its fencing token serves as the
// leader's term.
type Leadership interface {
	Held
	// Proclaim changes the value that observers see.
	Proclaim(ctx context.Context, value []byte) error
}

// An Observer watches the leader of an election.
type Observer interface {
	// Next blocks until the leader or its value changes. It may skip intermediate
	// states, but always reports the latest one.
	Next(ctx context.Context) (Leader, error)
	Close() error
}

// A Leader is the state of an election.
type Leader struct {
	// Known reports that a quorum confirmed this state within the last few seconds. If
	// it is false, the other fields hold the last known state.
	Known   bool
	Elected bool // whether the election has a leader
	Value   []byte
	Token   FencingToken
	Session SessionID
}

// A Txn is an if-then-else transaction on a strong keyspace. The operations that it
// executes must not modify any key twice.
type Txn struct {
	Compares   []Compare
	Then, Else []TxnOp
	// ComparesFirst evaluates the Compares of all nested transactions up front, before
	// any operation runs, as etcd does. By default, nested Compares see the effects of
	// earlier operations. The option fails with ErrBadRequest while the cluster has
	// nodes that are too old for it.
	ComparesFirst bool
}

// A TxnOp is one operation of a transaction. Exactly one field must be set.
type TxnOp struct {
	Put    *TxnPut
	Delete *TxnDelete
	Get    *TxnGet
	Txn    *Txn
}

// A TxnPut writes a key.
type TxnPut struct {
	Key     string
	Value   []byte
	Session SessionID // delete the key when this session ends; 0 for none
	// KeepValue and KeepSession retain the key's current value or session. If the key
	// does not exist, the transaction fails with ErrNotFound.
	KeepValue, KeepSession bool
	Prev                   bool // return the replaced entry
	// TTL deletes the key this long after the put. It is rounded up to milliseconds, and
	// cannot be combined with Session or KeepSession. A put without a TTL removes the
	// key's expiry, unless it sets KeepSession.
	TTL time.Duration
}

// A TxnDelete deletes a key, or all keys of a range.
type TxnDelete struct {
	Key, End string // a key or a range, as in TxnGet
	Prev     bool   // return the deleted entries
}

// A TxnGet reads Key or, if End is set, the range [Key, End). An End of "\x00" means no
// upper bound.
type TxnGet struct {
	Key, End string
	Revision uint64 // revision to read at; 0 for the current one
	Limit    int    // maximum number of entries; 0 for as many as fit in a 4 MiB reply
	Count    bool   // return the number of keys in the range, ignoring Limit
	KeysOnly bool   // omit the values
	Order    TxnOrder
}

// A TxnOrder filters and sorts the entries of a TxnGet in a transaction, before its Limit
// applies. The zero value selects all entries in key order. Any other value fails with
// ErrNotUpgraded while the cluster has nodes that are too old for it.
type TxnOrder struct {
	// By is TargetVersion, TargetCreate, TargetMod or TargetValue, or 0 to sort by key. Ties
	// are in ascending key order.
	By         CompareTarget
	Descending bool
	// These are inclusive bounds on the entries' revisions, where 0 means none. They do not
	// affect TxnGet.Count.
	MinMod, MaxMod, MinCreate, MaxCreate uint64
}

// A CompareTarget is the attribute that a Compare tests.
type CompareTarget uint8

// The targets. All but TargetToken test a key. TargetToken tests the lock that
// Compare.Key names: with the relation Equal, the lock must be held under the fencing
// token in Compare.Number. This makes the write of a former lock holder fail; see
// [Guard].
const (
	TargetVersion CompareTarget = iota + 1 // number of puts since the key was created; 0 if it does not exist
	TargetCreate                           // revision at which the key was created
	TargetMod                              // revision of the last change
	TargetValue
	TargetLease
	TargetToken
)

// A CompareRelation is the comparison operator of a Compare.
type CompareRelation uint8

// The relations. The target is the left operand, and Number or Value the right one.
const (
	Equal CompareRelation = iota + 1
	NotEqual
	Less
	Greater
)

// A Compare is a condition of a Txn.
type Compare struct {
	Key, End string // a key or a range, as in TxnGet
	Target   CompareTarget
	Relation CompareRelation
	Number   uint64 // operand for every target except TargetValue
	Value    []byte
}

// Guard returns a Compare that holds while the lock is held under the given fencing
// token. With the token 0, it holds while the lock is free.
func Guard(lock string, token FencingToken) Compare {
	return Compare{Key: lock, Target: TargetToken, Relation: Equal, Number: uint64(token)}
}

// A TxnResult is the result of a transaction.
type TxnResult struct {
	Succeeded bool // whether all Compares held
	Revision  uint64
	Results   []TxnOpResult // one per operation of the executed branch
}

// A TxnOpResult is the result of one operation of a transaction.
type TxnOpResult struct {
	Entries []StrongEntry `json:"entries,omitempty"` // the entries that were read, replaced or deleted
	Deleted uint64        `json:"deleted,omitempty"` // number of keys deleted
	Count   uint64        `json:"count,omitempty"`   // number of keys in the range, if TxnGet.Count was set
	More    bool          `json:"more,omitempty"`    // Entries was truncated by a limit
	Txn     *TxnResult    `json:"txn,omitempty"`
}

// A StrongEntry is one version of a key of a strong keyspace. In the result of Strong.Txn and
// in JSON, a key with a TTL has a Session too: renewing it restarts the TTL, and revoking it
// deletes the key.
type StrongEntry struct {
	Key            string
	Value          []byte
	Create, Mod    uint64 // revisions at which the key was created and last modified
	Version        uint64 // number of puts since the key was created
	Session        SessionID
	ModifiedMillis int64 // Unix milliseconds on the clock of the node that accepted the write
	ExpiresMillis  int64 // Unix milliseconds at which the key's TTL ends; 0 if it has none
	// Flags and LockIndex are metadata that the Consul endpoint stores beside the value.
	Flags, LockIndex uint64
}

// A StrongChange is the effect of one transaction on one key.
type StrongChange struct {
	Revision uint64
	Key      string
	Prev     *StrongEntry // nil if the key did not exist
	Next     *StrongEntry // nil if the key was deleted
	Expired  bool         // the key was deleted because its TTL ended
}

// An Allocator hands out blocks of consecutive integers from a pool, for example as IDs
// or IP addresses.
type Allocator interface {
	// Define creates the pool with the inclusive range [first, last], or changes its
	// range. It returns ErrConflict if an allocated block would lie outside the new
	// range.
	Define(ctx context.Context, first, last uint64) error
	// Remove deletes the pool. It returns ErrConflict if any block is allocated.
	Remove(ctx context.Context) error
	// Allocate reserves a free block. It returns ErrPoolExhausted if no block fits.
	Allocate(ctx context.Context, o *AllocateOptions) (Allocation, error)
	// Free releases the block whose first integer is given. It returns ErrNotHeld if
	// that block is not allocated under the given allocation token.
	Free(ctx context.Context, first uint64, token FencingToken) error
	// List returns all allocated blocks in ascending order.
	List(ctx context.Context) ([]Allocation, error)
}

// AllocateOptions configure Allocate. A nil pointer and zero fields select the
// defaults.
type AllocateOptions struct {
	// Size is the number of integers in the block, whose first integer is a multiple of
	// Align. Both default to 1.
	Size, Align uint64
	// At, together with Exact, requests the block that starts at this integer.
	At    uint64
	Exact bool
	// Session frees the block when that session ends. By default the block stays
	// allocated until Free.
	Session SessionID
	// Label is a description that List returns, of at most 1 KiB.
	Label string
}

// An Allocation is an allocated block of a pool.
type Allocation struct {
	First, Size uint64
	Token       FencingToken
	Session     SessionID
	Label       string
}

// A KeyspaceSpec describes a keyspace to create.
type KeyspaceSpec struct {
	Name   string
	Mode   string // EventualMode (the default) or StrongMode
	Voters int    // strong only: 1, 3 or 5; default 3, or the number of servers if that is lower
	Quota  uint64 // strong only: size limit of data and history in bytes; default 2 GiB
	// OwnLog gives a strong keyspace its own Raft group. By default it shares a group
	// with other keyspaces that have the same number of voters, so they have the same
	// leader and are recovered together.
	OwnLog bool
}

// StrongInfo describes a strong keyspace and its Raft group.
type StrongInfo struct {
	Name    string        `json:"name"`
	Group   string        `json:"group"`  // Raft group ID; never reused
	Epoch   uint64        `json:"epoch"`  // incremented each time the group is recovered after losing its quorum
	Leader  string        `json:"leader"` // name of the leader's node; empty if unknown
	Term    uint64        `json:"term"`
	Voters  []StrongVoter `json:"voters"`
	Applied uint64        `json:"applied"` // last applied log index on the serving node, or on the voter that it queried
	Commit  uint64        `json:"commit"`
	// Revision, Compacted, Keys and Bytes describe the replica that answered.
	Revision  uint64 `json:"revision"`
	Compacted uint64 `json:"compacted"`
	Keys      int    `json:"keys"`
	Bytes     uint64 `json:"bytes"`
	Quota     uint64 `json:"quota"`
	// Beside lists the other keyspaces that share this Raft log, sorted by name. Voter
	// changes and recoveries affect them too.
	Beside []string `json:"beside,omitempty"`
	// WantedVoters is the configured voter count. The group has fewer voters while there
	// are too few servers. It is 0 if the server is too old to report it.
	WantedVoters int `json:"wanted_voters,omitempty" msgpack:",omitempty"`
}

// A StrongVoter is a member of a Raft group.
type StrongVoter struct {
	Server  string `json:"server"`
	Replica string `json:"replica"` // replica ID; changes if the server loses its disk
	Role    string `json:"role"`    // "voter" or "learner"
	Alive   bool   `json:"alive"`   // whether gossip membership considers the server alive
}

// A RecoveryReport is the result of RecoverKeyspace.
type RecoveryReport struct {
	Epoch    uint64 `json:"epoch"`
	Survivor string `json:"survivor"` // the server from whose replica the group restarts
	Index    uint64 `json:"index"`    // index of the survivor's last log entry; any later entries are lost
	Term     uint64 `json:"term"`
}

// StrongAdmin provides administrative operations on keyspaces and their Raft groups. It
// is part of [Cluster].
type StrongAdmin interface {
	// CreateKeyspace creates a keyspace, and can be called on any node. It is
	// idempotent. It returns ErrConflict if a keyspace with that name exists with
	// another mode, or with other values for the fields that spec sets.
	CreateKeyspace(ctx context.Context, spec KeyspaceSpec) error
	// RemoveKeyspace permanently deletes a keyspace of either mode.
	RemoveKeyspace(ctx context.Context, name string) error
	// StrongInfo describes the Raft group of a strong keyspace. The name "_system"
	// selects the group that stores the placement table.
	StrongInfo(ctx context.Context, name string) (StrongInfo, error)
	// AddVoter and RemoveVoter add the named server to a keyspace's voters or remove
	// it. Both return when the change is complete, or with ErrTimeout while it
	// continues in the background.
	AddVoter(ctx context.Context, keyspace, server string) error
	RemoveVoter(ctx context.Context, keyspace, server string) error
	// Decommission moves all replicas away from a server.
	Decommission(ctx context.Context, server string) error
	// RecoverKeyspace restarts a Raft group from one server's replica after a majority
	// of its voters was lost permanently. Writes that only the lost voters had are
	// lost. It returns ErrConflict if a majority is alive.
	RecoverKeyspace(ctx context.Context, name, survivor string) (RecoveryReport, error)
}
