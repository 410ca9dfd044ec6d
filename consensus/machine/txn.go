package machine

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/internal/model/program"
)

// A Txn is a transaction. If all Compares hold, it runs Then, and otherwise Else.
// Operations run in order, and each sees the effects of the earlier ones.
//
// A transaction must not change a key twice, whether by two Puts or by a Put and a
// Delete that covers its key. The Then and Else of a nested transaction are mutually
// exclusive, so they may use the same keys.
type Txn struct {
	Compares   []Compare
	Then, Else []Op
	// ComparesFirst evaluates the compares of all nested transactions together with
	// this one's, before any operation runs, as etcd does. Otherwise each nested
	// transaction's compares are evaluated when it is reached.
	ComparesFirst bool
}

// An Op is an operation of a transaction: a *Put, *Delete, *Get or *Txn.
type Op interface {
	op() opKind
	code(c *coder)
	do(ev *evaluation, res *OpResult)
}

type opKind uint64

const (
	opPut opKind = iota + 1
	opDelete
	opGet
	opTxn
	opTxnFirst   // a transaction nested in one that has ComparesFirst set
	opPutTTL     // a Put with a TTL
	opGetOrdered // a Get with an Order
)

// A Put writes one key.
type Put struct {
	Key   string
	Value []byte
	// Lease binds the key to a lease, which deletes the key when it ends. 0 detaches
	// the key from its previous lease.
	Lease LeaseID
	// TTL deletes the key after this many milliseconds. 0 removes its previous TTL. Any
	// other value requires ProgramLevel.
	TTL uint64
	// KeepValue preserves the key's current value and metadata, and KeepLease its lease
	// and TTL. They fail with ErrKeyNotFound if the key does not exist.
	KeepValue, KeepLease bool
	// Prev returns the replaced entry in the result.
	Prev bool
}

// A Delete deletes all keys in a span.
type Delete struct {
	Span Span
	// Prev returns the deleted entries in the result.
	Prev bool
}

// A Get reads the keys in a span, in key order.
type Get struct {
	Span Span
	// Revision is the revision to read at. 0 reads the current state, including the
	// transaction's earlier writes.
	Revision Revision
	// Limit is the maximum number of entries to return. If it is 0, only MaxResult
	// applies.
	Limit uint64
	// Count returns the number of matching keys regardless of Limit, which requires
	// scanning all of them.
	Count bool
	// NoEntries returns only the count.
	NoEntries bool
	// KeysOnly omits the values.
	KeysOnly bool
	// Order applies only in a transaction.
	Order Order
}

func (op *Put) op() opKind {
	if op.TTL != 0 {
		return opPutTTL
	}
	return opPut
}

func (op *Get) op() opKind {
	if op.Order != (Order{}) {
		return opGetOrdered
	}
	return opGet
}

func (*Delete) op() opKind { return opDelete }
func (*Txn) op() opKind    { return opTxn }

// A Compare is a condition that must hold for every key in a span. For a missing key,
// the version, revisions and lease are 0. A comparison of values fails, whatever the
// relation, if the key is missing or the span is empty.
type Compare struct {
	Span     Span
	Target   Target
	Relation Relation
	// Number is the operand for all targets except TargetValue, which uses Value.
	Number uint64
	Value  []byte
}

// A Target is the field that a Compare tests.
type Target uint64

// Compare targets. For TargetToken, the key names a lock, and Number is compared with
// the fencing tokens of its current holders, or with 0 if it has none. Equal holds if
// any token is equal, and NotEqual if none is. Less and Greater use the highest token.
const (
	TargetVersion Target = iota + 1
	TargetCreate
	TargetMod
	TargetValue
	TargetLease
	TargetToken
)

// A Relation is the operator of a Compare.
type Relation uint64

// Compare operators. The target is on the left: Less means target < operand.
const (
	Equal Relation = iota + 1
	NotEqual
	Less
	Greater
)

func (rel Relation) holds(order int) bool {
	switch rel {
	case Equal:
		return order == 0
	case NotEqual:
		return order != 0
	case Less:
		return order < 0
	}
	return order > 0
}

func (*Txn) kind() kind { return kindTxn }

func (t *Txn) code(c *coder) {
	if c.depth++; c.depth > MaxTxnDepth {
		c.fail(ErrTooLarge)
		return
	}
	c.fields(3)
	compares := ensureSlice(&t.Compares, c.txnArray(len(t.Compares)))
	for i := range compares {
		compares[i].code(c)
	}
	mixed := false // some nested transaction is encoded without ComparesFirst
	for _, list := range [...]*[]Op{&t.Then, &t.Else} {
		ops := ensureSlice(list, c.txnArray(len(*list)))
		for i := range ops {
			k := c.op(&ops[i], t.ComparesFirst)
			if c.err != nil {
				return
			}
			// When decoding, a nested transaction of kind opTxnFirst implies that the
			// enclosing one has ComparesFirst set.
			if k == opTxnFirst && !t.ComparesFirst {
				t.ComparesFirst = true
			}
			mixed = mixed || k == opTxn
		}
	}
	c.check(!(mixed && t.ComparesFirst))
	c.depth--
}

// txnArray is like array for a transaction's compares or operations. It enforces
// MaxTxnOps on their total.
func (c *coder) txnArray(n int) int {
	n = c.array(n, MaxCommand)
	if c.ops += n; c.ops > MaxTxnOps {
		c.fail(ErrTooLarge)
		return 0
	}
	return n
}

func (x *Compare) code(c *coder) {
	c.fields(6, (*uint64)(&x.Target), (*uint64)(&x.Relation), &x.Number)
	c.span(&x.Span)
	c.value(&x.Value)
	c.check(x.Target >= TargetVersion && x.Target <= TargetToken)
	c.check(x.Relation >= Equal && x.Relation <= Greater)
	c.check(x.Target != TargetToken || x.Span.isSingleKey())
}

// opFormats gives, for each kind of operation, its number of encoded fields (including
// the kind) and a constructor for decoding.
var opFormats = [...]struct {
	fields int
	make   func() Op
}{
	opPut:        {7, func() Op { return new(Put) }},
	opDelete:     {4, func() Op { return new(Delete) }},
	opGet:        {8, func() Op { return new(Get) }},
	opTxn:        {2, func() Op { return new(Txn) }},
	opTxnFirst:   {2, func() Op { return new(Txn) }},
	opPutTTL:     {8, func() Op { return new(Put) }},
	opGetOrdered: {9, func() Op { return new(Get) }},
}

// op encodes or decodes one operation, and returns its kind. When encoding, the
// argument first is true if the enclosing transaction has ComparesFirst set.
func (c *coder) op(op *Op, first bool) (k opKind) {
	if *op != nil {
		if k = (*op).op(); k == opTxn && first {
			k = opTxnFirst
		}
	}
	n := c.array(opFormats[k].fields, 9)
	c.uint((*uint64)(&k))
	if c.check(k > 0 && k < opKind(len(opFormats)) && n == opFormats[k].fields); c.err != nil {
		return k
	}
	if k == opTxnFirst {
		c.requireLevel(1)
	}
	if *op == nil {
		*op = opFormats[k].make()
	}
	switch (*op).code(c); k {
	case opPutTTL:
		put := (*op).(*Put)
		c.requireLevel(ProgramLevel)
		c.uint(&put.TTL)
		c.check(put.TTL > 0 && put.TTL <= program.MaxTime && !put.KeepLease)
	case opGetOrdered:
		c.requireLevel(ProgramLevel)
		(*op).(*Get).Order.code(c)
	}
	return k
}

func (op *Put) code(c *coder) {
	c.uint((*uint64)(&op.Lease))
	c.bool(&op.KeepValue, &op.KeepLease, &op.Prev)
	c.key(&op.Key)
	c.value(&op.Value)
}

func (op *Delete) code(c *coder) {
	c.span(&op.Span)
	c.bool(&op.Prev)
}

func (op *Get) code(c *coder) {
	c.uint((*uint64)(&op.Revision), &op.Limit)
	c.span(&op.Span)
	c.bool(&op.Count, &op.NoEntries, &op.KeysOnly)
}

// A write is a key or span that an operation may change. The field i is the operation's
// position in its list.
type write struct {
	span Span
	i    int
}

// collectWrites returns the puts and deletes in ops, including both branches of nested
// transactions. ok is false if two operations that can both run would change the same
// key.
func collectWrites(ops []Op) (puts, deletes []write, ok bool) {
	for i, op := range ops {
		switch op := op.(type) {
		case *Put:
			puts = append(puts, write{Span{Key: op.Key}, i})
		case *Delete:
			deletes = append(deletes, write{op.Span, i})
		case *Txn:
			for _, branch := range [...][]Op{op.Then, op.Else} {
				p, d, ok := collectWrites(branch)
				if !ok {
					return nil, nil, false
				}
				for _, t := range p {
					puts = append(puts, write{t.span, i})
				}
				for _, t := range d {
					deletes = append(deletes, write{t.span, i})
				}
			}
		}
	}
	if len(puts) == 0 || len(puts)+len(deletes) == 1 {
		return puts, deletes, true
	}
	slices.SortFunc(puts, func(a, b write) int {
		return cmp.Or(cmp.Compare(a.span.Key, b.span.Key), cmp.Compare(a.i, b.i))
	})
	for j := 1; j < len(puts); j++ {
		if puts[j].span.Key == puts[j-1].span.Key && puts[j].i != puts[j-1].i {
			return nil, nil, false
		}
	}
	for _, d := range deletes {
		j, _ := slices.BinarySearchFunc(puts, d.span.Key, func(p write, key string) int { return cmp.Compare(p.span.Key, key) })
		for ; j < len(puts) && d.span.belowEnd(puts[j].span.Key); j++ {
			if puts[j].i != d.i {
				return nil, nil, false
			}
		}
	}
	return puts, deletes, true
}
