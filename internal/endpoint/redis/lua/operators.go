package lua

import (
	"math"
	"slices"
	"strings"
)

// maxMetaChain limits how many __index or __newindex tables an access passes through.
const maxMetaChain = 100

func (s *sandbox) metatable(v value) *table {
	switch v := v.(type) {
	case *table:
		return v.meta
	case string:
		return s.stringMeta
	}
	return nil
}

func (s *sandbox) metamethod(v, event value) value {
	if meta := s.metatable(v); meta != nil {
		return meta.get(event)
	}
	return nil
}

// index implements object[key].
func (s *sandbox) index(object, key value, from origin) value {
	for range maxMetaChain {
		s.work(1)
		t, isTable := object.(*table)
		if isTable {
			if v := t.get(key); v != nil {
				return v
			}
		}
		switch handler := s.metamethod(object, "__index"); handler.(type) {
		case nil:
			if !isTable {
				s.typeError("index", object, from)
			}
			return nil
		case *function:
			return s.call(handler, object, key)
		default:
			object, from = handler, origin{}
		}
	}
	s.runtimeError("loop in gettable")
	return nil
}

// store implements object[key] = v.
func (s *sandbox) store(object, key, v value, from origin) {
	for range maxMetaChain {
		s.work(1)
		t, ok := object.(*table)
		if !ok {
			s.typeError("index", object, from)
		}
		slot, handler := s.slot(t, key), s.metamethod(t, "__newindex")
		if *slot != nil || handler == nil {
			*slot = v
			return
		}
		if _, ok := handler.(*function); ok {
			s.call(handler, t, key, v)
			return
		}
		object, from = handler, origin{}
	}
	s.runtimeError("loop in settable")
}

// An arithmetic is an arithmetic operator.
type arithmetic struct {
	event value
	apply func(a, b float64) float64
}

// arithmetics is never modified. The conversion in "%" prevents a fused multiply-add.
var arithmetics = map[string]arithmetic{
	"+":     {"__add", func(a, b float64) float64 { return a + b }},
	"-":     {"__sub", func(a, b float64) float64 { return a - b }},
	"*":     {"__mul", func(a, b float64) float64 { return a * b }},
	"/":     {"__div", func(a, b float64) float64 { return a / b }},
	"%":     {"__mod", func(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) }},
	"^":     {"__pow", pow},
	"minus": {"__unm", func(a, _ float64) float64 { return -a }},
}

// calculate applies an operator to operands that may not be numbers.
func (s *sandbox) calculate(op arithmetic, a, b value, fromA, fromB origin) value {
	x, okA := s.toNumber(a)
	y, okB := s.toNumber(b)
	if okA && okB {
		return op.apply(x, y)
	}
	handler := s.eitherMetamethod(a, b, op.event)
	if handler == nil {
		if okA {
			a, fromA = b, fromB
		}
		s.typeError("perform arithmetic on", a, fromA)
	}
	return s.call(handler, a, b)
}

func (s *sandbox) eitherMetamethod(a, b, event value) value {
	if handler := s.metamethod(a, event); handler != nil {
		return handler
	}
	return s.metamethod(b, event)
}

// concat concatenates the values on the stack from the index at on, and removes them. The
// operator associates to the right.
func (s *sandbox) concat(at int, from []origin) value {
	for last := len(s.stack) - 1; last > at; last = len(s.stack) - 1 {
		parts := make([]string, 0, 8)
		for i := last; i >= at; i-- {
			part, ok := toString(s.stack[i])
			if !ok {
				break
			}
			s.alloc(len(part))
			parts = append(parts, part)
		}
		var result value
		if len(parts) >= 2 {
			s.alloc(stringCost)
			slices.Reverse(parts)
			result = strings.Join(parts, "")
		} else if handler := s.eitherMetamethod(s.stack[last-1], s.stack[last], "__concat"); handler != nil {
			result = s.call(handler, s.stack[last-1], s.stack[last])
		} else {
			if _, ok := toString(s.stack[last-1]); !ok {
				last--
			}
			s.typeError("concatenate", s.stack[last], from[last-at])
		}
		s.stack = append(s.stack[:last+1-max(len(parts), 2)], result)
	}
	return s.popFirst(at)
}

// compareByMetamethod calls a metamethod if both operands have the same one.
func (s *sandbox) compareByMetamethod(a, b, event value) (result, ok bool) {
	handler := s.metamethod(a, event)
	if handler == nil || handler != s.metamethod(b, event) {
		return false, false
	}
	return isTrue(s.call(handler, a, b)), true
}

func (s *sandbox) equal(a, b value) bool {
	if a == b {
		return true
	}
	if _, ok := a.(*table); !ok {
		return false
	}
	result, _ := s.compareByMetamethod(a, b, "__eq")
	return result
}

// less implements a < b, or a <= b.
func (s *sandbox) less(a, b value, orEqual bool) bool {
	switch x := a.(type) {
	case float64:
		if y, ok := b.(float64); ok {
			return x < y || orEqual && x == y
		}
	case string:
		if y, ok := b.(string); ok {
			return x < y || orEqual && x == y
		}
	}
	if typeName(a) != typeName(b) {
		s.runtimeError("attempt to compare %s with %s", typeName(a), typeName(b))
	}
	if orEqual {
		if result, ok := s.compareByMetamethod(a, b, "__le"); ok {
			return result
		}
		a, b = b, a // a <= b is not (b < a)
	}
	result, ok := s.compareByMetamethod(a, b, "__lt")
	if !ok {
		s.runtimeError("attempt to compare two %s values", typeName(a))
	}
	return result != orEqual
}
