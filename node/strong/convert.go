package strong

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
)

// Compile-time check that packages client and machine use the same numeric values for
// comparison targets, relations and lock modes, so that plain conversions work.
var (
	_ = [1]struct{}{}[int(client.TargetToken)-int(machine.TargetToken)]
	_ = [1]struct{}{}[int(client.Greater)-int(machine.Greater)]
	_ = [1]struct{}{}[int(client.Place)-int(machine.Place)]
)

// entryOf converts a state machine entry to a client.Entry.
func entryOf(e *machine.Entry) client.Entry {
	out := client.Entry{
		Key: e.Key, Value: e.Value, Version: versionOf(e.Mod), Modified: time.UnixMilli(e.Modified.WallMs()), Ephemeral: e.Lease != 0,
	}
	if e.Expires != 0 {
		out.Expires = time.UnixMilli(e.Expires)
	}
	return out
}

func versionOf(rev machine.Revision) client.Version { return client.Version{Seq: uint64(rev)} }

// txnOf converts a transaction, which must have passed Check, to a state machine
// command.
func (s *Space) txnOf(t *client.Txn) (*machine.Txn, error) {
	if t.ComparesFirst && s.level() < protocol.StrongLimits {
		return nil, fmt.Errorf("%w: nested transactions with ComparesFirst are not supported until all nodes of the cluster run this version", client.ErrBadRequest)
	}
	out := &machine.Txn{ComparesFirst: t.ComparesFirst}
	for i := range t.Compares {
		c := &t.Compares[i]
		out.Compares = append(out.Compares, machine.Compare{
			Span: machine.Span{Key: c.Key, End: c.End}, Target: machine.Target(c.Target), Relation: machine.Relation(c.Relation), Number: c.Number, Value: c.Value,
		})
	}
	var err error
	if out.Then, err = s.opsOf(t.Then); err == nil {
		out.Else, err = s.opsOf(t.Else)
	}
	return out, err
}

func (s *Space) opsOf(ops []client.TxnOp) (out []machine.Op, err error) {
	for i, op := range ops {
		var o machine.Op
		switch {
		case op.Put != nil:
			p := op.Put
			o = &machine.Put{
				Key: p.Key, Value: p.Value, Lease: machine.LeaseID(p.Session), TTL: strongwrite.Millis(p.TTL), KeepValue: p.KeepValue, KeepLease: p.KeepSession, Prev: p.Prev,
			}
			err = CheckValue(p.Value, s.level)
		case op.Delete != nil:
			o = &machine.Delete{Span: machine.Span{Key: op.Delete.Key, End: op.Delete.End}, Prev: op.Delete.Prev}
		case op.Get != nil:
			o = getOf(op.Get)
		default:
			o, err = s.txnOf(op.Txn)
		}
		if err != nil {
			return nil, fmt.Errorf("operation %d: %w", i, err)
		}
		out = append(out, o)
	}
	return out, nil
}

func getOf(g *client.TxnGet) *machine.Get {
	return &machine.Get{
		Span: machine.Span{Key: g.Key, End: g.End}, Revision: machine.Revision(g.Revision), Limit: uint64(g.Limit), Count: g.Count, KeysOnly: g.KeysOnly,
		Order: machine.Order{
			By: machine.Target(g.Order.By), Descending: g.Order.Descending,
			MinMod: machine.Revision(g.Order.MinMod), MaxMod: machine.Revision(g.Order.MaxMod),
			MinCreate: machine.Revision(g.Order.MinCreate), MaxCreate: machine.Revision(g.Order.MaxCreate),
		},
	}
}

// txnResultOf converts the state machine's result t to its client form. The argument
// req is the transaction that produced the result.
func txnResultOf(req *client.Txn, t *machine.TxnResult, rev machine.Revision) client.TxnResult {
	out := client.TxnResult{Succeeded: t.Succeeded, Revision: uint64(rev)}
	ops := req.Else
	if t.Succeeded {
		ops = req.Then
	}
	for i := range t.Results {
		op := &t.Results[i]
		r := client.TxnOpResult{More: op.More}
		if i < len(ops) && ops[i].Get != nil {
			r.Count = op.Count
		} else {
			r.Deleted = op.Count
		}
		for _, e := range op.Entries {
			r.Entries = append(r.Entries, strongEntryOf(e))
		}
		if op.Txn != nil {
			var of client.Txn
			if i < len(ops) && ops[i].Txn != nil { // t may not match req if the client reused a request ID for a different transaction
				of = *ops[i].Txn
			}
			nested := txnResultOf(&of, op.Txn, rev)
			r.Txn = &nested
		}
		out.Results = append(out.Results, r)
	}
	return out
}

func strongEntryOf(e *machine.Entry) client.StrongEntry {
	return client.StrongEntry{
		Key: e.Key, Value: e.Value, Create: uint64(e.Create), Mod: uint64(e.Mod), Version: e.Version, Session: client.SessionID(e.Lease),
		ModifiedMillis: e.Modified.WallMs(), ExpiresMillis: e.Expires, Flags: e.Flags, LockIndex: e.LockIndex,
	}
}

func holdersOf(all []machine.Holder) []client.LockHolder {
	out := make([]client.LockHolder, 0, len(all))
	for _, h := range all {
		out = append(out, client.LockHolder{
			Session: client.SessionID(h.Claim.Session), Token: client.FencingToken(h.Token), Mode: client.LockMode(h.Mode), Value: h.Value, Delayed: h.Delay > 0,
		})
	}
	return out
}

// MaxValueBytes is the maximum size of a value. The lower limit FirstValueBytes applies
// while any node still runs meshkv's first release.
const (
	MaxValueBytes   = machine.MaxValue
	FirstValueBytes = 64 << 10
)

// CheckValue rejects a value that is too large for the cluster's protocol version. The
// function level returns that version. It is called only for large values, because it
// scans all members.
func CheckValue(value []byte, level func(nodes ...string) int) error {
	switch n := len(value); {
	case n > MaxValueBytes:
		return fmt.Errorf("%w: a value must be at most %d bytes, got %d; split it over several keys", client.ErrTooLarge, MaxValueBytes, n)
	case n > FirstValueBytes && level() < protocol.StrongLimits:
		return fmt.Errorf("%w: a value must be at most %d bytes until all nodes of the cluster run this version, got %d", client.ErrTooLarge, FirstValueBytes, n)
	}
	return nil
}
