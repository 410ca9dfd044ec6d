package lua

import (
	"maps"
	"math"
	"slices"
)

// A library maps names to functions.
type library map[string]builtin

// A sandbox is a Lua environment. It runs one script at a time, and can be reused, because
// scripts cannot modify any table that outlives their run.
type sandbox struct {
	globals    *table
	stringMeta *table
	execution
}

// An execution is the state of one run.
type execution struct {
	*meter
	commands Commands
	lenient  bool   // see Invocation.Lenient
	random   uint64 // state of math.random

	stack       []value
	frame               // the running call
	callers     []frame // the calls that wait for it
	nested      int     // see maxNestedCalls
	paidGoStack int     // the highest frame.goStack so far
}

func newSandbox() *sandbox {
	s := new(sandbox)
	s.meter = &meter{left: Limits{Steps: math.MaxInt32, Memory: math.MaxInt32}}
	stringTable := s.newLibrary(nil, stringLibrary(), patternLibrary())
	s.stringMeta = s.newLibrary(map[string]value{"__index": stringTable})
	s.globals = s.newLibrary(map[string]value{
		"_G": false, "KEYS": false, "ARGV": false, "_VERSION": "Lua 5.1", "string": stringTable,
		"table": s.newLibrary(nil, tableLibrary()),
		"math":  s.newLibrary(map[string]value{"pi": math.Pi, "huge": math.Inf(1)}, mathLibrary()),
		"bit":   s.newLibrary(nil, bitLibrary()),
		"cjson": s.newLibrary(map[string]value{"null": jsonNull{}}, jsonLibrary()),
		"redis": s.newLibrary(map[string]value{"LOG_DEBUG": 0.0, "LOG_VERBOSE": 1.0, "LOG_NOTICE": 2.0, "LOG_WARNING": 3.0}, redisLibrary()),
	}, baseLibrary())
	s.setGlobal("_G", s.globals)
	s.globals.meta = s.newLibrary(nil, library{"__index": func(s *sandbox) int {
		s.refuseIfIn(missingGlobals, s.checkString(2))
		s.libraryError("Script attempted to access nonexistent global variable '%.100s'", s.checkString(2))
		return 0
	}})
	return s
}

// setGlobal changes a global variable that exists.
func (s *sandbox) setGlobal(name, v value) { *s.globals.lookup(name) = v }

// newLibrary returns a read-only table of values and functions.
func (s *sandbox) newLibrary(values map[string]value, libraries ...library) *table {
	fields := make(map[string]value)
	maps.Copy(fields, values)
	for _, functions := range libraries {
		for name, f := range functions {
			fields[name] = &function{builtin: f}
		}
	}
	t := s.newTable(0, len(fields))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		s.set(t, name, fields[name])
	}
	t.readOnly = true
	return t
}
