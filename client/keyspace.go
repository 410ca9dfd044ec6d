package client

import (
	"context"
	"iter"
	"time"
)

// A Keyspace is a named collection of keys. Embedded nodes and remote clients implement
// the same interface. It is safe for concurrent use.
//
// Keys are 1 to 1,024 arbitrary bytes, and prefixes match literally. Match errors with
// errors.Is against the sentinels of this package.
//
// An embedded node checks a call's context only when the call has to wait. It therefore executes
// a local read or an eventual write even if the context is done, which a [Client] does not.
type Keyspace interface {
	// Name returns the name of the keyspace.
	Name() string

	// Put stores value under key. In an eventual keyspace, the serving node by default
	// does not wait for any other node. The caller may modify value after Put returns.
	Put(ctx context.Context, key string, value []byte, o *PutOptions) (Version, error)

	// Get returns the newest value of key, or ErrNotFound. Entry.Value is
	// shared and must not be modified.
	Get(ctx context.Context, key string, o *GetOptions) (Entry, error)

	// Delete removes every value of key that the serving node has seen. Deleting a
	// missing key is not an error; it reports Deleted = false.
	Delete(ctx context.Context, key string, o *DeleteOptions) (Deletion, error)

	// List yields the entries under prefix in byte order of their keys. It stops after
	// the first error.
	List(ctx context.Context, prefix string, o *ListOptions) iter.Seq2[Entry, error]

	// Update applies changes to the data types of an eventual keyspace, either all of
	// them or none. They form one replicated write, whose Version is returned. They
	// become visible together on the serving node and on nodes that receive them by
	// broadcast, but may arrive piecemeal on a node that catches up through
	// anti-entropy.
	//
	// The error is ErrWrongType if a key has another type, ErrRights if a bounded
	// counter's quota is too small, and ErrUpdateSize if the changes are too large. The
	// caller may modify paths and values after Update returns.
	Update(ctx context.Context, changes []Change, o *UpdateOptions) (Version, error)

	// View describes a key of any type, without its elements, or returns ErrNotFound.
	// An empty set, map or log counts as a missing key. View honors the option After.
	View(ctx context.Context, key string, o *GetOptions) (View, error)

	// Elements yields the elements of a set in byte order, the fields of a map in path
	// order, or the entries of a log, oldest first. It reads page by page, so it may or
	// may not see concurrent changes. It stops after the first error, such as
	// ErrNotFound, or ErrWrongType if the key is not a set, map or log.
	Elements(ctx context.Context, key string, o *ElementsOptions) iter.Seq2[Element, error]

	// Watch reports a snapshot of the keys under prefix, followed by their changes. The
	// caller must Close the watch.
	Watch(ctx context.Context, prefix string, o *WatchOptions) (Watch, error)

	// Info describes the keyspace as the serving node sees it.
	Info(ctx context.Context) (KeyspaceInfo, error)

	// Digest returns a hash of the contents, for comparing replicas.
	Digest(ctx context.Context) (Digest, error)
}

// A Watch is a stream of events. Only one goroutine at a time may call Next. Close may
// be called concurrently with Next.
type Watch interface {
	// Next blocks until there is an event, ctx is done, or the watch fails. After Close
	// it returns ErrClosed.
	Next(ctx context.Context) (Event, error)
	// Close releases the watch. It may be called more than once.
	Close() error
}

// PutOptions configure a Put. A nil pointer and zero fields select the defaults.
type PutOptions struct {
	// TTL makes the entry expire this long after the Put. Zero means never.
	TTL time.Duration
	// Ephemeral ties the entry to the liveness of the node that executes the Put. The
	// entry is hidden while that node is considered failed, and removed permanently
	// once the node leaves or restarts.
	Ephemeral bool
	// HideSiblings keeps older, concurrent values of the key hidden after this entry has
	// expired. By default the newest of them becomes visible again. It has no effect
	// until every member runs version 0.3 or later.
	HideSiblings bool
	// Durable waits until the entry is on disk on the serving node and on each replica
	// that Acks counts.
	Durable bool
	// Acks waits until this many replicas have the entry. Eventual keyspaces only.
	Acks AckPolicy
	// IfAbsent and IfVersion make the Put conditional. If the condition fails, a
	// [ConflictError] reports the current version. Strong keyspaces only.
	IfAbsent  bool
	IfVersion Version
	// After and Token work as in [GetOptions]. The Put is ordered after the writes that
	// After identifies, and Token also covers the Put itself. If the Put is rejected,
	// Token may be left unchanged.
	After Token
	Token *Token
	// Session ties the entry to a session: the entry is deleted when the session ends.
	// Strong keyspaces only.
	Session SessionID
	// Guard makes the Put fail with ErrNotHeld unless the lock is still held under the
	// given fencing token. Strong keyspaces only. Older nodes reject it with
	// ErrBadRequest.
	Guard LockToken
}

// GetOptions configure a Get. A nil pointer and zero fields select the defaults.
type GetOptions struct {
	// Linearizable reads the latest committed value. Strong keyspaces only, where it is
	// the default.
	Linearizable bool
	// Local reads the serving node's replica without contacting other nodes. This is
	// the default in eventual keyspaces.
	Local bool
	// Revision reads the value as of this revision. Zero means the current one. Strong
	// keyspaces only.
	Revision uint64
	// After waits until the serving node has seen the writes that this consistency
	// token identifies. The call returns ErrNotCaughtUp if ctx is done first.
	After Token
	// Token, if not nil, receives a consistency token for everything the serving node
	// has seen, including After. It is set even if the result is ErrNotFound. Strong
	// keyspaces need no tokens and leave it unchanged. A [RoamingSession] manages After
	// and Token automatically.
	Token *Token
	// Siblings also returns the concurrent values.
	Siblings bool
}

// DeleteOptions configure a Delete. A nil pointer and zero fields select the defaults.
type DeleteOptions struct {
	// Durable and Acks work as in [PutOptions].
	Durable bool
	Acks    AckPolicy
	// IfVersion deletes the key only if it has this version. Strong keyspaces only.
	IfVersion Version
	// After and Token work as in [PutOptions].
	After Token
	Token *Token
}

// ListOptions configure a List. A nil pointer and zero fields select the defaults.
type ListOptions struct {
	// Limit is the maximum number of entries. Zero means no limit.
	Limit int
	// After skips every key up to and including this one.
	After string
	// KeysOnly omits the values.
	KeysOnly bool
	// Seen and Token work like After and Token in [GetOptions]. Token is updated for
	// each page of results, before the page's entries are yielded.
	Seen  Token
	Token *Token
	// Local and Revision work as in [GetOptions].
	Local    bool
	Revision uint64
	// At, if not nil, receives the revision at which the entries are read, before the
	// first entry is yielded. Eventual keyspaces have no revisions and leave it
	// unchanged.
	At *uint64
	// Conflicts lists only the keys that have concurrent values, which [GetOptions.Siblings]
	// returns. It needs an eventual keyspace. A node of version 0.4 or earlier lists all keys.
	Conflicts bool
}

// WatchOptions configure a Watch. A nil pointer and zero fields select the defaults.
type WatchOptions struct {
	// From resumes after the event that carried this cursor. Where the serving
	// node cannot resume exactly, the first event is a resync and a full
	// snapshot follows.
	From Cursor
	// UpdatesOnly skips the snapshot.
	UpdatesOnly bool
	// Exact makes a watch on a strong keyspace fail with ErrCompacted, instead of
	// resyncing, if the history since From has been compacted. The same happens if the client
	// reconnects to a cluster that was re-created, and so has reused the revisions.
	Exact bool
	// Only restricts the watch, including its snapshot, to these kinds of changes.
	// EventSynced and EventResync are always reported. Zero means all kinds.
	Only EventSet
	// Types restricts the watch to keys of these types. A key that changes its type is
	// reported as deleted to watches of the old type, and as new to watches of the new
	// type. Empty means all types.
	Types []Type
	// NotMine omits changes made by Puts and Deletes on the serving node, whichever
	// client requested them. It does not filter the snapshot, or the events with which
	// a watch catches up after it has missed changes.
	//
	// NotMine is for eventual keyspaces only. A watch on a strong keyspace fails with
	// ErrNeedsEventual, either when it is opened or at its first entry.
	NotMine bool

	// untracked stops a remote watch from keeping a copy of the entries that it has
	// reported. Without the copy, a watch that has missed changes cannot compute them,
	// and emits a resync and a full snapshot instead. Map sets untracked, because it
	// has its own copy.
	untracked bool
	// table, if not nil, is where a remote watch keeps the ID of the placement table whose
	// revisions it has reported. A Map passes the same variable to each of its watches.
	table *string
	// key restricts the watch to exactly this key; see WatchKey.
	key string
	// contents requests the snapshot as batches of changes; see Contents.
	contents bool
}

// WatchKey watches exactly one key, excluding longer keys that have it as a prefix.
func WatchKey(ctx context.Context, ks Keyspace, key string, o *WatchOptions) (Watch, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	only := copyOf(o)
	only.key = key
	return ks.Watch(ctx, key, only)
}
