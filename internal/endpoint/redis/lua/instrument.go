package lua

import (
	"fmt"
	"strconv"

	"github.com/yuin/gopher-lua/ast"
)

// The global names of the functions that instrumented code calls; see hooks.go. They are
// not valid identifiers, so a script cannot shadow them.
const (
	hookConcat  = "(concat)"
	hookStore   = "(store)"
	hookTable   = "(table)"
	hookKey     = "(key)"
	hookSpread  = "(spread)"
	hookClosure = "(closure)"
	hookNumber  = "(number)"
)

// maxSyntaxDepth limits the depth of a syntax tree, and with it the compiler's recursion.
const maxSyntaxDepth = 500

// maxFunctions limits the functions in a script, because the compiler allocates large
// buffers for each one.
const maxFunctions = 1000

// An instrumenter rewrites a syntax tree so that every allocation goes through a hook:
//
//	a .. b .. c      (concat)(a, b, c)
//	t[k] = v         (store)(t, k, v)
//	{[k] = v, ...}   (table)({[(key)(k)] = v, (spread)(...)}, positional, keyed)
//	function() end   (closure)(function() end)
//
// It also converts the bounds of numeric for loops to numbers, as Lua does and gopher-lua
// does not.
type instrumenter struct {
	depth     int
	functions int
	err       error // the first error
}

func (in *instrumenter) fail(at ast.PositionHolder, text string) {
	if in.err == nil {
		in.err = fmt.Errorf("%s:%d: %s", chunkName, at.Line(), text)
	}
}

// enter descends one level, and reports whether that is allowed. The caller must decrement
// depth in either case.
func (in *instrumenter) enter(at ast.PositionHolder) bool {
	if in.depth++; in.depth > maxSyntaxDepth {
		in.fail(at, "chunk has too many syntax levels")
	}
	return in.err == nil
}

// positioned gives node the line numbers of at.
func positioned[T ast.PositionHolder](node T, at ast.PositionHolder) T {
	node.SetLine(at.Line())
	node.SetLastLine(at.LastLine())
	return node
}

func identifier(name string, at ast.PositionHolder) ast.Expr {
	return positioned(&ast.IdentExpr{Value: name}, at)
}

// callHook returns a call that yields exactly one value.
func callHook(name string, at ast.PositionHolder, args ...ast.Expr) *ast.FuncCallExpr {
	return positioned(&ast.FuncCallExpr{Func: identifier(name, at), Args: args, AdjustRet: true}, at)
}

func hookStatement(name string, at ast.PositionHolder, args ...ast.Expr) ast.Stmt {
	return positioned(&ast.FuncCallStmt{Expr: callHook(name, at, args...)}, at)
}

// single truncates an expression to one value, as parentheses do.
func single(e ast.Expr) ast.Expr {
	switch e := e.(type) {
	case *ast.FuncCallExpr:
		e.AdjustRet = true
	case *ast.Comma3Expr:
		e.AdjustRet = true
	}
	return e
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

func (in *instrumenter) block(stmts []ast.Stmt) (out []ast.Stmt) {
	for _, s := range stmts {
		if in.enter(s) {
			out = append(out, in.statement(s)...)
		}
		in.depth--
	}
	return out
}

func (in *instrumenter) function(f *ast.FunctionExpr) {
	if in.functions++; in.functions > maxFunctions {
		in.fail(f, fmt.Sprintf("the script has more than %d functions", maxFunctions))
	}
	f.Stmts = in.block(f.Stmts)
}

func (in *instrumenter) statement(stmt ast.Stmt) []ast.Stmt {
	switch s := stmt.(type) {
	case *ast.AssignStmt:
		stmt = in.assignment(s)
	case *ast.FuncDefStmt:
		target := s.Name.Func
		if target == nil { // function receiver:method()
			target = positioned(&ast.AttrGetExpr{Object: s.Name.Receiver, Key: positioned(&ast.StringExpr{Value: s.Name.Method}, s)}, s)
			s.Func.ParList.Names = append([]string{"self"}, s.Func.ParList.Names...)
		}
		stmt = in.assignment(positioned(&ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{s.Func}}, s))
	case *ast.LocalAssignStmt:
		if len(s.Names) == 1 && len(s.Exprs) == 1 {
			// The compiler lets "local function f" refer to itself only if it sees this form.
			if f, ok := s.Exprs[0].(*ast.FunctionExpr); ok {
				in.function(f)
				return []ast.Stmt{s, hookStatement(hookClosure, s, identifier(s.Names[0], s))}
			}
		}
		in.list(s.Exprs)
	case *ast.FuncCallStmt:
		s.Expr = in.expr(s.Expr)
	case *ast.DoBlockStmt:
		s.Stmts = in.block(s.Stmts)
	case *ast.WhileStmt:
		s.Condition, s.Stmts = in.expr(s.Condition), in.block(s.Stmts)
	case *ast.RepeatStmt:
		s.Condition, s.Stmts = in.expr(s.Condition), in.block(s.Stmts)
	case *ast.IfStmt:
		s.Condition, s.Then, s.Else = in.expr(s.Condition), in.block(s.Then), in.block(s.Else)
	case *ast.NumberForStmt:
		for _, bound := range []*ast.Expr{&s.Init, &s.Limit, &s.Step} {
			if *bound != nil {
				*bound = callHook(hookNumber, s, single(in.expr(*bound)))
			}
		}
		s.Stmts = in.block(s.Stmts)
	case *ast.GenericForStmt:
		in.list(s.Exprs)
		s.Stmts = in.block(s.Stmts)
	case *ast.ReturnStmt:
		in.list(s.Exprs)
	case *ast.BreakStmt:
	default:
		in.fail(s, "goto is not part of Lua 5.1")
	}
	return []ast.Stmt{stmt}
}

// assignment replaces stores to tables with calls. An assignment of several values first
// evaluates all operands into temporary variables.
func (in *instrumenter) assignment(s *ast.AssignStmt) ast.Stmt {
	in.list(s.Lhs)
	in.list(s.Rhs)
	if len(s.Lhs) == 1 && len(s.Rhs) == 1 {
		return assign(s.Lhs[0], s.Rhs[0], s)
	}
	operands := positioned(&ast.LocalAssignStmt{}, s)
	declare := func() ast.Expr {
		name := "(" + strconv.Itoa(len(operands.Names)) + ")"
		operands.Names = append(operands.Names, name)
		return identifier(name, s)
	}
	for _, target := range s.Lhs {
		if field, ok := target.(*ast.AttrGetExpr); ok {
			operands.Exprs = append(operands.Exprs, field.Object, field.Key)
			field.Object, field.Key = declare(), declare()
		}
	}
	operands.Exprs = append(operands.Exprs, s.Rhs...)
	stmts := make([]ast.Stmt, 1+len(s.Lhs))
	stmts[0] = operands
	for i, target := range s.Lhs {
		stmts[len(s.Lhs)-i] = assign(target, declare(), s) // Lua assigns from right to left
	}
	return positioned(&ast.DoBlockStmt{Stmts: stmts}, s)
}

func assign(target, value ast.Expr, at ast.PositionHolder) ast.Stmt {
	if field, ok := target.(*ast.AttrGetExpr); ok {
		return hookStatement(hookStore, at, field.Object, field.Key, single(value))
	}
	return positioned(&ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{value}}, at)
}

func (in *instrumenter) list(exprs []ast.Expr) {
	for i := range exprs {
		exprs[i] = in.expr(exprs[i])
	}
}

func (in *instrumenter) expr(expr ast.Expr) ast.Expr {
	if expr == nil {
		return nil
	}
	defer func() { in.depth-- }()
	if !in.enter(expr) {
		return expr
	}
	switch e := expr.(type) {
	case *ast.NumberExpr: // gopher-lua would read 010 as octal
		n, ok := parseNumber(e.Value)
		if !ok {
			in.fail(e, "malformed number")
		}
		e.Value = strconv.FormatFloat(n, 'e', -1, 64)
	case *ast.AttrGetExpr:
		e.Object, e.Key = in.expr(e.Object), in.expr(e.Key)
	case *ast.FuncCallExpr:
		e.Func, e.Receiver = in.expr(e.Func), in.expr(e.Receiver)
		in.list(e.Args)
	case *ast.LogicalOpExpr:
		e.Lhs, e.Rhs = in.expr(e.Lhs), in.expr(e.Rhs)
	case *ast.RelationalOpExpr:
		e.Lhs, e.Rhs = in.expr(e.Lhs), in.expr(e.Rhs)
	case *ast.ArithmeticOpExpr:
		e.Lhs, e.Rhs = in.expr(e.Lhs), in.expr(e.Rhs)
	case *ast.UnaryMinusOpExpr:
		e.Expr = in.expr(e.Expr)
	case *ast.UnaryNotOpExpr:
		e.Expr = in.expr(e.Expr)
	case *ast.UnaryLenOpExpr:
		e.Expr = in.expr(e.Expr)
	case *ast.StringConcatOpExpr:
		return in.concatenation(e)
	case *ast.TableExpr:
		return in.constructor(e)
	case *ast.FunctionExpr:
		in.function(e)
		return callHook(hookClosure, e, e)
	}
	return expr
}

// concatenation turns a chain of concatenations, which associates to the right, into one call.
func (in *instrumenter) concatenation(e *ast.StringConcatOpExpr) ast.Expr {
	call := callHook(hookConcat, e)
	for {
		call.Args = append(call.Args, in.expr(e.Lhs))
		next, ok := e.Rhs.(*ast.StringConcatOpExpr)
		if !ok {
			call.Args = append(call.Args, single(in.expr(e.Rhs)))
			return call
		}
		e = next
	}
}

func (in *instrumenter) constructor(e *ast.TableExpr) ast.Expr {
	keyed := 0
	for i, f := range e.Fields {
		f.Value = in.expr(f.Value)
		switch {
		case f.Key != nil:
			keyed++
			single(f.Value)
			if _, named := f.Key.(*ast.StringExpr); !named {
				f.Key = callHook(hookKey, e, single(in.expr(f.Key)))
			}
		case i == len(e.Fields)-1 && isMultiValued(f.Value):
			spread := callHook(hookSpread, e, f.Value)
			spread.AdjustRet, f.Value = false, spread
		}
	}
	count := func(n int) ast.Expr { return positioned(&ast.NumberExpr{Value: strconv.Itoa(n)}, e) }
	return callHook(hookTable, e, e, count(len(e.Fields)-keyed), count(keyed))
}
