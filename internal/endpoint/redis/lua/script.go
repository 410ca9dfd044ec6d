package lua

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	glua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/parse"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// chunkName is the name of a script in error messages, as in Redis.
const chunkName = "user_script"

// A Script is a compiled script. It is immutable, and may run concurrently.
type Script struct {
	Digest   string // see scriptcache.Digest
	ReadOnly bool   // the script declares the flag no-writes
	proto    *glua.FunctionProto
}

// Compile compiles a script.
func Compile(source string) (script *Script, err error) {
	if len(source) > scriptcache.MaxSource {
		return nil, fmt.Errorf("the script has %d bytes, and the limit is %d; pass data in ARGV instead", len(source), scriptcache.MaxSource)
	}
	defer func() {
		if r := recover(); r != nil { // the compiler reports some errors by panicking
			script, err = nil, fmt.Errorf("%s: %v", chunkName, r)
		}
	}()
	script = &Script{Digest: scriptcache.Digest(source)}
	source = strings.TrimPrefix(source, "\ufeff")
	if strings.HasPrefix(source, "#!") {
		shebang, _, _ := strings.Cut(source, "\n")
		if err := script.parseShebang(shebang); err != nil {
			return nil, err
		}
		source = source[len(shebang):] // keeps the line numbers
	}
	chunk, err := parse.Parse(strings.NewReader(source), chunkName)
	if err != nil {
		return nil, errors.New(strings.Join(strings.Fields(err.Error()), " "))
	}
	var in instrumenter
	if chunk = in.block(chunk); in.err != nil {
		return nil, in.err
	}
	if script.proto, err = glua.Compile(chunk, chunkName); err != nil {
		return nil, err
	}
	omitArgTables(script.proto)
	compact(script.proto)
	return script, nil
}

// parseShebang parses a first line such as "#!lua flags=no-writes".
func (script *Script) parseShebang(line string) error {
	words := strings.Fields(line)
	if words[0] != "#!lua" {
		return fmt.Errorf("unexpected engine in script shebang: %.40s", words[0])
	}
	for _, word := range words[1:] {
		flags, ok := strings.CutPrefix(word, "flags=")
		if !ok {
			return fmt.Errorf("unknown lua shebang option: %.40s", word)
		}
		for flag := range strings.SplitSeq(flags, ",") {
			switch flag {
			case "no-writes":
				script.ReadOnly = true
			case "", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys": // these concern features that only Redis has
			default:
				return fmt.Errorf("unexpected flag in script shebang: %.40s", flag)
			}
		}
	}
	return nil
}

// omitArgTables stops variadic functions from allocating Lua 5.0's table "arg" on each
// call, for which no hook could charge.
func omitArgTables(p *glua.FunctionProto) {
	p.IsVarArg &^= glua.VarArgNeedsArg
	for _, inner := range p.FunctionPrototypes {
		omitArgTables(inner)
	}
}

// compact frees the spare capacity that the compiler leaves in every function, which can be
// a thousand times the size of the function's source.
func compact(p *glua.FunctionProto) {
	p.Code, p.Constants, p.FunctionPrototypes = exact(p.Code), exact(p.Constants), exact(p.FunctionPrototypes)
	p.DbgSourcePositions, p.DbgLocals = exact(p.DbgSourcePositions), exact(p.DbgLocals)
	p.DbgCalls, p.DbgUpvalues = exact(p.DbgCalls), exact(p.DbgUpvalues)
	for _, inner := range p.FunctionPrototypes {
		compact(inner)
	}
}

// exact returns a copy of s that does not refer to its array, even if s is empty.
func exact[T any](s []T) []T { return append([]T(nil), s...) }

// Commands executes the commands of a script. It may keep args. An error reply is a result
// like any other. An error, in contrast, stops the script, and Run returns it.
type Commands func(args [][]byte) (rediscmd.Value, error)

// An Invocation holds the inputs of one run of a script.
type Invocation struct {
	Keys, Args [][]byte
	Commands   Commands
	Limits     Limits
	// Used, if not nil, holds what earlier runs have used of Limits. Run adds its own use.
	Used *Limits
}

// sandboxes holds idle sandboxes, because creating one costs far more than a typical script.
var sandboxes = sync.Pool{New: func() any { return newSandbox() }}

// Run executes the script and returns its reply. If the script raises an error, that is an
// error reply, and in Redis the script's earlier commands would take effect.
//
// If the script was stopped, Run returns an error instead. It matches ErrLimit, or is the
// cause of ctx, or was returned by in.Commands.
func (script *Script) Run(ctx context.Context, in Invocation) (rediscmd.Value, error) {
	m := &meter{Context: ctx, limits: in.Limits, left: in.Limits}
	if in.Used != nil {
		m.left = in.Limits.minus(*in.Used)
		defer func() { *in.Used = in.Limits.minus(m.left) }()
	}
	defer context.AfterFunc(ctx, m.interrupt)()
	m.resume()
	defer m.pause()

	s := sandboxes.Get().(*sandbox)
	s.meter, s.commands, s.shapes = m, in.Commands, make(map[*glua.LTable]shape)
	L := s.threads[0]
	var reply rediscmd.Value
	_, thrown := s.protected(L.NewFunction(func(L *glua.LState) int {
		s.globals.RawSetString("KEYS", s.stringArray(L, in.Keys))
		s.globals.RawSetString("ARGV", s.stringArray(L, in.Args))
		reply = s.toReply(L, call(L, L.NewFunctionFromProto(script.proto)), 0)
		return 0
	}))
	if m.err != nil {
		return rediscmd.Value{}, m.err // the sandbox is not reused, so that its memory is freed
	}
	if thrown != nil {
		reply = errorReply(errorText(thrown) + " script: " + script.Digest)
	}
	s.globals.RawSetString("KEYS", glua.LNil)
	s.globals.RawSetString("ARGV", glua.LNil)
	s.commands, s.shapes, s.random = nil, nil, nil
	sandboxes.Put(s)
	return reply, nil
}

// maxErrorText limits the text of an error that a script raises, in bytes.
const maxErrorText = 4096

// errorText returns the message for the value of an uncaught error, with its error code.
func errorText(thrown glua.LValue) string {
	text, isReply := stringField(thrown, "err")
	if isReply {
		return text[:min(len(text), maxErrorText)]
	}
	text, ok := toString(thrown)
	if !ok {
		text = "the script raised an error with a " + thrown.Type().String() + " value"
	}
	return "ERR " + text[:min(len(text), maxErrorText)]
}
