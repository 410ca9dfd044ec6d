package machine

import (
	"slices"

	"github.com/meshkv/meshkv/internal/model/program"
)

// Erase does the part of erasing a key's past values that Compact cannot. It requires FenceLevel.
//
//   - It discards the results retained for deduplication that contain such a value. A retry of
//     those requests fails with ErrRequestForgotten.
//   - Compact always keeps the changes of the current revision, with the values that they replaced.
//     Erase therefore advances the keyspace to Revision, without a change, if that is the next one.
type Erase struct {
	Key      string // empty for all keys
	Revision Revision
}

func (*Erase) kind() kind { return kindErase }

func (e *Erase) code(c *coder) {
	c.fields(2, (*uint64)(&e.Revision))
	c.bound(&e.Key)
	c.requireLevel(FenceLevel)
}

func (e *Erase) apply(m *Machine, res *Result) {
	if e.Revision > m.revision+1 {
		res.Err = ErrFutureRevision
		return
	}
	m.revision = max(m.revision, e.Revision)
	past := func(key string, mod Revision, value []byte) bool {
		if len(value) == 0 || e.Key != "" && key != e.Key {
			return false
		}
		live, ok := m.live.Get(key)
		return !ok || live.Mod != mod
	}
	var clients []*client
	m.clients.Scan(func(_ string, c *client) bool {
		clients = append(clients, c)
		return true
	})
	for _, c := range clients {
		n := len(c.results)
		for n > 0 && !c.results[n-1].contains(past) {
			n--
		}
		if n == 0 {
			continue
		}
		for _, rec := range c.results[:n] {
			m.uncountResult(rec)
		}
		next := &client{id: c.id, floor: c.results[n-1].number, lastUsed: c.lastUsed, results: slices.Clone(c.results[n:])}
		m.clients.Set(next.id, next)
	}
}

// contains reports whether the result has an entry for which match is true.
func (rec *recordedResult) contains(match func(key string, mod Revision, value []byte) bool) bool {
	var res Result
	newReader(rec.result).result(&res)
	var inTxn func(t *TxnResult) bool
	inTxn = func(t *TxnResult) bool {
		return t != nil && slices.ContainsFunc(t.Results, func(r OpResult) bool {
			return inTxn(r.Txn) || slices.ContainsFunc(r.Entries, func(e *Entry) bool { return match(e.Key, e.Mod, e.Value) })
		})
	}
	return inTxn(&res.Txn) || res.Outcome != nil && slices.ContainsFunc(res.Outcome.Results, func(r program.Result) bool {
		return slices.ContainsFunc(r.Entries, func(e program.Entry) bool { return match(e.Key, Revision(e.Mod), e.Value) })
	})
}

// ErasureTarget returns the lowest revision to which the history must be compacted so that it has no
// past value of key, or of any key if key is empty. It scans the whole history.
func (v *View) ErasureTarget(key string) Revision {
	target := v.compacted
	for c := range v.log.from(0) {
		if c.Prev != nil && (key == "" || c.key == key) {
			target = c.Revision + 1
		}
	}
	return target
}
