package lua

import (
	"fmt"
	"slices"
)

const (
	// maxCallDepth limits the nesting of function calls, as in Redis.
	maxCallDepth = 20000
	// maxNestedCalls limits the nesting of calls that builtins and metamethods make, as in Redis.
	maxNestedCalls = 200
	// maxHandlerCalls replaces maxNestedCalls for the handler of xpcall.
	maxHandlerCalls = 225
	// callCost and levelCost are the bytes of goroutine stack for a call, and for each level
	// of syntax that encloses the call.
	callCost, levelCost = 512, 192
)

// A function is a builtin, or a closure of a prototype.
type function struct {
	builtin  builtin
	proto    *prototype
	upvalues []*cell
}

// A cell holds a local variable that a closure has captured. It replaces the variable's
// value on the stack.
type cell struct{ value value }

// A frame is the state of one call. The stack holds the function and its arguments, then
// its local variables, and then the values that it is computing.
type frame struct {
	upvalues  []*cell
	args      []value // all arguments of a builtin, or the value of "..."; never modified
	base      int     // index of the first local variable on the stack
	site      *site   // the latest operation that may call or fail; nil in a builtin
	tailCalls int     // number of calls that this one has replaced
	goStack   int     // estimated bytes of goroutine stack, including the callers'
}

// A site describes an operation in the source, for error messages.
type site struct {
	line, depth int
	callee      origin
}

// An origin names the variable that a value came from. It is zero if there is none.
type origin struct{ kind, name string }

// A thrown is the value of the panic that raises a Lua error.
type thrown struct{ value value }

// where returns the position of a call as the prefix of a message. Level 0 is the running
// function, and level 1 is its caller. Builtins and replaced calls have no position.
func (s *sandbox) where(level int) string {
	f := &s.frame
	for i := len(s.callers) - 1; level > 0 && i >= 0; i-- {
		level, f = level-1-f.tailCalls, &s.callers[i]
	}
	if level != 0 || f.site == nil {
		return ""
	}
	return fmt.Sprintf("%s:%d: ", chunkName, f.site.line)
}

// runtimeError raises the error of an operator.
func (s *sandbox) runtimeError(format string, args ...any) {
	panic(thrown{s.newString(s.where(0) + fmt.Sprintf(format, args...))})
}

// libraryError raises the error of a builtin.
func (s *sandbox) libraryError(format string, args ...any) {
	panic(thrown{s.newString(s.where(1) + fmt.Sprintf(format, args...))})
}

func (s *sandbox) typeError(verb string, v value, from origin) {
	if verb == "call" && v == nil {
		s.refuseIfIn(missingFunctions, from.name)
	}
	if from.kind != "" {
		s.runtimeError("attempt to %s %s '%s' (a %s value)", verb, from.kind, from.name, typeName(v))
	}
	s.runtimeError("attempt to %s a %s value", verb, typeName(v))
}

// grow makes room for n more values on the stack.
func (s *sandbox) grow(n int) {
	if need := len(s.stack) + n; need > cap(s.stack) {
		s.allocEach(2*need, slotCost)
		s.stack = append(make([]value, 0, 2*need), s.stack...)
	}
}

func (s *sandbox) push(values ...value) {
	s.grow(len(values))
	s.stack = append(s.stack, values...)
}

// setTop truncates the stack, or pads it with nil.
func (s *sandbox) setTop(top int) {
	if old := len(s.stack); top > old {
		s.grow(top - old)
		clear(s.stack[old:top])
	}
	s.stack = s.stack[:top]
}

// popFirst removes the values from the index at on, and returns the first one, or nil.
func (s *sandbox) popFirst(at int) (first value) {
	if len(s.stack) > at {
		first = s.stack[at]
	}
	s.stack = s.stack[:at]
	return first
}

// callable returns the function at the given index of the stack. For another value, it
// inserts the __call metamethod there.
func (s *sandbox) callable(at int, from origin) *function {
	v := s.stack[at]
	f, ok := v.(*function)
	if !ok {
		if f, ok = s.metamethod(v, "__call").(*function); !ok {
			s.typeError("call", v, from)
		}
		s.grow(1)
		s.stack = slices.Insert(s.stack, at, value(f))
	}
	return f
}

// invoke calls f, which is on the stack at the given index and is followed by its
// arguments. The results replace them all.
func (s *sandbox) invoke(f *function, at int) {
	if len(s.callers) == maxCallDepth { // the handler of xpcall can go deeper
		s.runtimeError("stack overflow")
	}
	goStack := s.goStack + callCost
	if s.site != nil {
		goStack += s.site.depth * levelCost
	}
	if goStack > s.paidGoStack {
		s.alloc(goStack - s.paidGoStack)
		s.paidGoStack = goStack
	}
	s.callers = append(s.callers, s.frame)
	for tailCalls := 0; ; tailCalls++ {
		s.work(1)
		s.frame = frame{upvalues: f.upvalues, base: at + 1, tailCalls: tailCalls, goStack: goStack}
		results, how := 0, flowReturn
		if f.builtin != nil {
			s.args = s.stack[s.base:]
			count := f.builtin(s)
			results = len(s.stack) - count
		} else {
			s.bindParameters(f.proto)
			results = len(s.stack)
			how = f.proto.body(s)
		}
		if s.stack = append(s.stack[:at], s.stack[results:]...); how != flowTailCall {
			break
		}
		f = s.stack[at].(*function)
	}
	s.frame, s.callers = s.callers[len(s.callers)-1], s.callers[:len(s.callers)-1]
}

// bindParameters turns the arguments on the stack into the local variables of a call.
func (s *sandbox) bindParameters(p *prototype) {
	if args := s.stack[s.base:]; p.variadic && len(args) > p.parameters {
		s.base, s.args = len(s.stack), args[p.parameters:]
		s.push(args[:p.parameters]...)
	}
	if s.setTop(s.base + p.slots); p.argTable {
		t := s.newTable(len(s.args), 1)
		copy(t.array, s.args)
		s.set(t, "n", float64(len(s.args)))
		s.stack[s.base+p.parameters] = t
	}
}

// invokeNested is invoke for builtins and metamethods.
func (s *sandbox) invokeNested(at int) {
	if s.nested++; s.nested == maxNestedCalls || s.nested >= maxHandlerCalls {
		s.runtimeError("C stack overflow")
	}
	s.invoke(s.callable(at, origin{}), at)
	s.nested--
}

// call calls f and returns its first result.
func (s *sandbox) call(f value, args ...value) value {
	at := len(s.stack)
	s.push(f)
	s.push(args...)
	s.invokeNested(at)
	return s.popFirst(at)
}

// errorSteps is the work of raising and catching an error, in instructions.
const errorSteps = 200

// protect calls args[0] with the other arguments, and pushes true and the results. If the call
// raises an error, protect restores the stack, and pushes false and what onError makes of the
// error. It returns the number of values that it has pushed.
func (s *sandbox) protect(args []value, onError func(err value) []value) int {
	saved, depth, top, nested := s.frame, len(s.callers), len(s.stack), s.nested
	switch r := catch(func() {
		s.push(true)
		s.push(args...)
		s.invokeNested(top + 1)
	}).(type) {
	case stop:
		panic(r)
	case thrown:
		s.work(errorSteps)
		results := onError(r.value)
		s.frame, s.callers, s.stack, s.nested = saved, s.callers[:depth], s.stack[:top], nested
		s.push(false)
		s.push(results...)
	}
	return len(s.stack) - top
}

// catch runs f, and returns the value of its panic if that is a thrown or a stop.
func catch(f func()) (r any) {
	defer func() {
		switch r = recover(); r.(type) {
		case nil, thrown, stop:
		default:
			r = stop{fmt.Errorf("the script has changed nothing, because of a bug in meshkv; please report it: %v", r)}
		}
	}()
	f()
	return nil
}
