package client

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A Version identifies one write. Versions can be compared with ==, but have no order.
// The zero Version identifies no write.
type Version struct {
	Inc uint64 // ID of the process run (incarnation) that made the write; 0 in a strong keyspace
	Seq uint64 // sequence number of the write within that run, or the revision in a strong keyspace
}

// IsZero reports whether v is the zero Version.
func (v Version) IsZero() bool { return v == Version{} }

// String returns the opaque form that the CLI and the HTTP API use. It is empty for the
// zero Version, and a decimal number for a revision.
func (v Version) String() string {
	switch {
	case v.IsZero():
		return ""
	case v.Inc == 0:
		return strconv.FormatUint(v.Seq, 10)
	}
	return fmt.Sprintf("%x-%x", v.Inc, v.Seq)
}

// ParseVersion is the inverse of String.
func ParseVersion(s string) (Version, error) {
	if s == "" {
		return Version{}, nil
	}
	inc, seq, dotted := strings.Cut(s, "-")
	if !dotted {
		n, err := strconv.ParseUint(s, 10, 64)
		if err != nil {
			return Version{}, fmt.Errorf("%w: invalid version %q: use a version that a read or write returned", ErrBadRequest, s)
		}
		return Version{Seq: n}, nil
	}
	i, err1 := strconv.ParseUint(inc, 16, 64)
	q, err2 := strconv.ParseUint(seq, 16, 64)
	if err1 != nil || err2 != nil || i == 0 || q == 0 {
		return Version{}, fmt.Errorf("%w: invalid version %q: use a version that a read or write returned", ErrBadRequest, s)
	}
	return Version{Inc: i, Seq: q}, nil
}

// A Token is an opaque consistency token of at most MaxTokenBytes. It identifies a set
// of writes, and a call that is given the token waits until its node has seen them. The
// empty Token identifies no writes.
//
// [Version.Token] returns the token of a single write. The Token option of an operation
// returns one for everything the serving node had seen. A [RoamingSession] passes
// tokens along automatically.
type Token string

// Token returns the consistency token for the single write v.
func (v Version) Token() Token { return Token(v.String()) }

// A Cursor is an opaque position in a node's stream of changes, from which a watch can
// resume.
type Cursor string

// An Entry is the state of one key on the serving node.
type Entry struct {
	Key       string
	Type      Type   // for types other than TypeRegister, Value is nil; use View and Elements
	Value     []byte // shared; must not be modified
	Version   Version
	Origin    string    // name of the writing node; if the name is unknown, Version.Inc in hex
	Modified  time.Time // time of the write on the writer's clock
	Expires   time.Time // zero if it does not expire
	Ephemeral bool
	Siblings  []Sibling // concurrent values, newest first; set only with GetOptions.Siblings
}

// A Sibling is a value that was written concurrently with the entry's winning value.
type Sibling struct {
	Value    []byte
	Version  Version
	Origin   string
	Modified time.Time
}

// A Deletion is the outcome of a Delete.
type Deletion struct {
	Deleted bool
	Version Version // version of the delete; zero if nothing was deleted
}

// EventType says what an Event reports.
type EventType string

// The types of events.
const (
	EventPut       EventType = "put"       // Entry is the key's new state; Prev is its previous state, if known
	EventDelete    EventType = "delete"    // Entry.Key was removed; Prev is its last state, if known
	EventSynced    EventType = "synced"    // the snapshot is complete
	EventResync    EventType = "resync"    // changes were missed: discard all state, a new snapshot follows
	EventHeartbeat EventType = "heartbeat" // keep-alive without data
)

// A Reason says why a key was removed.
type Reason string

// The reasons of delete events.
const (
	ReasonDeleted     Reason = "deleted"
	ReasonExpired     Reason = "expired"
	ReasonOwnerFailed Reason = "owner-failed"
)

// An Event is one item of a Watch.
type Event struct {
	Type   EventType
	Entry  Entry
	Prev   *Entry // shared; must not be modified
	Reason Reason // set for EventDelete
	Cursor Cursor // pass as WatchOptions.From to resume after this event
	// More reports that the next event belongs to the same transaction. Only a
	// transaction's last event advances the Cursor. Its earlier events carry the cursor
	// of the previous transaction, so resuming from them repeats the whole transaction.
	More bool
	// Mine reports that a Put or Delete on the serving node caused the change. It is
	// false if the change came from another node or its source is unknown.
	Mine bool

	_ [8]byte // pads the size to a multiple of 16, which avoids CPU stalls when an Event is copied twice in a row
}

// KeyspaceInfo describes a keyspace at one node.
type KeyspaceInfo struct {
	Name    string   `json:"name"`
	Mode    string   `json:"mode"`    // "eventual" or "strong"
	Members []string `json:"members"` // sorted names of the nodes known to have a replica
	Keys    int      `json:"keys"`    // visible keys
	Cells   int      `json:"cells"`   // stored values, set elements and map fields, including those that reads do not return
	Bytes   int64    `json:"bytes"`   // total size of the keys, paths and values counted in Cells
	Digest  string   `json:"digest"`  // hash of the contents, in hex
	// Settings are the limits that this node enforces on writes.
	Settings KeyspaceSettings `json:"settings,omitzero"`
	// Invalid counts the values that violate Settings, but that this node accepted
	// because they were replicated from other nodes. Counting starts when this node
	// learns the settings.
	Invalid uint64 `json:"invalid,omitempty"`
	// ConsulPrefix is the prefix of Consul's keys that the keyspace serves, if any.
	ConsulPrefix string `json:"consul_prefix,omitempty" msgpack:",omitempty"`
	// ConsulMoves maps each prefix of Consul's keys that has ever moved out of a strong keyspace to an
	// eventual keyspace that has served it. Only [Keyspace.Info] sets it.
	ConsulMoves map[string]string `json:"consul_moves,omitempty" msgpack:",omitempty"`
	// ConsulMounts is like ConsulMoves for the prefixes that an eventual keyspace serves now.
	// Nodes before version 0.6 omit it.
	ConsulMounts map[string]string `json:"consul_mounts,omitempty" msgpack:",omitempty"`
	// Conflicts counts the keys that have concurrent values; see [KeyspaceStatus.Conflicts].
	Conflicts int `json:"conflicts,omitempty" msgpack:",omitempty"`
	// SizeUnknown means that Keys, Cells and Bytes say nothing about this strong keyspace, because
	// the node has no replica of it, is still rebuilding its replica after a restart, or knows no leader.
	SizeUnknown bool `json:"size_unknown,omitempty" msgpack:",omitempty"`
}

// A Digest summarizes a keyspace on one node. Two nodes with equal contents have equal
// Digest fields. If their Clock fields are equal too, they have seen the same writes.
type Digest struct {
	Keyspace string `json:"keyspace"`
	Digest   string `json:"digest"`  // hash of the contents, in hex
	Clock    string `json:"clock"`   // hash of the set of writes seen, in hex
	Entries  int    `json:"entries"` // number of stored values, elements and fields
}
