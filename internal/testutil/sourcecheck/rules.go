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

var (
	// searchFunc matches the functions of packages strings and bytes, and the methods of a regular expression, that search text.
	searchFunc = regexp.MustCompile(`^(strings|bytes)\.(Contains|Count|Cut|Equal|Has|Index|LastIndex|Replace|Split|TrimPrefix|TrimSuffix)\w*$|\.(Match|Find|ReplaceAll)\w*String\w*$`)
	// convertFunc matches the functions that return their argument's text in another form.
	convertFunc = regexp.MustCompile(`^(strings\.(ToLower|ToUpper|TrimSpace)|\[\]byte|fmt\.Sprint[fl]?n?)$`)
	errorName   = regexp.MustCompile(`^err$|Err$`)
)

// errorTexts is the set of variables that hold the text of an error.
type errorTexts map[string]bool

// matches reports whether e is the text of an error.
func (vars errorTexts) matches(e ast.Expr) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return vars[e.Name]
	case *ast.BinaryExpr:
		return e.Op == token.ADD && (vars.matches(e.X) || vars.matches(e.Y))
	case *ast.CallExpr:
		if convertFunc.MatchString(types.ExprString(e.Fun)) {
			return slices.ContainsFunc(e.Args, func(arg ast.Expr) bool {
				return vars.matches(arg) || errorName.MatchString(types.ExprString(arg))
			})
		}
		return callsMethod(e, "Error")
	}
	return false
}

// errorTextUses returns the places in a declaration that search or compare the text of an error.
// It works without types, and follows the text through local variables, but not into other functions.
func errorTextUses(decl ast.Decl) (found []span) {
	vars := make(errorTexts)
	for n := range ast.Preorder(decl) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				// The method Error of a Raft future returns an error, not text.
				if name := types.ExprString(n.Lhs[i]); vars.matches(value) && !errorName.MatchString(name) {
					vars[name] = true
				}
			}
		case *ast.CallExpr:
			if searchFunc.MatchString(types.ExprString(n.Fun)) && slices.ContainsFunc(n.Args, vars.matches) {
				found = append(found, span{n.Pos(), n.End()})
			}
		case *ast.BinaryExpr:
			compares := n.Op == token.EQL || n.Op == token.NEQ
			withZero := slices.Contains([]string{"nil", `""`}, types.ExprString(n.Y))
			hasText := vars.matches(n.X) || vars.matches(n.Y)
			if compares && hasText && !withZero {
				found = append(found, span{n.Pos(), n.End()})
			}
		case *ast.SwitchStmt:
			if vars.matches(n.Tag) {
				found = append(found, span{n.Pos(), n.Tag.End()})
			}
		}
	}
	return found
}
