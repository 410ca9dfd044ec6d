package machine

import (
	"slices"

	"github.com/meshkv/meshkv/internal/model/program"
)

// A Result is the outcome of a command. Fields that do not apply to the command are
// zero.
type Result struct {
	// Err is nil if the command succeeded, and otherwise one of this package's errors.
	Err error
	// Revision is the keyspace's revision after the command.
	Revision Revision
	// Duplicate reports that the request was applied earlier, and that this is its
	// recorded result.
	Duplicate bool

	Txn   TxnResult // set by Txn
	Lease LeaseID   // set by Grant: the new lease's ID
	Token Token     // set by Allocate; also by Acquire and Abort if the lock was granted
	First uint64    // set by Allocate: the block's first integer

	Outcome *program.Outcome // set by Run

	// Changes and Locks list the command's effects in order, for notifying watches and
	// lock waiters. They are empty in a duplicate. Changes starts with the keys that
	// expired before the command ran, even if it failed.
	Changes []*Change
	Locks   []LockEvent
}

// A TxnResult is the outcome of a transaction.
type TxnResult struct {
	Succeeded bool
	Results   []OpResult // one per operation of the branch that ran
}

// An OpResult is the outcome of one operation in a transaction.
type OpResult struct {
	// Entries holds the entries that a Get read, or the previous entries of a Put or
	// Delete with Prev set.
	Entries []*Entry
	// Count is the number of keys that a Delete removed, or that matched a Get with
	// Count or NoEntries set.
	Count uint64
	// More reports that Get.Limit cut off further entries.
	More bool
	// Txn is the result of a nested transaction.
	Txn *TxnResult
}

// AppendBinary appends the encoding of res that is returned to the proposer. It omits
// Changes and Locks.
func (res *Result) AppendBinary(b []byte) ([]byte, error) {
	w := newWriter(b)
	w.fields(2)
	w.bool(&res.Duplicate)
	w.result(res)
	return w.Bytes(), w.err
}

// UnmarshalBinary is the inverse of AppendBinary. It returns ErrMalformed for invalid
// input.
func (res *Result) UnmarshalBinary(b []byte) error {
	*res = Result{}
	r := newReader(b)
	r.fields(2)
	r.bool(&res.Duplicate)
	r.result(res)
	r.end()
	return r.err
}

// errorCodes maps the error codes in encoded results to errors. In the first list, an
// error's code is its index. The codes of the second list start at rejectedCodeBase.
// That list has the errors of commands that were rejected before they ran; such results
// are never recorded for deduplication.
var errorCodes = [...][]error{resultErrors[:], {ErrMalformed, ErrRequestForgotten, ErrApplied, ErrLevel, ErrClock}}

const rejectedCodeBase = 1 << 16

// result encodes or decodes the part of a Result that is recorded for retries.
func (c *coder) result(res *Result) {
	var code uint64
	for i, errs := range errorCodes {
		if at := slices.Index(errs, res.Err); at >= 0 {
			code = uint64(i*rejectedCodeBase + at)
		}
	}
	extended := c.extensible(6, 1, res.Outcome != nil)
	c.uint(&code, (*uint64)(&res.Revision), (*uint64)(&res.Lease), (*uint64)(&res.Token), &res.First)
	list, at := code/rejectedCodeBase, code%rejectedCodeBase
	if c.check(list < uint64(len(errorCodes)) && at < uint64(len(errorCodes[list]))); c.err != nil {
		return
	}
	if c.Encoder == nil {
		res.Err = errorCodes[list][at]
	}
	if c.txnResult(&res.Txn, 1); extended {
		if res.Outcome == nil {
			res.Outcome = new(program.Outcome)
		}
		c.embedded(res.Outcome, maxRecord)
	}
}

func (c *coder) txnResult(t *TxnResult, depth int) {
	c.fields(2)
	c.check(depth <= MaxTxnDepth)
	c.bool(&t.Succeeded)
	results := ensureSlice(&t.Results, c.array(len(t.Results), MaxTxnOps))
	for i := range results {
		op := &results[i]
		c.fields(4, &op.Count)
		c.bool(&op.More)
		entries := ensureSlice(&op.Entries, c.array(len(op.Entries), MaxResult))
		for j := range entries {
			if c.err != nil {
				return
			}
			c.entry(&entries[j])
		}
		if c.present(op.Txn != nil) {
			if op.Txn == nil {
				op.Txn = new(TxnResult)
			}
			c.txnResult(op.Txn, depth+1)
		}
	}
}
