package crdt

import (
	"cmp"
	"fmt"
)

// Kind identifies the CRDT type that a cell belongs to.
type Kind uint8

// The kinds of cells. A plain value is a register with an empty path.
const (
	KindRegister    Kind = iota + 1
	KindSet              // one cell per add of an element
	KindMap              // one cell per field
	KindCounter          // one cell per writer, holding its total increments and decrements
	KindFlag             // enable wins over a concurrent disable
	KindInverseFlag      // disable wins over a concurrent enable
	KindLog              // one cell per entry
	KindBounded          // one cell per writer, holding how much that writer may subtract
	KindExpiry           // an annotation that sets when the key's other cells expire
)

// Valid reports whether k is a known kind.
func (k Kind) Valid() bool { return k >= KindRegister && k <= KindExpiry }

// String returns the user-facing name of the type.
func (k Kind) String() string {
	names := [...]string{"", "register", "set", "map", "counter", "flag", "inverse flag", "log", "bounded counter", "expiry"}
	if k.Valid() {
		return names[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Flags is a bit set of cell attributes.
type Flags uint8

// FlagEphemeral marks a cell that is visible only while the process that wrote it is
// alive.
const FlagEphemeral Flags = 1 << 0

// Flags that a [Resolution] interprets.
const (
	// FlagAnnotation marks a cell that has no value of its own, but modifies other cells
	// of its key: an expiry cell or an increment.
	FlagAnnotation Flags = 1 << 1
	// FlagKeyTTL marks an element, field or other part of a key whose Expires field is a
	// copy of the key's deadline, not a TTL of its own. The copy keeps the part from
	// outliving the key if it arrives after the expiry cell has been removed.
	FlagKeyTTL Flags = 1 << 2
	// FlagHidesOlder marks a register that keeps older, concurrent values hidden after
	// it has expired.
	FlagHidesOlder Flags = 1 << 3
)

// Size limits of a cell or op.
const (
	MaxKeyBytes   = 1 << 10 // maximum length of a key, and of a path
	MaxValueBytes = 3 << 19 // maximum value size, as in strong keyspaces; callers may set a lower limit
	MaxRemoves    = 4096    // maximum number of values (cells) that one op may remove
)

// A Cell is one written value, the unit of replication. Cells are immutable
// once they are part of a replica: they are shared by readers, snapshots and
// queues without copying, and Value must not be modified.
type Cell struct {
	// The fields that every read needs come first, so that they share as few cache
	// lines as possible.
	Key     string // 1..MaxKeyBytes opaque bytes
	Value   []byte
	Dot     Dot   // identifies the write that created the cell
	HLC     HLC   // time of the write; decides which concurrent cell a read returns
	Expires int64 // expiry time in Unix milliseconds; 0 means never
	Kind    Kind
	Flags   Flags
	Path    string // set element or map field within the key; empty for a register
}

// Ephemeral reports whether the cell is visible only while its writer is alive.
func (c *Cell) Ephemeral() bool { return c.Flags&FlagEphemeral != 0 }

// Annotation reports whether c has FlagAnnotation. It returns false if c is nil.
func (c *Cell) Annotation() bool { return c != nil && c.Flags&FlagAnnotation != 0 }

// HidesOlder reports whether c has FlagHidesOlder.
func (c *Cell) HidesOlder() bool { return c.Flags&FlagHidesOlder != 0 }

// hasOwnTTL reports whether c.Expires applies to c alone, as opposed to its key.
func (c *Cell) hasOwnTTL() bool { return c.Kind != KindRegister && c.Flags&FlagKeyTTL == 0 }

// keyTTL returns the deadline that c's key had when c was written, or 0.
func (c *Cell) keyTTL() int64 {
	if c.hasOwnTTL() {
		return 0
	}
	return c.Expires
}

// Compare orders cells by (HLC, Inc, Seq). Among concurrent cells, reads return the
// highest (last writer wins). Dots are unique, so two distinct cells are never equal
// and the winner does not depend on arrival order.
//
// Annotations sort after all other cells. The newest cell of a key therefore tells
// whether the key has any.
func (c *Cell) Compare(other *Cell) int {
	if a, b := c.Flags&FlagAnnotation, other.Flags&FlagAnnotation; a != b {
		return cmp.Compare(a, b)
	}
	return cmp.Or(cmp.Compare(c.HLC, other.HLC), c.Dot.Compare(other.Dot))
}

// OwnerState says whether the process that wrote a cell is still alive, as far as the
// local node knows.
type OwnerState uint8

// Owner states. Only OwnerClosed is permanent.
const (
	OwnerAlive OwnerState = iota // alive, or only suspected of failure
	OwnerFailed
	OwnerClosed
)

// Visibility tells whether a cell is visible to reads and, if not, why.
type Visibility uint8

// Results of Visible.
const (
	Shown Visibility = iota
	HiddenExpired
	HiddenOwnerFailed
	HiddenOwnerClosed
)

// Visible returns the visibility of c at nowMs (Unix milliseconds), given the state of
// its writer. Expiry and owner failure only filter reads: a hidden cell stays in the
// replica. Visible considers c alone; [Resolution.Visible] also considers the key's
// other cells.
func Visible(c *Cell, nowMs int64, owner OwnerState) Visibility {
	return visibleUntil(c, c.Expires, nowMs, owner)
}

func visibleUntil(c *Cell, deadline, nowMs int64, owner OwnerState) Visibility {
	switch {
	case passed(deadline, nowMs):
		return HiddenExpired
	case c.Ephemeral() && owner == OwnerClosed:
		return HiddenOwnerClosed
	case c.Ephemeral() && owner == OwnerFailed:
		return HiddenOwnerFailed
	}
	return Shown
}
