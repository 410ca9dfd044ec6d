package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

var (
	// searchFunc matches the functions of packages strings and bytes, and the methods of a regular expression, that search text.
	searchFunc = regexp.MustCompile(`^(strings|bytes)\.(Contains|Count|Cut|Equal|Fields|Has|Index|LastIndex|Replace|Split|TrimPrefix|TrimSuffix)\w*$|\.(Match|Find|ReplaceAll)\w*String\w*$`)
	// convertFunc matches the functions that return their argument's text in another form.
	convertFunc = regexp.MustCompile(`^(strings\.(ToLower|ToUpper|TrimSpace)|display\.(OneLine|Printable)|\[\]byte|fmt\.Sprint[fl]?n?)$`)
	errorName   = regexp.MustCompile(`^err$|Err$`)
)

// A variable is a name within one declaration. The name "return" stands for the result of a function.
type variable struct {
	decl ast.Decl
	name string
}

// A textFlow finds the expressions of one file that hold the text of an error. It works without types. It follows
// the text through variables, and through the parameters and results of the file's functions and methods.
type textFlow struct {
	funcs []*ast.FuncDecl
	texts map[variable]bool
}

// callees returns the function of the file that call names, or all of the file's methods with that name.
func (f textFlow) callees(call *ast.CallExpr) (found []*ast.FuncDecl) {
	name := types.ExprString(call.Fun)
	for _, fn := range f.funcs {
		if fn.Recv == nil && fn.Name.Name == name || fn.Recv != nil && strings.HasSuffix(name, "."+fn.Name.Name) {
			found = append(found, fn)
		}
	}
	return found
}

// isText reports whether e, which is a part of decl, is the text of an error.
func (f textFlow) isText(decl ast.Decl, e ast.Expr) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return f.texts[variable{decl, e.Name}]
	case *ast.BinaryExpr:
		return e.Op == token.ADD && (f.isText(decl, e.X) || f.isText(decl, e.Y))
	case *ast.CallExpr:
		if convertFunc.MatchString(types.ExprString(e.Fun)) {
			return slices.ContainsFunc(e.Args, func(arg ast.Expr) bool {
				return f.isText(decl, arg) || errorName.MatchString(types.ExprString(arg))
			})
		}
		returnsText := func(fn *ast.FuncDecl) bool { return f.texts[variable{fn, "return"}] }
		return callsMethod(e, "Error") || slices.ContainsFunc(f.callees(e), returnsText)
	}
	return false
}

// follow records the variables to which decl passes the text of an error.
func (f textFlow) follow(decl ast.Decl) {
	pass := func(value ast.Expr, to variable) {
		// The method Error of a Raft future returns an error, not text.
		if f.isText(decl, value) && !errorName.MatchString(to.name) {
			f.texts[to] = true
		}
	}
	for n := range ast.Preorder(decl) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				pass(value, variable{decl, types.ExprString(n.Lhs[i])})
			}
		case *ast.ReturnStmt:
			if len(n.Results) == 1 {
				pass(n.Results[0], variable{decl, "return"})
			}
		case *ast.CallExpr:
			for _, callee := range f.callees(n) {
				var params []*ast.Ident
				for _, field := range callee.Type.Params.List {
					params = append(params, field.Names...)
				}
				for i := range min(len(params), len(n.Args)) {
					pass(n.Args[i], variable{callee, params[i].Name})
				}
			}
		}
	}
}

// uses returns the places in decl that search or compare the text of an error.
func (f textFlow) uses(decl ast.Decl) (found []span) {
	isText := func(e ast.Expr) bool { return f.isText(decl, e) }
	for n := range ast.Preorder(decl) {
		switch n := n.(type) {
		case *ast.CallExpr:
			if searchFunc.MatchString(types.ExprString(n.Fun)) && slices.ContainsFunc(n.Args, isText) {
				found = append(found, span{n.Pos(), n.End()})
			}
		case *ast.BinaryExpr:
			compares := n.Op == token.EQL || n.Op == token.NEQ
			withZero := slices.Contains([]string{"nil", `""`}, types.ExprString(n.Y))
			hasText := isText(n.X) || isText(n.Y)
			if compares && hasText && !withZero {
				found = append(found, span{n.Pos(), n.End()})
			}
		case *ast.SwitchStmt:
			if isText(n.Tag) {
				found = append(found, span{n.Pos(), n.Tag.End()})
			}
		}
	}
	return found
}

// errorTextUses returns the places in file that search or compare the text of an error.
func errorTextUses(file *ast.File) (found []span) {
	f := textFlow{texts: make(map[variable]bool)}
	for _, decl := range file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok {
			f.funcs = append(f.funcs, fn)
		}
	}
	for known := -1; known < len(f.texts); { // until a pass finds no further variable
		known = len(f.texts)
		for _, decl := range file.Decls {
			f.follow(decl)
		}
	}
	for _, decl := range file.Decls {
		found = append(found, f.uses(decl)...)
	}
	return found
}
