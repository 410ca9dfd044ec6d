package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
)

// A span is a range of source code.
type span struct{ start, end token.Pos }

// unrelatedHeaders returns the if headers whose condition names nothing that their statement assigns.
func unrelatedHeaders(file *ast.File) (found []span) {
	for n := range ast.Preorder(file) {
		stmt, ok := n.(*ast.IfStmt)
		if !ok || stmt.Init == nil {
			continue
		}
		var assigned []ast.Expr
		switch init := stmt.Init.(type) {
		case *ast.AssignStmt:
			assigned = init.Lhs
		case *ast.IncDecStmt:
			assigned = []ast.Expr{init.X}
		}
		if !slices.ContainsFunc(assigned, func(e ast.Expr) bool { return mentions(stmt.Cond, types.ExprString(e)) }) {
			found = append(found, span{stmt.Pos(), stmt.Cond.End()})
		}
	}
	return found
}

// mentions reports whether operand, such as "p.count", is a subexpression of e.
func mentions(e ast.Expr, operand string) bool {
	fields := make(map[ast.Expr]bool) // a field is not the variable of the same name
	for n := range ast.Preorder(e) {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			fields[selector.Sel] = true
		}
		if sub, ok := n.(ast.Expr); ok && !fields[sub] && types.ExprString(sub) == operand {
			return true
		}
	}
	return false
}

var syncFunc = regexp.MustCompile(`^(syscall|unix)\.F(data)?sync$`)

// directSyncs returns the calls of fsync, and of any method Sync that has no arguments.
func directSyncs(file *ast.File) (found []span) {
	for n := range ast.Preorder(file) {
		call, ok := n.(*ast.CallExpr)
		if ok && (callsMethod(call, "Sync") || syncFunc.MatchString(types.ExprString(call.Fun))) {
			found = append(found, span{n.Pos(), n.End()})
		}
	}
	return found
}

// callsMethod reports whether call has the form x.name().
func callsMethod(call *ast.CallExpr, name string) bool {
	selector, ok := call.Fun.(*ast.SelectorExpr)
	return ok && selector.Sel.Name == name && len(call.Args) == 0
}
