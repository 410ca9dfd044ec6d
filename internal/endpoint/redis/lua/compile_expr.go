package lua

import (
	"math"
	"math/bits"

	"github.com/yuin/gopher-lua/ast"
)

// An expression returns one value.
type expression func(*sandbox) value

// A pusher pushes any number of values on the stack.
type pusher func(*sandbox)

// An operand is a compiled expression, or a constant if eval is nil.
type operand struct {
	eval     expression
	constant value
	from     origin
}

func (o operand) number() (float64, bool) {
	n, ok := o.constant.(float64)
	return n, ok
}

// load returns the expression of an operand. In Lua 5.1, the constants 0 and -0 of a function
// both have the sign of the first one.
func (c *compiler) load(o operand) expression {
	if o.eval != nil {
		return o.eval
	}
	constant := o.constant
	if constant == 0.0 {
		if c.zero == nil {
			c.zero = constant
		}
		constant = c.zero
	}
	return func(*sandbox) value { return constant }
}

func (c *compiler) expression(e ast.Expr) expression { return c.load(c.operand(e)) }

// loaded returns an operand whose eval is set.
func (c *compiler) loaded(e ast.Expr) operand {
	o := c.operand(e)
	o.eval = c.load(o)
	return o
}

// A pair holds the operands of a binary operator.
type pair struct {
	left, right expression
	// late means that left is a local variable. Lua reads it only when it applies the
	// operator, so it sees an assignment that right makes.
	late bool
}

func (c *compiler) pair(left, right operand) pair {
	return pair{right: c.load(right), left: c.load(left), late: left.from.kind == "local"}
}

// eval evaluates the operands of the operation at the given site.
func (p pair) eval(s *sandbox, at *site) (a, b value) {
	if p.late {
		b = p.right(s)
		a = p.left(s)
	} else {
		a = p.left(s)
		b = p.right(s)
	}
	s.site = at
	return a, b
}

func (c *compiler) operand(expr ast.Expr) operand {
	c.enter(expr)
	defer c.leave()
	switch e := expr.(type) {
	case *ast.TrueExpr:
		return operand{constant: true}
	case *ast.FalseExpr:
		return operand{constant: false}
	case *ast.StringExpr:
		return operand{constant: c.unmark(e.Value)}
	case *ast.NumberExpr:
		n, ok := parseNumber(e.Value)
		if !ok {
			panic(thrown{"malformed number"})
		}
		return operand{constant: n}
	case *ast.IdentExpr:
		v := c.resolve(c.unmark(e.Value))
		return operand{eval: c.reader(v), from: v.origin}
	case *ast.AttrGetExpr:
		return c.field(e)
	case *ast.Comma3Expr, *ast.FuncCallExpr:
		push := c.multiple(e)
		return operand{eval: func(s *sandbox) value {
			at := len(s.stack)
			push(s)
			return s.popFirst(at)
		}}
	case *ast.FunctionExpr:
		return operand{eval: c.closure(e)}
	case *ast.TableExpr:
		return operand{eval: c.constructor(e)}
	case *ast.LogicalOpExpr:
		return c.logical(e)
	case *ast.RelationalOpExpr:
		return operand{eval: c.comparison(e)}
	case *ast.StringConcatOpExpr:
		return operand{eval: c.concatenation(e)}
	case *ast.ArithmeticOpExpr:
		return c.arithmetic(e)
	case *ast.UnaryMinusOpExpr:
		return c.negation(e)
	case *ast.UnaryLenOpExpr:
		return operand{eval: c.length(e)}
	case *ast.UnaryNotOpExpr:
		o := c.operand(e.Expr)
		if o.eval == nil {
			return operand{constant: !isTrue(o.constant)}
		}
		return operand{eval: func(s *sandbox) value { return !isTrue(o.eval(s)) }}
	}
	return operand{} // nil
}

func (c *compiler) field(e *ast.AttrGetExpr) operand {
	object, key := c.loaded(e.Object), c.operand(e.Key)
	operands, at, from := c.pair(object, key), c.newSite(), object.from
	name, ok := key.constant.(string)
	if !ok {
		name = "?"
	}
	return operand{from: origin{"field", beforeNUL(name)}, eval: func(s *sandbox) value {
		t, k := operands.eval(s, at)
		return s.index(t, k, from)
	}}
}

func (c *compiler) logical(e *ast.LogicalOpExpr) operand {
	first, isOr := c.operand(e.Lhs), e.Operator == "or"
	if first.eval == nil && isTrue(first.constant) != isOr {
		return c.operand(e.Rhs)
	}
	left, right := c.load(first), c.expression(e.Rhs)
	return operand{eval: func(s *sandbox) value {
		if v := left(s); isTrue(v) == isOr {
			return v
		}
		return right(s)
	}}
}

func (c *compiler) comparison(e *ast.RelationalOpExpr) expression {
	operands, at := c.pair(c.loaded(e.Lhs), c.operand(e.Rhs)), c.newSite()
	op, orEqual := e.Operator[0], len(e.Operator) == 2
	return func(s *sandbox) value {
		s.work(1)
		switch a, b := operands.eval(s, at); op {
		case '<':
			return s.less(a, b, orEqual)
		case '>':
			return s.less(b, a, orEqual)
		default:
			return s.equal(a, b) == (op == '=')
		}
	}
}

func (c *compiler) arithmetic(e *ast.ArithmeticOpExpr) operand {
	op, left, right := arithmetics[e.Operator], c.operand(e.Lhs), c.operand(e.Rhs)
	x, okX := left.number()
	y, okY := right.number()
	if n := op.apply(x, y); okX && okY && !math.IsNaN(n) && (y != 0 || e.Operator != "/") {
		return operand{constant: n}
	}
	operands, at, fromA, fromB := c.pair(left, right), c.newSite(), left.from, right.from
	return operand{eval: func(s *sandbox) value {
		s.work(1)
		a, b := operands.eval(s, at)
		if x, ok := a.(float64); ok {
			if y, ok := b.(float64); ok {
				return op.apply(x, y)
			}
		}
		return s.calculate(op, a, b, fromA, fromB)
	}}
}

func (c *compiler) negation(e *ast.UnaryMinusOpExpr) operand {
	o := c.operand(e.Expr)
	if n, ok := o.number(); ok {
		return operand{constant: -n}
	}
	op, eval, at := arithmetics["minus"], c.load(o), c.newSite()
	return operand{eval: func(s *sandbox) value {
		s.work(1)
		v := eval(s)
		s.site = at
		return s.calculate(op, v, v, o.from, o.from)
	}}
}

// length compiles the operator #. In Lua 5.1, tables have no __len metamethod.
func (c *compiler) length(e *ast.UnaryLenOpExpr) expression {
	o, at := c.loaded(e.Expr), c.newSite()
	return func(s *sandbox) value {
		s.work(1)
		switch v := o.eval(s).(type) {
		case string:
			return float64(len(v))
		case *table:
			return float64(v.length())
		default:
			s.site = at
			s.typeError("get length of", v, o.from)
			return nil
		}
	}
}

// concatenation compiles a chain of concatenations as one operation.
func (c *compiler) concatenation(e ast.Expr) expression {
	var parts []expression
	var from []origin
	for e != nil {
		part := e
		if chain, ok := e.(*ast.StringConcatOpExpr); ok {
			part, e = chain.Lhs, chain.Rhs
		} else {
			e = nil
		}
		o := c.loaded(part)
		parts, from = append(parts, o.eval), append(from, o.from)
	}
	at := c.newSite()
	return func(s *sandbox) value {
		first := len(s.stack)
		for _, part := range parts {
			s.push(part(s))
		}
		s.site = at
		return s.concat(first, from)
	}
}

func isMultiValued(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.FuncCallExpr:
		return !e.AdjustRet
	case *ast.Comma3Expr:
		return !e.AdjustRet
	}
	return false
}

// multiple compiles a call or "...".
func (c *compiler) multiple(e ast.Expr) pusher {
	c.enter(e)
	defer c.leave()
	if call, ok := e.(*ast.FuncCallExpr); ok {
		prepare := c.callee(call)
		return func(s *sandbox) {
			at := len(s.stack)
			s.invoke(prepare(s), at)
		}
	}
	if c.usesDots = true; !c.proto.variadic {
		panic(thrown{"cannot use '...' outside a vararg function"})
	}
	return func(s *sandbox) {
		s.work(1)
		s.push(s.args...)
	}
}

// callee compiles the part of a call that pushes the function and its arguments.
func (c *compiler) callee(e *ast.FuncCallExpr) func(*sandbox) *function {
	var target operand
	var method value
	if e.Func != nil {
		target = c.loaded(e.Func)
	} else {
		target, method = c.loaded(e.Receiver), c.unmark(e.Method)
	}
	lookup, at := c.newSite(), c.newSite()
	if at.callee = target.from; method != nil {
		at.callee = origin{"method", method.(string)}
	}
	args := c.list(e.Args)
	return func(s *sandbox) *function {
		first := len(s.stack)
		if v := target.eval(s); method == nil {
			s.push(v)
		} else {
			s.site = lookup
			s.push(s.index(v, method, target.from), v)
		}
		args(s)
		s.site = at
		return s.callable(first, at.callee)
	}
}

// list compiles a list of expressions, of which the last may have several values.
func (c *compiler) list(exprs []ast.Expr) pusher {
	var singles []expression
	var rest pusher
	for i, e := range exprs {
		if i == len(exprs)-1 && isMultiValued(e) {
			rest = c.multiple(e)
		} else {
			singles = append(singles, c.expression(e))
		}
	}
	return func(s *sandbox) {
		for _, e := range singles {
			s.push(e(s))
		}
		if rest != nil {
			rest(s)
		}
	}
}

// constructorSize rounds n up to four significant bits, as Lua does for a new table.
func constructorSize(n int) int {
	shift := max(bits.Len(uint(n))-4, 0)
	return (n + 1<<shift - 1) >> shift << shift
}

// constructorBatch is the number of positional fields that Lua stores at once. It decides
// whether such a field overwrites an explicit key.
const constructorBatch = 50

func (c *compiler) constructor(e *ast.TableExpr) expression {
	type field struct {
		pair // left is nil for a positional field
		at   *site
	}
	var fields []field
	var rest pusher
	positional := 0
	for i, f := range e.Fields {
		switch {
		case f.Key != nil:
			fields = append(fields, field{c.pair(c.loaded(f.Key), c.operand(f.Value)), c.newSite()})
		case i == len(e.Fields)-1 && isMultiValued(f.Value):
			rest = c.multiple(f.Value)
		default:
			fields, positional = append(fields, field{pair: pair{right: c.expression(f.Value)}}), positional+1
		}
	}
	size, keyed := constructorSize(positional), constructorSize(len(fields)-positional)
	return func(s *sandbox) value {
		t, first, stored := s.newTable(size, keyed), len(s.stack), 0
		for _, f := range fields {
			if f.left != nil {
				k, v := f.eval(s, f.at)
				s.work(1)
				s.set(t, k, v)
			} else if s.push(f.right(s)); len(s.stack)-first == constructorBatch {
				stored += copy(t.array[stored:], s.stack[first:])
				s.stack = s.stack[:first]
			}
		}
		if rest != nil {
			rest(s)
		}
		if total := stored + len(s.stack) - first; total > len(t.array) {
			s.resize(t, total, len(t.nodes))
		}
		copy(t.array[stored:], s.stack[first:])
		s.stack = s.stack[:first]
		return t
	}
}
