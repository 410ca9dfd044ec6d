package lua

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

const (
	// maxSyntaxDepth limits the depth of a syntax tree, and with it the compiler's recursion.
	maxSyntaxDepth = 5000
	// maxVariables limits the local variables of a function, and its upvalues.
	maxVariables = 255
)

// A prototype is a compiled function.
type prototype struct {
	body       statement
	parameters int
	slots      int // local variables, including the parameters
	variadic   bool
	argTable   bool // the function uses Lua 5.0's table "arg" instead of "..."
}

// A compiler turns a syntax tree into closures. It reports an error by panicking with a thrown.
type compiler struct {
	*scope
	line  int    // of the latest node
	depth int    // of the current node in the tree
	mark  string // see compile
}

// A scope is the state of the function that is being compiled.
type scope struct {
	parent    *scope
	proto     *prototype
	locals    []string         // the visible variables; the index is the slot in the frame
	upvalues  map[string]uint8 // indexes into captured
	captured  []upvalueSource
	rootDepth int // of the function in the tree
	loops     int // that enclose the current node
	usesDots  bool
	zero      value // see compiler.load
}

// A variable is a global, or the local or upvalue with the given index.
type variable struct {
	origin
	index int
}

// An upvalueSource is the local or upvalue of a function that an inner function captures. It
// is small, because every function between a variable and its use has one.
type upvalueSource struct {
	index   uint8 // see maxVariables
	isLocal bool
}

// compile compiles the source of a script, which has the given digest.
func compile(source, digest string) (*prototype, error) {
	c := compiler{mark: digest}
	chunk, err := parse.Parse(strings.NewReader(source), chunkName)
	if err != nil && strings.Contains(source, "goto") {
		// The parser reserves this word, and Lua 5.1 does not. Hide it behind a suffix that
		// cannot occur in the source, and that unmark removes from names and strings.
		chunk, err = parse.Parse(strings.NewReader(strings.ReplaceAll(source, "goto", "goto"+c.mark)), chunkName)
	}
	if err != nil {
		return nil, c.syntaxError(err)
	}
	var proto *prototype
	switch r := catch(func() { proto, _ = c.function(&ast.ParList{HasVargs: true}, chunk) }).(type) {
	case thrown:
		return nil, fmt.Errorf("%s:%d: %s", chunkName, c.line, r.value)
	case stop:
		return nil, r.err
	}
	return proto, nil
}

// syntaxError formats an error of the parser on one line, and without the mark.
func (c *compiler) syntaxError(err error) error {
	e, ok := errors.AsType[*parse.Error](err)
	switch {
	case !ok:
		return err
	case e.Pos.Line == parse.EOF:
		return fmt.Errorf("%s at EOF: %s", chunkName, e.Message)
	}
	token := strings.Join(strings.Fields(c.unmark(e.Token)), " ")
	return fmt.Errorf("%s line:%d(column:%d) near '%s': %s", chunkName, e.Pos.Line, e.Pos.Column, token, e.Message)
}

func (c *compiler) unmark(text string) string { return strings.ReplaceAll(text, c.mark, "") }

// enter descends to a node. The caller must call leave afterwards.
func (c *compiler) enter(node ast.PositionHolder) {
	c.line = max(c.line, node.Line())
	if c.depth++; c.depth > maxSyntaxDepth {
		panic(thrown{"chunk has too many syntax levels"})
	}
}

func (c *compiler) leave() { c.depth-- }

func (c *compiler) newSite() *site { return &site{line: c.line, depth: c.depth - c.rootDepth} }

// declare adds local variables, and returns the slot of the first one.
func (c *compiler) declare(names ...string) int {
	first := len(c.locals)
	for _, name := range names {
		c.locals = append(c.locals, c.unmark(name))
	}
	if c.proto.slots = max(c.proto.slots, len(c.locals)); len(c.locals) > maxVariables {
		panic(thrown{"function has too many local variables"})
	}
	return first
}

// resolve returns the variable that a name refers to. It adds upvalues as necessary.
func (sc *scope) resolve(name string) variable {
	if sc == nil {
		return variable{origin: origin{"global", name}}
	}
	for slot, local := range slices.Backward(sc.locals) {
		if local == name {
			if sc.parent != nil && sc.proto.variadic && slot == sc.proto.parameters {
				sc.proto.argTable = true
			}
			return variable{origin{"local", name}, slot}
		}
	}
	index, ok := sc.upvalues[name]
	if !ok {
		outer := sc.parent.resolve(name)
		if outer.kind == "global" {
			return outer
		}
		if len(sc.captured) == maxVariables {
			panic(thrown{"function has too many upvalues"})
		}
		index = uint8(len(sc.captured))
		sc.upvalues[name] = index
		sc.captured = append(sc.captured, upvalueSource{uint8(outer.index), outer.kind == "local"})
	}
	return variable{origin{"upvalue", name}, int(index)}
}

// function compiles a function, and returns the variables that it captures.
func (c *compiler) function(parameters *ast.ParList, body []ast.Stmt) (*prototype, []upvalueSource) {
	p := &prototype{parameters: len(parameters.Names), variadic: parameters.HasVargs}
	sc := &scope{parent: c.scope, proto: p, upvalues: make(map[string]uint8), rootDepth: c.depth}
	c.scope = sc
	if c.declare(parameters.Names...); p.variadic && sc.parent != nil {
		c.declare("arg")
	}
	p.body = c.block(body)
	p.argTable = p.argTable && !sc.usesDots
	c.scope = sc.parent
	return p, sc.captured
}

func (c *compiler) closure(e *ast.FunctionExpr) expression {
	proto, captured := c.function(e.ParList, e.Stmts)
	c.line = max(c.line, e.LastLine())
	return func(s *sandbox) value {
		s.alloc(closureCost + len(captured)*upvalueCost)
		f := &function{proto: proto, upvalues: make([]*cell, len(captured))}
		for i, v := range captured {
			if !v.isLocal {
				f.upvalues[i] = s.upvalues[v.index]
				continue
			}
			slot := &s.stack[s.base+int(v.index)]
			if f.upvalues[i], _ = (*slot).(*cell); f.upvalues[i] == nil {
				f.upvalues[i] = &cell{*slot}
				*slot = f.upvalues[i]
			}
		}
		return f
	}
}

// reader returns an expression that reads v.
func (c *compiler) reader(v variable) expression {
	index := v.index
	switch v.kind {
	case "local":
		return func(s *sandbox) value {
			local := s.stack[s.base+index]
			if captured, ok := local.(*cell); ok {
				return captured.value
			}
			return local
		}
	case "upvalue":
		return func(s *sandbox) value { return s.upvalues[index].value }
	}
	at, name := c.newSite(), value(v.name)
	return func(s *sandbox) value {
		s.site = at
		return s.index(s.globals, name, origin{})
	}
}

// writer returns a function that assigns to v.
func (c *compiler) writer(v variable) func(*sandbox, value) {
	index := v.index
	switch v.kind {
	case "local":
		return func(s *sandbox, x value) {
			slot := &s.stack[s.base+index]
			if captured, ok := (*slot).(*cell); ok {
				slot = &captured.value
			}
			*slot = x
		}
	case "upvalue":
		return func(s *sandbox, x value) { s.upvalues[index].value = x }
	}
	at := c.newSite()
	return func(s *sandbox, _ value) {
		s.site = at
		s.runtimeError(textReadOnly)
	}
}
