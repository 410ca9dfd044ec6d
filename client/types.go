package client

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// A Type is the CRDT type of a key in an eventual keyspace. A key keeps its type until
// it is deleted. If nodes write different types concurrently, the newest write
// determines the type.
type Type string

// The types. A key that was written by Put is a register.
const (
	TypeRegister    Type = ""
	TypeCounter     Type = "counter"
	TypeSet         Type = "set"
	TypeMap         Type = "map"
	TypeFlag        Type = "flag"         // a concurrent enable wins over a disable
	TypeInverseFlag Type = "inverse-flag" // a concurrent disable wins over an enable
	TypeLog         Type = "log"
	TypeBounded     Type = "bounded"
)

// String returns the type's name, which is "register" for the empty TypeRegister.
func (t Type) String() string {
	if t == TypeRegister {
		return "register"
	}
	return string(t)
}

// ErrRights means that a decrement of a [Bounded] counter exceeds the serving node's
// quota. It matches ErrConflict. A [RightsError] has the amounts.
var ErrRights = fmt.Errorf("%w: not enough counter quota (rights) at this node", ErrConflict)

// A RightsError is an ErrRights with the available and the required quota. Remote
// clients receive only its message.
type RightsError struct {
	Have, Need int64
}

// Error implements error.
func (e *RightsError) Error() string {
	return fmt.Sprintf("%v: it has %d and needs %d for this change. Transfer quota from another node, or make the change on a node that has enough. After a clean restart, a node gets its quota back once all replicas are running. If a crash has lost the quota, delete the counter and create it again", ErrRights, e.Have, e.Need)
}

// Unwrap returns ErrRights.
func (e *RightsError) Unwrap() error { return ErrRights }

// UpdateOptions configure an Update. A nil pointer and zero fields select the defaults.
type UpdateOptions struct {
	// Durable waits until the changes are on disk on the serving node and on each
	// replica that Acks counts.
	Durable bool
	// Acks waits until this many replicas have the changes.
	Acks AckPolicy
	// Override bypasses the keyspace's settings, including Frozen. It lets operators
	// repair bad data.
	Override bool
	// After and Token work as in [PutOptions].
	After Token
	Token *Token
}

// A View is the state of a key of any type on the serving node, without the elements of
// a set, map or log.
type View struct {
	Key      string
	Type     Type
	Version  Version   // equal contents have equal versions on every node
	Modified time.Time // time of the newest write, on the writer's clock
	Len      int       // number of set elements, map fields with a value, or log entries
	Number   int64     // value of a counter or bounded counter
	Enabled  bool      // value of a flag
	Bound    int64     // lower bound of a bounded counter
	Rights   int64     // the serving node's quota of a bounded counter: how much it may subtract
	Expires  time.Time // when the key expires; zero if it does not
}

// A Position is an opaque cursor within the elements of a key. It is valid on every
// node. The empty Position precedes all elements.
type Position string

// An Element is one element of a set, one field of a map that has a value, or one entry
// of a log.
type Element struct {
	Path      []string // a single set element, or the field names of nested maps; nil for a log entry
	Value     []byte   // value of a map field or log entry; shared, must not be modified
	Position  Position
	Version   Version
	Origin    string    // the writing node, as in Entry
	Modified  time.Time // time of the write on the writer's clock
	Expires   time.Time // zero unless the element has a TTL of its own; see View.Expires for the key's
	Ephemeral bool
}

// ElementsOptions configure Keyspace.Elements. A nil pointer and zero fields select the
// defaults.
type ElementsOptions struct {
	// Type, if set, makes the call fail with ErrWrongType unless the key has this type.
	// By default a set, map or log is accepted.
	Type Type
	// Under restricts a map to the field at this path and the fields nested in it, or a
	// set to this one element. It is an error for a log.
	Under []string
	// After skips everything up to and including that position.
	After Position
	// Limit is the maximum number of elements. Zero means no limit.
	Limit int
	// Seen waits until the serving node has seen the writes that this consistency token
	// identifies. The call fails with ErrNotCaughtUp if ctx is done first.
	Seen Token
	// Token works as in [ListOptions].
	Token *Token
}

// WrongType returns the ErrWrongType for a key of the wrong type. The arguments are the
// key's actual type and the type that the call expected.
//
// Low-level API: most applications do not need this.
func WrongType(have, want Type) error {
	return fmt.Errorf("%w: the key's type is %v, not %v: use the operations for that type, or delete the key first", ErrWrongType, have, want)
}

// ErrTypes returns the error with which a strong keyspace rejects Update, View and
// Elements.
//
// Low-level API: most applications do not need this.
func ErrTypes(keyspace string) error {
	return fmt.Errorf("%w: keyspace %s is strong and has plain keys only, no counters, sets or other data types: use a transaction %s", ErrNeedsEventual, keyspace, oldmessage.TxnAPIs)
}
