// Package undo defines the request and the result of client.OpPlanUndo and client.OpUndo. The
// types live here to keep them out of the public API. Package revert has the planner.
package undo

// A Request selects changes in the history of a keyspace. The call supplies the prefix of the
// keys, and the time of the oldest change to select.
type Request struct {
	// Rollback selects the changes after the call's time, instead of those at or after it. The
	// call then fails if the history has a gap, and also counts the keys that have not changed.
	Rollback bool `json:"rollback,omitempty"`

	// UntilMs is the Unix time of the newest change to select, by the clock of the node that has
	// the history. If it is 0, that node computes it from UntilAgoMs, unless that is 0 too.
	UntilMs    int64 `json:"until,omitempty"`
	UntilAgoMs int64 `json:"until_ago,omitempty"`
	// ArrivedMs, if not 0, is the Unix time of the plan. A change that has arrived between UntilMs and
	// this time is overdue if it was made within the period.
	ArrivedMs int64 `json:"arrived,omitempty"`
	// MaxRevision, if not 0, is the newest revision of a strong keyspace to select.
	MaxRevision uint64 `json:"max_revision,omitempty"`

	OneKey bool   `json:"one_key,omitempty"` // the call's prefix is a whole key
	Client string `json:"client,omitempty"`  // select only the changes of this client
	Node   string `json:"node,omitempty"`    // select only the changes that were made at this node
	Only   Action `json:"only,omitempty"`    // select only the changes that put, or that delete
	// NXKeys also restores the missing keys that Redis's SET NX has written with a TTL.
	NXKeys bool `json:"nx_keys,omitempty"`
	// Merge also reverts the changes of a counter that others have added to since, and keeps those adds.
	Merge bool `json:"merge,omitempty"`
	// Late also selects the changes that have arrived within the period but were made before it, and the overdue ones.
	Late bool `json:"late,omitempty"`
	// ConsulOnly selects only the keys that Consul's clients see of a keyspace that serves a prefix.
	ConsulOnly bool `json:"consul_only,omitempty"`

	// Pinned is true in the request that a [Result] returns. That request selects no change that
	// is newer than the first page, and must be used for all later pages and for the writes.
	Pinned bool `json:"pinned,omitempty"`
	// Fences are the prefixes of a strong keyspace that are or were in an eventual keyspace.
	Fences [][]byte `json:"fences,omitempty"`

	// Counters, if not nil, replaces the selection. A restore or an import has the node give these keys
	// their values, because only the history knows the running totals that a delete has removed.
	Counters *Counters `json:"counters,omitempty"`

	Write Write `json:"write,omitzero"`
}

// Counters are the counters of a file that differ from those in the keyspace. The keys must ascend, also
// from each page to the next.
type Counters struct {
	Values      []Counter `json:"values,omitempty"`
	OnlyMissing bool      `json:"only_missing,omitempty"` // skip the keys that exist
	Combine     *Combine  `json:"combine,omitempty"`      // with OnlyMissing, add to the counters that exist
}

// A Counter is the wanted value of a key.
type Counter struct {
	Key      []byte `json:"key"`
	N        int64  `json:"n"`
	Deadline int64  `json:"deadline,omitempty"` // in Unix milliseconds; 0 means never
	// IfFingerprint, if not 0, skips the key unless its contents have this hash; see client.Call.IfFingerprint.
	IfFingerprint uint64 `json:"if_fingerprint,omitempty"`
}

// Write holds the options of client.OpUndo.
type Write struct {
	// ID is appended to the name of the client in the history, so that a later request can
	// select exactly these writes.
	ID string `json:"id"`
	// Deletes executes only the deletes of the plan. They come first, to make room for the puts.
	Deletes bool `json:"deletes,omitempty"`
	// Override writes to an eventual keyspace even if it is frozen or over its limits.
	Override bool `json:"override,omitempty"`
	// NoWait does not wait for the other replicas of an eventual keyspace.
	NoWait bool `json:"no_wait,omitempty"`
}

// An Action is what a change or an undo does with a key.
type Action string

// The actions.
const (
	Put    Action = "put"
	Delete Action = "delete"
	Skip   Action = "skip"
)

// A Reason says why an undo leaves a key, or a part of it, alone.
type Reason string

// The reasons.
const (
	Changed   Reason = "it has changed since"
	Appeared  Reason = "it appeared during the restore; to read the saved value, restore only this keyspace again with --as NAME"
	Added     Reason = "it has been added to since; --merge reverts the change, and keeps those adds"
	Late      Reason = "written before --since, as far as is known, and arrived later; --late reverts it too"
	Overdue   Reason = "written before --until, as far as is known, and arrived later; --late reverts it too"
	Unknown   Reason = "the history does not say who changed it, or when"
	Undone    Reason = "an earlier undo has written it, perhaps from a history that is out of reach now; --late reverts it anyway"
	Restored  Reason = "it may have been restored after the keyspace's removal"
	Erased    Reason = "the earlier value was erased"
	Expired   Reason = "the earlier value has expired"
	Bound     Reason = "a lock, or bound to a node or a lease session"
	Ephemeral Reason = "changing its type would delete its ephemeral parts"
	Conflict  Reason = "the earlier value conflicts with a value that was not selected"
	Log       Reason = "a log"
	Bounded   Reason = "a bounded counter"
	Overflow  Reason = "the counter overflows"
	Fenced    Reason = "its Consul prefix is or was in an eventual keyspace"
	Pushed    Reason = "a record of 'meshkv files'; if a push is bad, use 'meshkv files rollback'"
	Started   Reason = "the last start of a --once-per job, which would run again; to allow that, delete the key"
	MissingNX Reason = "written by SET NX with a TTL, so it may be a lock; --nx-keys restores it"
)

// A Result is one page of a plan, or of its execution.
type Result struct {
	Request Request // see Request.Pinned
	Keys    []Key   // in key order; a key that is restored in part is listed twice
	Equal   int     // keys that need no write
	// AtStart counts the changes at exactly the time of a rollback, which it does not revert.
	AtStart int
	// PlainCounters is true if a counter is repaired as by version 0.5, whose concurrent repairs add up.
	PlainCounters bool
	// Restores counts the selected changes that a restore or an import has made to the keys that
	// are written. RestoredMs is the Unix time of the newest one.
	Restores   int
	RestoredMs int64
	// Client is the name under which the history records the writes.
	Client string
	// OtherClients names a few clients whose changes Request.Client excludes.
	OtherClients []string
	// Unreachable names the nodes whose writes may be missing from the history.
	Unreachable []string
	// Unconfirmed is true if some replica has not acknowledged the writes in time.
	Unconfirmed bool
	// SparesMoves is true if the plan leaves alone what a move of a Consul prefix has written.
	// Version 0.5 reverts those writes, and so deletes the only copies of the keys.
	SparesMoves bool
	// MovedFrom is "STRONG/PREFIX" if that Consul prefix has moved to the keyspace during the period.
	// MovedMs is then the Unix time at which the last move ended.
	MovedFrom string
	MovedMs   int64
	// ReturnedTo is "STRONG/PREFIX" if the keyspace is the frozen copy of that Consul prefix, or if
	// the prefix has left it during the period.
	ReturnedTo string
}

// A Key is what an undo does with one key.
type Key struct {
	Key    string
	Action Action
	Reason Reason // only for Skip
	// Indirect is true if some of the selected writes have reached no history in time. The earlier value may then be outdated.
	Indirect bool
	// Current and Then describe the values for people, in one short line each.
	Current, Then string
	// CurrentValue and ThenValue are set in a plan if both values are plain, and a description
	// omits part of them.
	CurrentValue, ThenValue []byte
}
