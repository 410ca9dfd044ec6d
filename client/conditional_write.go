package client

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// A LockToken names a lock in a strong keyspace and the fencing token under which it is
// held. See PutOptions.Guard.
type LockToken struct {
	Lock  string
	Token FencingToken
}

// ParseLockToken parses the form TOKEN:LOCK. The error matches ErrBadRequest.
func ParseLockToken(text string) (LockToken, error) {
	token, lock, _ := strings.Cut(text, ":")
	n, err := strconv.ParseUint(token, 10, 64)
	if err != nil || n == 0 || lock == "" {
		return LockToken{}, fmt.Errorf("%w: a guard must have the form TOKEN:LOCK, where TOKEN is the fencing token (a positive number) and LOCK is the lock's name", ErrBadRequest)
	}
	return LockToken{lock, FencingToken(n)}, nil
}

// Txn converts a Put or Delete on a strong keyspace to a transaction, leaving out the
// Put's TTL. [Call.Written] interprets the result. Both methods are for implementers of
// Keyspace.
//
// If first is true, the transaction is compatible with the first release of meshkv.
// That release lacks TxnGet.KeysOnly, so the result of a failed condition then includes
// the key's value, which the caller does not need.
func (c *Call) Txn(first bool) *Txn {
	var (
		t       Txn
		absent  bool
		version Version
		guard   LockToken
	)
	if c.Op == OpDelete {
		version = copyOf(c.Delete).IfVersion
		t.Then = []TxnOp{{Delete: &TxnDelete{Key: c.Key}}}
	} else {
		o := copyOf(c.Put)
		absent, version, guard = o.IfAbsent, o.IfVersion, o.Guard
		t.Then = []TxnOp{{Put: &TxnPut{Key: c.Key, Value: c.Value, Session: o.Session}}}
	}
	var held []Compare
	if guard != (LockToken{}) {
		// The token 0 would match a lock that is not held, so use one that is never issued.
		held = []Compare{Guard(guard.Lock, cmp.Or(guard.Token, math.MaxUint64))}
		t.Compares = held
	}
	// Require that the key does not exist.
	//
	// This compare is also added for a version from an eventual keyspace (its Inc is
	// not 0), which must never match. The transaction then requires both that the key
	// is absent and that it has a version, so the write always fails.
	if absent || version.Inc != 0 {
		t.Compares = append(t.Compares, Compare{Key: c.Key, Target: TargetVersion, Relation: Equal})
	}
	if !version.IsZero() {
		t.Compares = append(t.Compares, Compare{Key: c.Key, Target: TargetMod, Relation: Equal, Number: max(version.Seq, 1)})
	}
	if len(t.Compares) > 0 { // on failure, find out which condition failed
		t.Else = []TxnOp{{Txn: &Txn{Compares: held, Then: []TxnOp{{Get: &TxnGet{Key: c.Key, KeysOnly: !first}}}}}}
	}
	return &t
}

// Written converts the result of the transaction built by [Call.Txn] to a Reply. If a
// condition failed, the error is ErrNotHeld or a [ConflictError].
func (c *Call) Written(done *TxnResult) (r Reply, err error) {
	if !done.Succeeded {
		return r, done.conditionError()
	}
	if len(done.Results) != 1 {
		return r, fmt.Errorf("%w: malformed reply from the node: got %d results for one operation", ErrUnknownOutcome, len(done.Results))
	}
	if r.Deleted = done.Results[0].Deleted > 0; r.Deleted || c.Op != OpDelete {
		r.Version.Seq = done.Revision
	}
	return r, nil
}

// conditionError explains why the conditions of a transaction built by Call.Txn failed.
func (r *TxnResult) conditionError() error {
	if len(r.Results) != 1 || r.Results[0].Txn == nil {
		// This is a retry of a request that an older node sent first. The keyspace
		// returned the stored result of that first attempt, which does not say which
		// condition failed.
		return ErrConflict
	}
	now := r.Results[0].Txn
	switch {
	case !now.Succeeded:
		return fmt.Errorf("%w: the write was rejected because its guard lock is not held under the given fencing token", ErrNotHeld)
	case len(now.Results) == 1 && len(now.Results[0].Entries) == 1:
		return &ConflictError{Version{Seq: now.Results[0].Entries[0].Mod}}
	}
	return &ConflictError{}
}
