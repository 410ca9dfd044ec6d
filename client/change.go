package client

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Size limits of the data types. Nodes reject updates that exceed them.
const (
	MaxUpdateChanges = 1024      // changes in one Update
	MaxUpdateBytes   = 256 << 10 // bytes of keys, paths and values in one Update, plus 32 per change
	MaxElement       = 1024      // bytes in a set element
	MaxField         = 255       // bytes in a map field's name
	MaxFields        = 8         // nesting depth of a map
	MaxLogCap        = 4096      // entries in a log
)

// A Verb says what a Change does.
type Verb uint8

// The verbs. Every verb acts on Change.Key. Each comment says what the verb does, and
// names the other fields of [Change] that it uses. The numbers are part of the native
// protocol, so new verbs must be appended.
const (
	VerbPut                Verb = iota + 1 // writes Value as a plain value (register); honors TTL and Ephemeral
	VerbDelete                             // deletes a key of any type
	VerbCounterAdd                         // adds N to a counter
	VerbCounterReset                       // resets a counter
	VerbSetAdd                             // adds the element in Path to a set; honors TTL and Ephemeral
	VerbSetRemove                          // removes the element in Path from a set
	VerbMapPut                             // writes Value to the map field at Path; honors TTL and Ephemeral
	VerbMapRemove                          // removes the map field at Path, and the fields nested in it
	VerbFlagEnable                         // enables an enable-wins flag
	VerbFlagDisable                        // disables an enable-wins flag
	VerbInverseFlagEnable                  // enables a disable-wins flag
	VerbInverseFlagDisable                 // disables a disable-wins flag
	VerbLogAppend                          // appends Value to a log
	VerbLogCap                             // limits a log to its newest N entries
	VerbBoundedCreate                      // creates a bounded counter with the lower bound Bound and the initial value N
	VerbBoundedAdd                         // adds N to a bounded counter
	VerbBoundedTransfer                    // transfers N units of a bounded counter's quota to the member in To
	VerbExpire                             // makes a key of any type expire after TTL, or at Expires; see [Expire]
	VerbPersist                            // removes the expiry of a key; see [Persist]
	VerbIncrement                          // adds N to a counter, or to a plain value that is a decimal integer; see [Increment]
	numVerbs
)

// verbNames holds the names that the HTTP API and the CLI use for verbs. It is never
// modified.
var verbNames = [numVerbs]string{
	VerbPut: "put", VerbDelete: "delete", VerbCounterAdd: "counter-add", VerbCounterReset: "counter-reset",
	VerbSetAdd: "set-add", VerbSetRemove: "set-remove", VerbMapPut: "map-put", VerbMapRemove: "map-remove",
	VerbFlagEnable: "flag-enable", VerbFlagDisable: "flag-disable",
	VerbInverseFlagEnable: "inverse-flag-enable", VerbInverseFlagDisable: "inverse-flag-disable",
	VerbLogAppend: "log-append", VerbLogCap: "log-cap",
	VerbBoundedCreate: "bounded-create", VerbBoundedAdd: "bounded-add", VerbBoundedTransfer: "bounded-transfer",
	VerbExpire: "expire", VerbPersist: "persist", VerbIncrement: "increment",
}

// String returns the verb's name in the HTTP API.
func (v Verb) String() string {
	if v > 0 && v < numVerbs {
		return verbNames[v]
	}
	return fmt.Sprintf("verb %d", uint8(v))
}

// ParseVerb is the inverse of String.
//
// Low-level API: most applications do not need this.
func ParseVerb(name string) (Verb, error) {
	if v := slices.Index(verbNames[:], name); v > 0 {
		return Verb(v), nil
	}
	return 0, fmt.Errorf("%w: unknown verb %q; the verbs are %s", ErrBadRequest, name, strings.Join(verbNames[1:], ", "))
}

// A Change is one step of [Keyspace.Update]. Only the fields that its [Verb] uses may
// be set. Most callers use a typed handle ([CounterOf], [SetOf] and so on), which
// builds the changes.
type Change struct {
	Verb  Verb
	Key   string
	Path  []string // a single set element, or the field names of nested maps, outermost first
	Value []byte
	N     int64
	Bound int64 // lower bound of a bounded counter; fixed at creation
	// To is the recipient of a bounded counter's quota transfer: a member name, or the
	// hex ID of one run of that member (Member.Inc).
	To  string
	TTL time.Duration // time until the element or field expires; 0 means never
	// Ephemeral hides the value if the node that executes the Update fails, and removes
	// it when that node leaves or restarts.
	Ephemeral bool
	// Expires is an absolute expiry time that overrides TTL. Older nodes understand
	// only TTL, so set both.
	Expires time.Time
	// HideSiblings works as in [PutOptions]. Only VerbPut uses it.
	HideSiblings bool
}

// errNoChanges rejects an empty Update, which would have no version to return.
var errNoChanges = fmt.Errorf("%w: an update must have 1 to %d changes", ErrBadRequest, MaxUpdateChanges)

// ErrUpdateSize means that the changes do not fit in one Update. It matches
// ErrTooLarge.
var ErrUpdateSize = fmt.Errorf("%w: an update has at most %d changes and %d bytes: split it", ErrTooLarge, MaxUpdateChanges, MaxUpdateBytes)

// CheckChanges validates the changes of an Update. It does not depend on the current
// state of the keys.
//
// Low-level API: most applications do not need this.
func CheckChanges(changes []Change) error {
	switch {
	case len(changes) == 0:
		return errNoChanges
	case len(changes) > MaxUpdateChanges:
		return ErrUpdateSize
	}
	size := 0
	for i := range changes {
		c := &changes[i]
		if err := c.check(); err != nil {
			if len(changes) > 1 {
				err = fmt.Errorf("change %d: %w", i+1, err)
			}
			return err
		}
		if size += c.size(); size > MaxUpdateBytes {
			return ErrUpdateSize
		}
	}
	return nil
}

func (c *Change) size() int {
	n := 32 + len(c.Key) + len(c.Value) + len(c.To)
	for _, p := range c.Path {
		n += 1 + len(p)
	}
	return n
}

// A fieldSet is a bit set of the fields of Change other than Key.
type fieldSet uint8

const (
	fieldPath fieldSet = 1 << iota
	fieldValue
	fieldN
	fieldBound
	fieldTo
	fieldExpiry // TTL, Expires
	fieldEphemeral
	fieldHideSiblings

	fieldLifetime = fieldExpiry | fieldEphemeral
)

var verbFields = [numVerbs]fieldSet{
	VerbPut: fieldValue | fieldLifetime | fieldHideSiblings, VerbCounterAdd: fieldN,
	VerbSetAdd: fieldPath | fieldLifetime, VerbSetRemove: fieldPath,
	VerbMapPut: fieldPath | fieldValue | fieldLifetime, VerbMapRemove: fieldPath,
	VerbLogAppend: fieldValue, VerbLogCap: fieldN,
	VerbBoundedCreate: fieldN | fieldBound, VerbBoundedAdd: fieldN, VerbBoundedTransfer: fieldN | fieldTo,
	VerbExpire: fieldExpiry, VerbIncrement: fieldN,
}

// usedFields returns the fields other than Key that are set in c.
func (c *Change) usedFields() (f fieldSet) {
	if c.Path != nil {
		f |= fieldPath
	}
	if c.Value != nil {
		f |= fieldValue
	}
	if c.N != 0 {
		f |= fieldN
	}
	if c.Bound != 0 {
		f |= fieldBound
	}
	if c.To != "" {
		f |= fieldTo
	}
	if c.TTL != 0 || !c.Expires.IsZero() {
		f |= fieldExpiry
	}
	if c.Ephemeral {
		f |= fieldEphemeral
	}
	if c.HideSiblings {
		f |= fieldHideSiblings
	}
	return f
}

func (c *Change) check() error {
	if c.Verb == 0 || c.Verb >= numVerbs {
		return fmt.Errorf("%w: unknown %v", ErrBadRequest, c.Verb)
	}
	if err := CheckKey(c.Key); err != nil {
		return err
	}
	if c.usedFields()&^verbFields[c.Verb] != 0 {
		return fmt.Errorf("%w: the Change sets a field that its verb, %v, does not use; leave unused fields zero", ErrBadRequest, c.Verb)
	}
	if c.TTL < 0 {
		return fmt.Errorf("%w: TTL must not be negative, got %s", ErrBadRequest, c.TTL)
	}
	switch c.Verb {
	case VerbSetAdd, VerbSetRemove:
		return checkElement(c.Path)
	case VerbMapPut, VerbMapRemove:
		return CheckFields(c.Path)
	case VerbExpire:
		if c.TTL == 0 && c.Expires.IsZero() {
			return fmt.Errorf("%w: expire requires a positive TTL; to remove an expiry, use persist", ErrBadRequest)
		}
	case VerbLogCap:
		if c.N < 1 || c.N > MaxLogCap {
			return fmt.Errorf("%w: log capacity must be 1 to %d entries, got %d", ErrBadRequest, MaxLogCap, c.N)
		}
	case VerbBoundedCreate:
		if c.N < c.Bound {
			return fmt.Errorf("%w: the bounded counter's initial value %d is below the bound %d", ErrBadRequest, c.N, c.Bound)
		}
	case VerbBoundedTransfer:
		if c.N < 1 || c.To == "" {
			return fmt.Errorf("%w: a transfer of a bounded counter's quota requires a positive amount and a recipient", ErrBadRequest)
		}
	}
	return nil
}

func checkElement(path []string) error {
	if len(path) != 1 || len(path[0]) == 0 || len(path[0]) > MaxElement {
		return fmt.Errorf("%w: a set element must be 1 to %d bytes", ErrBadRequest, MaxElement)
	}
	return nil
}

// CheckFields validates the path of a map field. The error matches ErrBadRequest.
//
// Low-level API: most applications do not need this.
func CheckFields(path []string) error {
	if len(path) == 0 || len(path) > MaxFields {
		return fmt.Errorf("%w: a map path must have 1 to %d fields, got %d", ErrBadRequest, MaxFields, len(path))
	}
	total := 0
	for _, f := range path {
		if len(f) == 0 || len(f) > MaxField {
			return fmt.Errorf("%w: a map field name must be 1 to %d bytes, got %d", ErrBadRequest, MaxField, len(f))
		}
		total += 1 + len(f)
	}
	if total > MaxElement {
		return fmt.Errorf("%w: a map path must be at most %d bytes (the lengths of its field names, plus one byte per field)", ErrBadRequest, MaxElement)
	}
	return nil
}
