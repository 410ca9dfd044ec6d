package lua

import (
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

// A flow says where execution continues after a statement.
type flow int

const (
	flowNext flow = iota
	flowBreak
	flowReturn   // the results are on the stack
	flowTailCall // the function and its arguments are on the stack
)

// A statement leaves the stack as it found it, unless it returns from the function.
type statement func(*sandbox) flow

// block compiles statements that have their own scope.
func (c *compiler) block(stmts []ast.Stmt) statement {
	defer c.endScope(len(c.locals))
	return c.sequence(stmts)
}

func (sc *scope) endScope(visible int) { sc.locals = sc.locals[:visible] }

func (c *compiler) sequence(stmts []ast.Stmt) statement {
	compiled := make([]statement, len(stmts))
	for i, stmt := range stmts {
		compiled[i] = c.statement(stmt)
	}
	if len(compiled) == 1 {
		return compiled[0]
	}
	return func(s *sandbox) flow {
		for _, stmt := range compiled {
			if how := stmt(s); how != flowNext {
				return how
			}
		}
		return flowNext
	}
}

func (c *compiler) statement(stmt ast.Stmt) statement {
	c.enter(stmt)
	defer c.leave()
	switch st := stmt.(type) {
	case *ast.LocalAssignStmt:
		return c.local(st)
	case *ast.AssignStmt:
		return c.assignment(st.Lhs, st.Rhs)
	case *ast.FuncDefStmt:
		target := st.Name.Func
		if target == nil { // function receiver:method()
			target = &ast.AttrGetExpr{Object: st.Name.Receiver, Key: &ast.StringExpr{Value: st.Name.Method}}
			st.Func.ParList.Names = append([]string{"self"}, st.Func.ParList.Names...)
		}
		return c.assignment([]ast.Expr{target}, []ast.Expr{st.Func})
	case *ast.FuncCallStmt:
		call := c.expression(st.Expr)
		return func(s *sandbox) flow {
			call(s)
			return flowNext
		}
	case *ast.DoBlockStmt:
		return c.block(st.Stmts)
	case *ast.IfStmt:
		condition, then, otherwise := c.condition(st.Condition), c.block(st.Then), c.block(st.Else)
		return func(s *sandbox) flow {
			if isTrue(condition(s)) {
				return then(s)
			}
			return otherwise(s)
		}
	case *ast.WhileStmt, *ast.RepeatStmt, *ast.NumberForStmt, *ast.GenericForStmt:
		return c.loop(st)
	case *ast.ReturnStmt:
		return c.returnStatement(st)
	case *ast.BreakStmt:
		if c.loops == 0 {
			panic(thrown{"no loop to break"})
		}
		return func(*sandbox) flow { return flowBreak }
	}
	panic(thrown{"goto is not part of Lua 5.1"})
}

// condition compiles an expression of which only the truth matters.
func (c *compiler) condition(e ast.Expr) expression {
	o := c.operand(e)
	o.constant = isTrue(o.constant)
	return c.load(o)
}

func (c *compiler) local(st *ast.LocalAssignStmt) statement {
	if st.LastLine() != 0 { // the parser sets it only for "local function", which can refer to itself
		slot := c.declare(st.Names...)
		assign := c.assignment([]ast.Expr{&ast.IdentExpr{Value: st.Names[0]}}, st.Exprs)
		return func(s *sandbox) flow {
			s.stack[s.base+slot] = nil
			return assign(s)
		}
	}
	values, count := c.list(st.Exprs), len(st.Names)
	slot := c.declare(st.Names...)
	return func(s *sandbox) flow {
		at := len(s.stack)
		values(s)
		s.bind(slot, count, at)
		return flowNext
	}
}

// bind moves the values on the stack from the index at on into count new local variables.
func (s *sandbox) bind(slot, count, at int) {
	s.setTop(at + count)
	copy(s.stack[s.base+slot:], s.stack[at:])
	s.stack = s.stack[:at]
}

// assignment evaluates the tables and keys of the targets, then the values, and then assigns
// from right to left.
func (c *compiler) assignment(targets, exprs []ast.Expr) statement {
	var early []expression
	// hold evaluates an operand of the i-th target in advance. As in a pair, that does not
	// apply to a local variable, unless the statement assigns to the variable first.
	hold := func(o operand, i int) func(s *sandbox, at int) value {
		if o.from.kind == "local" && !slices.ContainsFunc(targets[i:], func(e ast.Expr) bool {
			name, ok := e.(*ast.IdentExpr)
			return ok && c.unmark(name.Value) == o.from.name
		}) {
			return func(s *sandbox, _ int) value { return o.eval(s) }
		}
		offset := len(early)
		early = append(early, o.eval)
		return func(s *sandbox, at int) value { return s.stack[at+offset] }
	}
	if len(targets) > maxVariables {
		panic(thrown{"too many variables in an assignment"})
	}
	stores, where := make([]func(s *sandbox, at int, v value), len(targets)), c.newSite()
	for i, target := range targets {
		switch e := target.(type) {
		case *ast.IdentExpr:
			write := c.writer(c.resolve(c.unmark(e.Value)))
			stores[i] = func(s *sandbox, _ int, v value) { write(s, v) }
		case *ast.AttrGetExpr:
			o := c.loaded(e.Object)
			object, key := hold(o, i), hold(c.loaded(e.Key), i)
			stores[i] = func(s *sandbox, at int, v value) {
				s.site = where
				s.store(object(s, at), key(s, at), v, o.from)
			}
		}
	}
	values := c.list(exprs)
	where.line = c.line
	return func(s *sandbox) flow {
		at := len(s.stack)
		for _, e := range early {
			s.push(e(s))
		}
		values(s)
		s.setTop(at + len(early) + len(stores))
		for i := len(stores) - 1; i >= 0; i-- {
			stores[i](s, at, s.stack[at+len(early)+i])
		}
		s.stack = s.stack[:at]
		return flowNext
	}
}

func (c *compiler) returnStatement(st *ast.ReturnStmt) statement {
	if len(st.Exprs) == 1 {
		if call, ok := st.Exprs[0].(*ast.FuncCallExpr); ok && !call.AdjustRet {
			prepare := c.callee(call)
			return func(s *sandbox) flow {
				at := len(s.stack)
				if f := prepare(s); f.builtin != nil { // its errors need this frame's position
					s.invoke(f, at)
					return flowReturn
				}
				return flowTailCall
			}
		}
	}
	values := c.list(st.Exprs)
	return func(s *sandbox) flow {
		values(s)
		return flowReturn
	}
}

func (c *compiler) loop(stmt ast.Stmt) statement {
	defer c.endScope(len(c.locals))
	var run statement
	c.loops++
	switch st := stmt.(type) {
	case *ast.WhileStmt:
		condition, body := c.condition(st.Condition), c.sequence(st.Stmts)
		run = func(s *sandbox) (how flow) {
			for ; how == flowNext && isTrue(condition(s)); s.work(1) {
				how = body(s)
			}
			return how
		}
	case *ast.RepeatStmt:
		body, condition := c.sequence(st.Stmts), c.condition(st.Condition)
		run = func(s *sandbox) (how flow) {
			for how = body(s); how == flowNext && !isTrue(condition(s)); s.work(1) {
				how = body(s)
			}
			return how
		}
	case *ast.NumberForStmt:
		run = c.numericFor(st)
	case *ast.GenericForStmt:
		run = c.genericFor(st)
	}
	c.loops--
	return func(s *sandbox) flow {
		if how := run(s); how != flowBreak {
			return how
		}
		return flowNext
	}
}

func (c *compiler) numericFor(st *ast.NumberForStmt) statement {
	if st.Step == nil {
		st.Step = &ast.NumberExpr{Value: "1"}
	}
	initial, final, increment, at := c.expression(st.Init), c.expression(st.Limit), c.expression(st.Step), c.newSite()
	slot, body := c.declare(st.Name), c.sequence(st.Stmts)
	return func(s *sandbox) (how flow) {
		number := func(v value, name string) float64 {
			n, ok := s.toNumber(v)
			if !ok {
				s.site = at
				s.runtimeError("'for' %s must be a number", name)
			}
			return n
		}
		a, b, c := initial(s), final(s), increment(s)
		i, limit, step := number(a, "initial value"), number(b, "limit"), number(c, "step")
		// Lua subtracts the step first, which can round.
		for i = i - step + step; how == flowNext && (step > 0 && i <= limit || !(step > 0) && limit <= i); i += step {
			s.work(1)
			s.stack[s.base+slot] = i
			how = body(s)
		}
		return how
	}
}

func (c *compiler) genericFor(st *ast.GenericForStmt) statement {
	values, where, count := c.list(st.Exprs), c.newSite(), len(st.Names)
	where.callee = origin{"local", "(for generator)"}
	slot, body := c.declare(st.Names...), c.sequence(st.Stmts)
	return func(s *sandbox) (how flow) {
		at := len(s.stack)
		values(s)
		s.setTop(at + 3)
		iterator, state, control := s.stack[at], s.stack[at+1], s.stack[at+2]
		for s.stack = s.stack[:at]; how == flowNext; how = body(s) {
			s.site = where
			s.push(iterator, state, control)
			s.invoke(s.callable(at, origin{}), at)
			s.bind(slot, count, at)
			if control = s.stack[s.base+slot]; control == nil {
				break
			}
		}
		return how
	}
}
