package client

import (
	"fmt"
	"time"
)

// Limits of strong keyspaces.
const (
	// MaxTxnOps is the maximum number of compares and operations in a Txn, including
	// nested ones.
	MaxTxnOps = 4096
	// MaxTxnDepth is the maximum nesting depth of a Txn. A Txn without nested
	// transactions has depth 1.
	MaxTxnDepth = 4
	// MinSessionTTL is the shortest TTL of a session. MaxSessionTTL is the longest lock
	// delay, and the longest TTL while the cluster has nodes of version 0.2 or earlier.
	MinSessionTTL, MaxSessionTTL = time.Second, 24 * time.Hour
	// MaxLeaseTTL is the longest TTL of a session. It is about 285 years, as in etcd.
	MaxLeaseTTL = 9_000_000_000 * time.Second
	// MaxStrongKey is the maximum length of a key in a transaction, in bytes. The limit is
	// MaxKey in the methods of Keyspace, and while the cluster has nodes of version 0.2 or
	// earlier.
	MaxStrongKey = 16 << 10

	maxStrongValue = 3 << 19 // bytes
	maxHeldValue   = 1 << 20 // bytes in the value of a lock or election
	maxLabel       = 1024    // bytes
)

// Check validates the structure and size of the transaction. It does not detect a key
// that is modified twice; the keyspace does.
func (t *Txn) Check() error {
	left := MaxTxnOps
	return t.checkNested(1, &left)
}

func (t *Txn) checkNested(depth int, left *int) error {
	if depth > MaxTxnDepth {
		return fmt.Errorf("%w: transactions can be nested at most %d deep", ErrBadRequest, MaxTxnDepth)
	}
	if *left -= len(t.Compares) + len(t.Then) + len(t.Else); *left < 0 {
		return fmt.Errorf("%w: a transaction can have at most %d compares and operations, including nested ones: split it", ErrBadRequest, MaxTxnOps)
	}
	for i := range t.Compares {
		if err := t.Compares[i].check(); err != nil {
			return fmt.Errorf("compare %d: %w", i+1, err)
		}
	}
	for _, branch := range [...]struct {
		name string
		ops  []TxnOp
	}{{"then", t.Then}, {"else", t.Else}} {
		for i := range branch.ops {
			if err := branch.ops[i].check(depth, left); err != nil {
				return fmt.Errorf("%s operation %d: %w", branch.name, i+1, err)
			}
		}
	}
	return nil
}

func (c *Compare) check() error {
	if c.Target < TargetVersion || c.Target > TargetToken {
		return fmt.Errorf("%w: invalid target: Compare.Target must be one of the Target constants, such as TargetVersion", ErrBadRequest)
	}
	if c.Relation < Equal || c.Relation > Greater {
		return fmt.Errorf("%w: invalid relation: Compare.Relation must be Equal, NotEqual, Less or Greater", ErrBadRequest)
	}
	if c.Target == TargetToken && c.End != "" {
		return fmt.Errorf("%w: a Compare that tests a fencing token must name one lock only, not a range; leave Compare.End empty", ErrBadRequest)
	}
	if len(c.Value) > maxStrongValue {
		return fmt.Errorf("%w: the compared value is %d bytes, the limit is %d bytes", ErrTooLarge, len(c.Value), maxStrongValue)
	}
	return checkSpan(c.Key, c.End)
}

func (op *TxnOp) check(depth int, left *int) error {
	set := 0
	for _, is := range [...]bool{op.Put != nil, op.Delete != nil, op.Get != nil, op.Txn != nil} {
		if is {
			set++
		}
	}
	if set != 1 {
		return fmt.Errorf("%w: an operation must set exactly one of Put, Delete, Get and Txn, got %d", ErrBadRequest, set)
	}
	switch {
	case op.Put != nil:
		if len(op.Put.Value) > maxStrongValue {
			return fmt.Errorf("%w: the value is %d bytes, the limit is %d bytes", ErrTooLarge, len(op.Put.Value), maxStrongValue)
		}
		if op.Put.TTL < 0 || op.Put.TTL > 0 && (op.Put.Session != 0 || op.Put.KeepSession) {
			return fmt.Errorf("%w: a TTL must not be negative, and a key can have a session or a TTL, but not both", ErrBadRequest)
		}
		return checkSpan(op.Put.Key, "")
	case op.Delete != nil:
		return checkSpan(op.Delete.Key, op.Delete.End)
	case op.Get != nil:
		if op.Get.Limit < 0 {
			return fmt.Errorf("%w: limit must not be negative, got %d", ErrBadRequest, op.Get.Limit)
		}
		if op.Get.Order.By > TargetValue {
			return fmt.Errorf("%w: entries can be sorted only by key, TargetVersion, TargetCreate, TargetMod or TargetValue", ErrBadRequest)
		}
		return checkSpan(op.Get.Key, op.Get.End)
	}
	return op.Txn.checkNested(depth+1, left)
}

// plain reports whether the put neither returns nor depends on the key's previous
// state.
func (p *TxnPut) plain() bool { return !p.KeepValue && !p.KeepSession && !p.Prev }

// checkSpan validates a single key or, if end is set, the bounds of a range. A range
// may start at the empty key.
func checkSpan(key, end string) error {
	if end == "" && (key == "" || len(key) > MaxStrongKey) {
		return fmt.Errorf("%w: key name must be 1 to %d bytes, got %d", ErrBadRequest, MaxStrongKey, len(key))
	}
	if len(key) > MaxStrongKey || len(end) > MaxStrongKey {
		return fmt.Errorf("%w: range bounds must be at most %d bytes each, but the start has %d bytes and the end has %d", ErrBadRequest, MaxStrongKey, len(key), len(end))
	}
	return nil
}

func checkStrongName(what, name string) error {
	if len(name) == 0 || len(name) > MaxKey {
		return fmt.Errorf("%w: %s name must be 1 to %d bytes, got %d", ErrBadRequest, what, MaxKey, len(name))
	}
	return nil
}

func checkTTL(ttl time.Duration) error {
	if ttl < MinSessionTTL || ttl > MaxLeaseTTL {
		return fmt.Errorf("%w: session TTL must be from %s to %s, got %s", ErrBadRequest, MinSessionTTL, MaxLeaseTTL, ttl)
	}
	return nil
}

var errSessionID = fmt.Errorf("%w: a session ID must be a positive decimal number", ErrBadRequest)

// PrefixEnd returns the End for which the range [prefix, End) contains exactly the keys
// that start with prefix.
func PrefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return "\x00"
}
