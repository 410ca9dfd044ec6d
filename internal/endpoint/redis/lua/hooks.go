package lua

import (
	"math"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// maxMetaChain limits how many __newindex tables a store passes through.
const maxMetaChain = 100

// hooks returns the functions that instrumented code calls. A script can also reach them
// through _G, so they check their arguments like any library function.
func (s *sandbox) hooks() library {
	return library{
		hookConcat: s.concat,
		hookStore:  s.store,
		hookTable: func(L *glua.LState) int {
			positional, keyed := max(checkInt(L, 2), 0), max(checkInt(L, 3), 0)
			s.alloc(L, tableCost+min(keyed, 1)*hashCost)
			s.allocEach(L, positional, slotCost)
			s.allocEach(L, keyed, hashEntryCost)
			return results(L, L.Get(1))
		},
		hookKey: func(L *glua.LState) int {
			s.allocEach(L, arrayIndex(L.Get(1)), slotCost)
			return results(L, L.Get(1))
		},
		hookSpread: func(L *glua.LState) int {
			s.alloc(L, arrayCost+L.GetTop()*slotCost)
			return L.GetTop()
		},
		hookClosure: func(L *glua.LState) int {
			s.alloc(L, closureCost+len(L.CheckFunction(1).Upvalues)*upvalueCost)
			return results(L, L.Get(1))
		},
		hookNumber: func(L *glua.LState) int {
			n, ok := toNumber(L.Get(1))
			if !ok {
				L.RaiseError("'for' initial value, limit and step must be numbers")
			}
			return results(L, glua.LNumber(n))
		},
	}
}

// concat implements the .. operator for any number of operands.
func (s *sandbox) concat(L *glua.LState) int {
	parts, size := make([]string, 0, 8), 0
	for i := 1; i <= L.GetTop(); i++ {
		part, ok := toString(L.Get(i))
		if !ok {
			right := L.Get(L.GetTop())
			for i := L.GetTop() - 1; i > 0; i-- {
				right = s.concatPair(L, L.Get(i), right)
			}
			return results(L, right)
		}
		parts, size = append(parts, part), size+len(part)
	}
	s.alloc(L, stringCost+size)
	return results(L, glua.LString(strings.Join(parts, "")))
}

// concatPair concatenates two values, which may have a __concat metamethod.
func (s *sandbox) concatPair(L *glua.LState, left, right glua.LValue) glua.LValue {
	a, leftOK := toString(left)
	b, rightOK := toString(right)
	if leftOK && rightOK {
		s.alloc(L, stringCost+len(a)+len(b))
		return glua.LString(a + b)
	}
	return binaryMetamethod(L, "__concat", "concatenate", left, right, leftOK)
}

// binaryMetamethod applies an operator whose operands are not both of a suitable type.
// If leftOK is true, the right operand is the unsuitable one.
func binaryMetamethod(L *glua.LState, event, verb string, left, right glua.LValue, leftOK bool) glua.LValue {
	for _, operand := range []glua.LValue{left, right} {
		if f := L.GetMetaField(operand, event); f != glua.LNil && operand.Type() == glua.LTTable {
			return call(L, f, left, right)
		}
	}
	if leftOK {
		left = right
	}
	L.RaiseError("attempt to %s a %s value", verb, left.Type())
	return nil
}

// store implements the assignment t[k] = v.
func (s *sandbox) store(L *glua.LState) int {
	object, key, value := L.Get(1), L.Get(2), L.Get(3)
	for range maxMetaChain {
		t, ok := object.(*glua.LTable)
		if !ok {
			L.RaiseError("attempt to index a %s value", object.Type())
		}
		handler := L.GetMetaField(t, "__newindex")
		switch {
		case handler == glua.LNil || t.RawGet(key) != glua.LNil:
			s.rawSet(L, t, key, value)
			return 0
		case handler.Type() == glua.LTFunction:
			call(L, handler, t, key, value)
			return 0
		}
		object = handler
	}
	L.RaiseError("loop in settable")
	return 0
}

// A shape records what the sandbox has already charged for a table.
type shape struct {
	slots   int // length of the array part
	hasHash bool
}

// arrayIndex returns key as an integer if gopher-lua stores it in a table's array part, and
// otherwise 0. The array part is dense: one large index allocates all the slots below it.
func arrayIndex(key glua.LValue) int {
	n, ok := key.(glua.LNumber)
	if !ok || n < 1 || n >= glua.LNumber(glua.MaxArrayIndex) || float64(n) != math.Trunc(float64(n)) {
		return 0
	}
	return int(n)
}

// rawSet stores a value without metamethods, and charges for the growth of the table.
func (s *sandbox) rawSet(L *glua.LState, t *glua.LTable, key, value glua.LValue) {
	s.checkWritable(L, t)
	if t.RawGet(key) == glua.LNil {
		if value == glua.LNil && key != glua.LNil {
			return
		}
		s.grow(L, t, arrayIndex(key))
	}
	L.RawSet(t, key, value)
}

// grow charges for a new element at the given array index, or in the hash part if the
// index is 0.
func (s *sandbox) grow(L *glua.LState, t *glua.LTable, index int) {
	sh, known := s.shapes[t]
	if !known {
		sh.slots = t.Len()
	}
	switch {
	case index == 0 && !sh.hasHash:
		sh.hasHash = true
		s.alloc(L, hashCost+hashEntryCost)
	case index == 0:
		s.alloc(L, hashEntryCost)
	case index > sh.slots:
		if sh.slots == 0 {
			s.alloc(L, arrayCost)
		}
		s.allocEach(L, index-sh.slots, slotCost)
		sh.slots = index
	}
	s.shapes[t] = sh
}

// newArray returns an empty table, and charges for n elements that the caller then appends.
func (s *sandbox) newArray(L *glua.LState, n int) *glua.LTable {
	s.alloc(L, tableCost+n*slotCost)
	return L.CreateTable(n, 0)
}

// newString charges for text, which the caller has already allocated.
func (s *sandbox) newString(L *glua.LState, text string) glua.LString {
	s.alloc(L, stringCost+len(text))
	return glua.LString(text)
}

const textReadOnly = "Attempt to modify a readonly table"

// checkWritable protects the tables that outlive a run.
func (s *sandbox) checkWritable(L *glua.LState, t *glua.LTable) {
	if s.readOnly[t] {
		L.RaiseError(textReadOnly)
	}
}
