package client

import "fmt"

// This file encodes and decodes StrongCall and StrongReply. The native protocol and
// node-to-node calls use the same encoding.

// AppendBinary appends the encoded call to b. It returns ErrBadRequest if the call's
// transaction or program is invalid.
func (c *StrongCall) AppendBinary(b []byte) ([]byte, error) {
	if err := c.Check(); err != nil {
		return b, err
	}
	w := coder{b: b}
	w.strongCall(c)
	return w.b, nil
}

// UnmarshalBinary decodes the output of AppendBinary, copying all data out of b. It
// returns ErrBadRequest for any other input.
func (c *StrongCall) UnmarshalBinary(b []byte) error {
	*c = StrongCall{}
	r := newDecoder(b)
	r.strongCall(c)
	if err := r.End(); err != nil {
		return fmt.Errorf("%w: %w", ErrBadRequest, err)
	}
	return r.invalid
}

func (c *coder) strongCall(s *StrongCall) {
	extra := 0
	switch {
	case s.Program != nil || s.Spec != SessionSpec{}:
		extra = 6
	case s.Range != nil || s.Local:
		extra = 4
	case s.Client != "":
		extra = 2
	}
	c.copies, c.itemBudget = true, MaxTxnOps+1
	outer := c.open(21, extra)
	c.callKind(s)
	text(c, &s.Request)
	optional(c, &s.Txn, (*coder).txn)
	text(c, &s.Name)
	number(c, &s.Session)
	number(c, &s.Claim)
	number(c, &s.Mode)
	number(c, &s.Places)
	c.bool(&s.Try)
	c.bool(&s.Exact)
	signed(c, &s.Delay)
	signed(c, &s.TTL)
	signed(c, &s.Wait)
	c.data(&s.Value)
	number(c, &s.Token)
	number(c, &s.First)
	number(c, &s.Last)
	number(c, &s.Size)
	number(c, &s.Align)
	text(c, &s.Label)
	number(c, &s.Revision)
	if c.has(2) { // present if a node makes the call on behalf of a client
		text(c, &s.Client)
		c.bool(&s.Any)
	}
	if c.has(2) { // present for CallRange, CallEvents and local reads
		optional(c, &s.Range, (*coder).keyRange)
		c.bool(&s.Local)
	}
	if c.has(2) { // present for CallProgram, and for CallGrant with a Spec
		optional(c, &s.Program, (*coder).program)
		c.sessionSpec(&s.Spec)
	}
	c.close(outer)
	if c.decode && c.Err() == nil {
		if s.Any = s.Any && s.Client != ""; s.Txn != nil {
			c.invalid = s.Txn.Check()
		}
	}
}

// callGrantSpec is the wire code of a CallGrant that has a Spec. It differs from CallGrant
// so that older nodes reject the call, instead of ignoring the Spec.
const callGrantSpec StrongCallKind = 128

func (c *coder) callKind(s *StrongCall) {
	kind := s.Kind
	if kind == CallGrant && s.Spec != (SessionSpec{}) {
		kind = callGrantSpec
	}
	if number(c, &kind); c.decode {
		if s.Kind = kind; kind == callGrantSpec {
			s.Kind = CallGrant
		}
	}
}

func (c *coder) sessionSpec(s *SessionSpec) {
	outer := c.open(3, 0)
	c.bool(&s.Release)
	signed(c, &s.LockDelay)
	text(c, &s.Info)
	c.close(outer)
}

// keyRange encodes or decodes a range, in the format of a transaction's get operation.
func (c *coder) keyRange(r *TxnGet) {
	var op TxnOp
	if !c.decode {
		op.Get = r
	}
	if c.txnOp(&op, new(bool)); c.decode {
		if op.Get == nil {
			c.Fail("the call's key range is not encoded as a get operation")
			return
		}
		*r = *op.Get
	}
}

func (c *coder) txn(t *Txn) {
	if c.depth++; c.depth > MaxTxnDepth && c.decode {
		c.Fail("transactions nested too deeply")
		return
	}
	outer := c.open(3, 0)
	each(c, &t.Compares, (*coder).compare)
	for _, ops := range [...]*[]TxnOp{&t.Then, &t.Else} {
		each(c, ops, func(c *coder, op *TxnOp) { c.txnOp(op, &t.ComparesFirst) })
	}
	c.close(outer)
	c.depth--
}

func (c *coder) compare(v *Compare) {
	outer := c.open(6, 0)
	text(c, &v.Key)
	text(c, &v.End)
	number(c, &v.Target)
	number(c, &v.Relation)
	number(c, &v.Number)
	c.data(&v.Value)
	c.close(outer)
}

// Wire codes of a transaction's operations. New codes must be appended.
const (
	txnOpPut = iota + 1
	txnOpDelete
	txnOpGet
	txnOpTxn
	// This code and the next two are variants of put, delete and get that have options.
	// The first release of meshkv does not know these options. The separate codes make
	// it reject such operations, instead of silently ignoring the options.
	txnOpPutKeeping
	txnOpDeletePrev
	txnOpGetCounting
	txnOpTxnFirst   // a transaction nested in one with ComparesFirst
	txnOpPutTTL     // a put with a TTL, which versions up to 0.2 reject
	txnOpGetOrdered // a get with an Order, likewise
)

// txnOpFields maps an operation's code to the number of fields that follow it.
var txnOpFields = [...]int{
	txnOpPut: 3, txnOpDelete: 2, txnOpGet: 4, txnOpTxn: 1, txnOpPutKeeping: 4, txnOpDeletePrev: 2, txnOpGetCounting: 5, txnOpTxnFirst: 1,
	txnOpPutTTL: 5, txnOpGetOrdered: 11,
}

func (op *TxnOp) kind(comparesFirst bool) uint8 {
	switch {
	case op.Put != nil && op.Put.TTL != 0:
		return txnOpPutTTL
	case op.Put != nil && op.Put.plain():
		return txnOpPut
	case op.Put != nil:
		return txnOpPutKeeping
	case op.Delete != nil && op.Delete.Prev:
		return txnOpDeletePrev
	case op.Delete != nil:
		return txnOpDelete
	case op.Get != nil && op.Get.Order != TxnOrder{}:
		return txnOpGetOrdered
	case op.Get != nil && (op.Get.Count || op.Get.KeysOnly):
		return txnOpGetCounting
	case op.Get != nil:
		return txnOpGet
	case comparesFirst:
		return txnOpTxnFirst
	}
	return txnOpTxn
}

// txnOp encodes or decodes one operation of a transaction. comparesFirst points to the
// enclosing transaction's ComparesFirst. That flag has no field on the wire: if it is
// set, nested transactions use the code txnOpTxnFirst.
func (c *coder) txnOp(op *TxnOp, comparesFirst *bool) {
	var kind uint8
	if !c.decode {
		kind = op.kind(*comparesFirst)
	}
	outer := c.open(1, txnOpFields[kind])
	if number(c, &kind); kind == 0 || int(kind) >= len(txnOpFields) {
		c.Fail("unknown operation in a transaction")
		return
	}
	c.need(txnOpFields[kind])
	switch kind {
	case txnOpPut, txnOpPutKeeping, txnOpPutTTL:
		p := orNew(c, &op.Put)
		text(c, &p.Key)
		c.data(&p.Value)
		if number(c, &p.Session); kind != txnOpPut {
			c.bits(bit{1, &p.KeepValue}, bit{2, &p.KeepSession}, bit{4, &p.Prev})
		}
		if kind == txnOpPutTTL {
			signed(c, &p.TTL)
		}
	case txnOpDelete, txnOpDeletePrev:
		d := orNew(c, &op.Delete)
		text(c, &d.Key)
		if text(c, &d.End); c.decode {
			d.Prev = kind == txnOpDeletePrev
		}
	case txnOpGet, txnOpGetCounting, txnOpGetOrdered:
		g := orNew(c, &op.Get)
		text(c, &g.Key)
		text(c, &g.End)
		number(c, &g.Revision)
		if c.count(&g.Limit); kind != txnOpGet {
			c.bits(bit{8, &g.Count}, bit{16, &g.KeysOnly})
		}
		if o := &g.Order; kind == txnOpGetOrdered {
			number(c, &o.By)
			c.bool(&o.Descending)
			for _, bound := range [...]*uint64{&o.MinMod, &o.MaxMod, &o.MinCreate, &o.MaxCreate} {
				number(c, bound)
			}
		}
	default:
		if c.txn(orNew(c, &op.Txn)); kind == txnOpTxnFirst && c.decode {
			*comparesFirst = true
		}
	}
	c.close(outer)
}

// AppendBinary appends the encoded reply to b.
func (r *StrongReply) AppendBinary(b []byte) ([]byte, error) {
	w := coder{b: b}
	w.strongReply(r)
	return w.b, nil
}

// UnmarshalBinary decodes the output of AppendBinary. Values alias b.
func (r *StrongReply) UnmarshalBinary(b []byte) error {
	*r = StrongReply{}
	d := newDecoder(b)
	d.strongReply(r)
	return d.End()
}

func (c *coder) strongReply(r *StrongReply) {
	extra := 0
	switch o := &r.Outcome; {
	case r.Term != 0 || r.Spec != SessionSpec{} || o.Now != 0 || o.Conflict || len(o.Results) > 0:
		extra = 5 + originFields + 3
	case len(r.Changes) > 0 || len(r.Sessions) > 0 || r.Left != 0 || len(r.Keys) > 0 || r.Part || r.Origin != SessionOrigin{}:
		extra = 5 + r.Origin.encodedFields()
	}
	outer := c.open(12, extra)
	number(c, &r.Revision)
	number(c, &r.Compacted)
	c.txnResult(&r.Txn)
	number(c, &r.Session)
	signed(c, &r.TTL)
	number(c, &r.Token)
	c.bool(&r.Known)
	each(c, &r.Holders, (*coder).lockHolder)
	each(c, &r.Waiting, (*coder).lockHolder)
	number(c, &r.First)
	number(c, &r.Size)
	each(c, &r.Allocations, (*coder).allocation)
	if c.has(5) { // present for CallEvents, CallSessions, CallSession and CallLocks
		each(c, &r.Changes, (*coder).strongChange)
		each(c, &r.Sessions, number)
		signed(c, &r.Left)
		each(c, &r.Keys, text)
		c.bool(&r.Part)
		c.origin(&r.Origin)
	}
	if c.has(3) { // versions up to 0.2 omit these fields
		number(c, &r.Term)
		c.sessionSpec(&r.Spec)
		c.outcome(&r.Outcome)
	}
	c.close(outer)
}

func (c *coder) lockHolder(h *LockHolder) {
	outer := c.open(5, h.encodedFields())
	number(c, &h.Session)
	number(c, &h.Token)
	number(c, &h.Mode)
	c.data(&h.Value)
	c.bool(&h.Delayed)
	c.origin(&h.SessionOrigin)
	c.close(outer)
}

func (c *coder) allocation(a *Allocation) {
	outer := c.open(5, 0)
	number(c, &a.First)
	number(c, &a.Size)
	number(c, &a.Token)
	number(c, &a.Session)
	text(c, &a.Label)
	c.close(outer)
}

func (c *coder) strongChange(v *StrongChange) {
	extra := 0
	if v.Expired {
		extra = 1
	}
	outer := c.open(4, extra)
	number(c, &v.Revision)
	text(c, &v.Key)
	optional(c, &v.Prev, (*coder).strongEntry)
	if optional(c, &v.Next, (*coder).strongEntry); c.has(1) {
		c.bool(&v.Expired)
	}
	c.close(outer)
}

func (c *coder) strongEntry(e *StrongEntry) {
	extra := 0
	if e.ExpiresMillis != 0 || e.Flags != 0 || e.LockIndex != 0 {
		extra = 3
	}
	outer := c.open(7, extra)
	text(c, &e.Key)
	c.data(&e.Value)
	number(c, &e.Create)
	number(c, &e.Mod)
	number(c, &e.Version)
	number(c, &e.Session)
	if signed(c, &e.ModifiedMillis); c.has(3) {
		signed(c, &e.ExpiresMillis)
		number(c, &e.Flags)
		number(c, &e.LockIndex)
	}
	c.close(outer)
}

func (c *coder) txnResult(t *TxnResult) {
	if c.depth++; c.depth > MaxTxnDepth && c.decode {
		c.Fail("transaction results nested too deeply")
		return
	}
	outer := c.open(3, 0)
	c.bool(&t.Succeeded)
	number(c, &t.Revision)
	each(c, &t.Results, (*coder).txnOpResult)
	c.close(outer)
	c.depth--
}

func (c *coder) txnOpResult(r *TxnOpResult) {
	extra := 0
	if r.Count != 0 {
		extra = 1
	}
	outer := c.open(4, extra)
	number(c, &r.Deleted)
	c.bool(&r.More)
	each(c, &r.Entries, (*coder).strongEntry)
	if optional(c, &r.Txn, (*coder).txnResult); c.has(1) {
		number(c, &r.Count)
	}
	c.close(outer)
}
