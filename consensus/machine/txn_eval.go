package machine

import (
	"bytes"
	"cmp"
)

// An evaluation is a transaction that is being executed. It stops at the first error,
// and its batch must then be undone.
type evaluation struct {
	batch
	visited int // number of entries scanned
	size    int // size of the result, in bytes
	err     error
	decided map[*Txn]bool // outcomes of nested transactions, evaluated in advance for ComparesFirst
}

func (t *Txn) apply(m *Machine, res *Result) {
	for _, branch := range [...][]Op{t.Then, t.Else} {
		if len(branch) == 1 && branch[0].op() != opTxn {
			continue // one simple operation cannot change a key twice
		}
		if _, _, ok := collectWrites(branch); !ok {
			res.Err = ErrDuplicateKey
			return
		}
	}
	ev := evaluation{batch: batch{m: m}}
	result := ev.txn(t)
	if ev.err == nil && ev.growth > 0 && !m.fits(ev.growth) {
		ev.err = ErrNoSpace
	}
	if ev.err != nil {
		ev.undo()
		res.Err = ev.err
		return
	}
	res.Txn = result
	res.Changes = ev.commit()
}

func (ev *evaluation) txn(t *Txn) (res TxnResult) {
	decided := false
	if res.Succeeded, decided = ev.decided[t]; !decided {
		res.Succeeded = ev.succeeds(t)
	}
	ops := t.branch(res.Succeeded)
	if t.ComparesFirst && !decided {
		ev.decide(ops)
	}
	if len(ops) > 0 {
		res.Results = make([]OpResult, len(ops))
	}
	for i, op := range ops {
		if ev.err != nil {
			break
		}
		op.do(ev, &res.Results[i])
	}
	return res
}

// succeeds reports whether all compares hold.
func (ev *evaluation) succeeds(t *Txn) bool {
	for i := range t.Compares {
		if !ev.holds(&t.Compares[i]) {
			return false
		}
	}
	return true
}

func (t *Txn) branch(succeeded bool) []Op {
	if succeeded {
		return t.Then
	}
	return t.Else
}

// decide evaluates the compares of all nested transactions that ops will reach, before
// any operation runs.
func (ev *evaluation) decide(ops []Op) {
	for _, op := range ops {
		if t, ok := op.(*Txn); ok {
			succeeded := ev.succeeds(t)
			if ev.decided == nil {
				ev.decided = make(map[*Txn]bool)
			}
			ev.decided[t] = succeeded
			ev.decide(t.branch(succeeded))
		}
	}
}

func (t *Txn) do(ev *evaluation, res *OpResult) {
	nested := ev.txn(t)
	res.Txn = &nested
}

func (op *Put) do(ev *evaluation, res *OpResult) {
	if ev.m.fenced(Span{Key: op.Key}, nil) {
		ev.err = ErrFenced
		return
	}
	next := &Entry{Key: op.Key, Value: op.Value, Lease: op.Lease}
	if op.TTL != 0 {
		next.Deadline, next.Expires = ev.m.time.Clock+int64(op.TTL), ev.m.time.Wall()+int64(op.TTL)
	}
	if op.KeepValue || op.KeepLease {
		e, ok := ev.m.live.Get(op.Key)
		if !ok {
			ev.err = ErrKeyNotFound
			return
		}
		if op.KeepValue {
			next.Value, next.Flags, next.LockIndex = e.Value, e.Flags, e.LockIndex
		}
		if op.KeepLease {
			next.Lease, next.Deadline, next.Expires = e.Lease, e.Deadline, e.Expires
		}
	}
	if op.Lease != 0 && !op.KeepLease {
		if ev.err = ev.m.checkLease(op.Lease); ev.err != nil {
			return
		}
	}
	if prev := ev.put(next, false); op.Prev && prev != nil {
		ev.appendEntry(prev, res)
	}
}

func (op *Delete) do(ev *evaluation, res *OpResult) {
	if ev.m.fenced(op.Span, nil) {
		ev.err = ErrFenced
		return
	}
	var found []*Entry
	ev.m.scan(op.Span, ev.m.revision+1, func(e *Entry) bool {
		found = append(found, e)
		return true
	})
	for _, e := range found {
		ev.remove(e)
		if op.Prev {
			ev.appendEntry(e, res)
		}
	}
	res.Count = uint64(len(found))
}

func (op *Get) do(ev *evaluation, res *OpResult) {
	rev, err := ev.m.resolveRevision(op.Revision)
	if err != nil {
		ev.err = err
		return
	}
	if op.Revision == 0 {
		rev = ev.m.revision + 1 // include this command's own writes
	}
	if op.Order != (Order{}) {
		ev.getOrdered(op, rev, res)
		return
	}
	ev.m.scan(op.Span, rev, func(e *Entry) bool {
		return ev.visit() && op.collect(ev.m.current(e), res) && ev.countCollected(e, op, res)
	})
}

// countCollected adds the size of e, which Get.collect has just appended, to the size
// of the result. It reports whether the scan may continue.
func (ev *evaluation) countCollected(e *Entry, op *Get, res *OpResult) bool {
	if op.NoEntries || res.More {
		return true
	}
	return ev.count(res.Entries[len(res.Entries)-1].Size())
}

// appendEntry adds e to the result, unless that exceeds MaxResult.
func (ev *evaluation) appendEntry(e *Entry, res *OpResult) {
	if ev.count(e.Size()) {
		res.Entries = append(res.Entries, e)
	}
}

func (ev *evaluation) count(size int) bool {
	if ev.size += size; ev.size > MaxResult {
		ev.err = ErrTooLarge
	}
	return ev.err == nil
}

func (ev *evaluation) visit() bool {
	if ev.visited++; ev.visited > MaxVisited {
		ev.err = ErrTooLarge
	}
	return ev.err == nil
}

func (ev *evaluation) holds(c *Compare) bool {
	if c.Target == TargetToken {
		return ev.m.tokenHolds(c)
	}
	all, some := true, false
	ev.m.scan(c.Span, ev.m.revision+1, func(e *Entry) bool {
		some = true
		all = ev.visit() && c.holds(e)
		return all
	})
	if !some {
		return c.Target != TargetValue && c.holds(&Entry{})
	}
	return all
}

func (c *Compare) holds(e *Entry) bool {
	var have uint64
	switch c.Target {
	case TargetValue:
		return c.Relation.holds(bytes.Compare(e.Value, c.Value))
	case TargetVersion:
		have = e.Version
	case TargetCreate:
		have = uint64(e.Create)
	case TargetMod:
		have = uint64(e.Mod)
	case TargetLease:
		have = uint64(e.Lease)
	}
	return c.Relation.holds(cmp.Compare(have, c.Number))
}
