package lua

import (
	"math/rand/v2"

	glua "github.com/yuin/gopher-lua"
)

const (
	// maxCallDepth limits the nesting of function calls within one protected call.
	maxCallDepth = 1000
	// maxStackValues limits the values on a stack, and so the results of unpack.
	maxStackValues = 1 << 15
	// maxProtectedDepth limits the nesting of pcall and xpcall.
	maxProtectedDepth = 16
)

// A library maps names to functions.
type library map[string]glua.LGFunction

// A sandbox is a Lua environment. It runs one script at a time, and can be reused, because
// scripts cannot modify any table that outlives their run.
type sandbox struct {
	// threads has one Lua stack for each level of protected calls. The first one only
	// creates objects, and the second one runs the script.
	threads  []*glua.LState
	globals  *glua.LTable // scripts see it only through an empty proxy table
	readOnly map[*glua.LTable]bool
	jsonNull *glua.LUserData

	callWithoutTraceback *glua.LFunction

	// The remaining fields belong to the current run.
	*meter
	commands Commands
	depth    int // index of the running thread
	shapes   map[*glua.LTable]shape
	random   *rand.Rand // nil until it is needed
}

func newThread() *glua.LState {
	return glua.NewState(glua.Options{
		SkipOpenLibs: true, CallStackSize: maxCallDepth, MinimizeStackMemory: true,
		RegistrySize: 256, RegistryGrowStep: 1024, RegistryMaxSize: maxStackValues,
	})
}

func newSandbox() *sandbox {
	L := newThread()
	s := &sandbox{threads: []*glua.LState{L}, readOnly: make(map[*glua.LTable]bool), jsonNull: L.NewUserData()}
	s.callWithoutTraceback = L.NewFunction(callWithoutTraceback)
	s.globals = s.newLibrary(s.hooks(), s.baseLibrary(L))
	s.globals.Metatable = s.newLibrary(library{"__index": func(L *glua.LState) int {
		L.RaiseError("Script attempted to access nonexistent global variable '%.100s'", checkString(L, 2))
		return 0
	}})

	stringTable := s.newLibrary(s.stringLibrary(), s.patternLibrary())
	stringMeta := s.newLibrary(stringArithmetic())
	stringMeta.RawSetString("__index", stringTable)
	L.SetMetatable(glua.LString(""), stringMeta)

	proxyMeta := s.newLibrary(library{"__newindex": func(L *glua.LState) int {
		L.RaiseError(textReadOnly)
		return 0
	}})
	proxyMeta.RawSetString("__index", s.globals)
	L.Env.Metatable, s.readOnly[L.Env] = proxyMeta, true

	for name, value := range map[string]glua.LValue{
		"_G": L.Env, "_VERSION": glua.LString(glua.LuaVersion),
		"string": stringTable, "table": s.newLibrary(s.tableLibrary()), "math": s.mathTable(),
		"bit": s.newLibrary(bitLibrary()), "cjson": s.jsonTable(), "redis": s.redisTable(),
	} {
		s.globals.RawSetString(name, value)
	}
	return s
}

// newLibrary returns a read-only table of functions.
func (s *sandbox) newLibrary(libraries ...library) *glua.LTable {
	L := s.threads[0]
	t := L.NewTable()
	for _, functions := range libraries {
		for name, f := range functions {
			t.RawSetString(name, L.NewFunction(f))
		}
	}
	s.readOnly[t] = true
	return t
}

// protected calls f, and returns its results or the value of the error that it raised.
//
// Each level of protected calls has its own stack. When gopher-lua raises an error, it
// closes all upvalues of the stack, even those of functions that survive the error. On a
// shared stack, those functions would stop sharing their variables with their closures.
func (s *sandbox) protected(f glua.LValue, args ...glua.LValue) (values []glua.LValue, thrown glua.LValue) {
	if s.depth == maxProtectedDepth {
		return nil, glua.LString("stack overflow: too many nested protected calls")
	}
	s.depth++
	defer func() { s.depth-- }()
	if s.depth == len(s.threads) {
		L := newThread()
		L.G, L.Env = s.threads[0].G, s.threads[0].Env
		s.threads = append(s.threads, L)
	}
	L := s.threads[s.depth]
	L.SetContext(s.meter)
	defer L.SetTop(0)
	if err := L.PCall(results(L, s.callWithoutTraceback, f)+results(L, args...)-1, glua.MultRet, nil); err != nil {
		return nil, err.(*glua.ApiError).Object // PCall returns no other type
	}
	return arguments(L, 1), nil
}

// callWithoutTraceback calls its first argument with the others. It keeps gopher-lua from
// building a traceback for an error, which would allocate a line for every tail call that
// the script has made.
func callWithoutTraceback(L *glua.LState) int {
	L.Panic = func(L *glua.LState) { // PCall restores this field
		panic(&glua.ApiError{Type: glua.ApiErrorRun, Object: L.Get(-1), StackTrace: "omitted"})
	}
	L.Call(L.GetTop()-1, glua.MultRet)
	return L.GetTop()
}

// arguments returns the values on the stack from the index first on.
func arguments(L *glua.LState, first int) []glua.LValue {
	var values []glua.LValue
	for i := first; i <= L.GetTop(); i++ {
		values = append(values, L.Get(i))
	}
	return values
}
