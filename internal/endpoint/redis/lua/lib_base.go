package lua

import (
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// errorSteps is the work of raising and catching an error, in instructions.
const errorSteps = 200

// baseLibrary returns Lua's basic functions, without those that load code, print, or
// change environments.
func (s *sandbox) baseLibrary(L *glua.LState) library {
	nextPair, nextElement := L.NewFunction(next), L.NewFunction(func(L *glua.LState) int {
		i := checkInt(L, 2) + 1
		if v := L.CheckTable(1).RawGetInt(i); v != glua.LNil {
			return results(L, glua.LNumber(i), v)
		}
		return 0
	})
	return library{
		"next":         next,
		"pairs":        func(L *glua.LState) int { return results(L, nextPair, L.CheckTable(1), glua.LNil) },
		"ipairs":       func(L *glua.LState) int { return results(L, nextElement, L.CheckTable(1), glua.LNumber(0)) },
		"type":         func(L *glua.LState) int { return results(L, glua.LString(L.CheckAny(1).Type().String())) },
		"rawequal":     func(L *glua.LState) int { return results(L, glua.LBool(L.CheckAny(1) == L.CheckAny(2))) },
		"rawget":       func(L *glua.LState) int { return results(L, L.CheckTable(1).RawGet(L.CheckAny(2))) },
		"getmetatable": func(L *glua.LState) int { return results(L, L.GetMetatable(L.CheckAny(1))) },
		"rawset": func(L *glua.LState) int {
			s.rawSet(L, L.CheckTable(1), L.CheckAny(2), L.CheckAny(3))
			return results(L, L.Get(1))
		},
		"setmetatable": s.setMetatable,
		"assert":       s.assert,
		"error":        s.raise,
		"pcall":        s.pcall,
		"xpcall":       s.xpcall,
		"select":       selectArguments,
		"unpack":       s.unpack,
		"tonumber":     s.tonumber,
		"tostring":     s.tostring,
	}
}

func next(L *glua.LState) int {
	key, value := L.CheckTable(1).Next(L.Get(2))
	if key == glua.LNil {
		return results(L, key)
	}
	return results(L, key, value)
}

func (s *sandbox) setMetatable(L *glua.LState) int {
	t := L.CheckTable(1)
	L.CheckTypes(2, glua.LTNil, glua.LTTable)
	s.checkWritable(L, t)
	if L.GetMetaField(t, "__metatable") != glua.LNil {
		L.RaiseError("cannot change a protected metatable")
	}
	t.Metatable = L.Get(2)
	return results(L, t)
}

func (s *sandbox) assert(L *glua.LState) int {
	if glua.LVAsBool(L.CheckAny(1)) {
		return L.GetTop()
	}
	text := "assertion failed!"
	if L.Get(2) != glua.LNil {
		text = checkString(L, 2)
	}
	L.RaiseError("%s", text)
	return 0
}

// raise implements the function error.
func (s *sandbox) raise(L *glua.LState) int {
	text, ok := toString(L.Get(1))
	if level := optInt(L, 2, 1); ok && level > 0 {
		if where := L.Where(level); strings.HasPrefix(where, chunkName) {
			text = where + " " + text
		}
		L.Error(s.newString(L, text), 0)
	}
	L.Error(L.Get(1), 0)
	return 0
}

// try is protected for use by library functions. It does not catch a violation of the limits.
func (s *sandbox) try(L *glua.LState, f glua.LValue, args ...glua.LValue) (values []glua.LValue, thrown glua.LValue) {
	values, thrown = s.protected(f, args...)
	s.work(L, len(args)+len(values))
	if thrown != nil {
		s.work(L, errorSteps)
	}
	if text, ok := thrown.(glua.LString); ok { // the virtual machine's messages quote values of any length
		s.alloc(L, stringCost+len(text))
	}
	return values, thrown
}

// pcall returns the error of a command as a string, as it does in Redis.
func (s *sandbox) pcall(L *glua.LState) int {
	values, thrown := s.try(L, L.CheckAny(1), arguments(L, 2)...)
	if thrown == nil {
		return results(L, glua.LTrue) + results(L, values...)
	}
	if text, ok := stringField(thrown, "err"); ok {
		thrown = glua.LString(text)
	}
	return results(L, glua.LFalse, thrown)
}

func (s *sandbox) xpcall(L *glua.LState) int {
	handler := L.CheckAny(2)
	values, thrown := s.try(L, L.Get(1))
	if thrown == nil {
		return results(L, glua.LTrue) + results(L, values...)
	}
	if values, thrown = s.try(L, handler, thrown); thrown == nil {
		thrown = append(values, glua.LNil)[0]
	}
	return results(L, glua.LFalse, thrown)
}

func selectArguments(L *glua.LState) int {
	count := L.GetTop() - 1
	if L.Get(1) == glua.LString("#") {
		return results(L, glua.LNumber(count))
	}
	first := checkInt(L, 1)
	if first < 0 {
		first += count + 1
	}
	if first < 1 {
		L.ArgError(1, "index out of range")
	}
	return max(count-first+1, 0)
}

// maxResults limits the results of unpack and string.byte, as in Redis.
const maxResults = 8000

func (s *sandbox) unpack(L *glua.LState) int {
	t := L.CheckTable(1)
	first, last := optInt(L, 2, 1), optInt(L, 3, t.Len())
	count := max(last-first+1, 0)
	if count > maxResults {
		L.RaiseError("too many results to unpack")
	}
	s.work(L, count)
	for i := first; i <= last; i++ {
		L.Push(t.RawGet(glua.LNumber(i)))
	}
	return count
}

func (s *sandbox) tonumber(L *glua.LState) int {
	if base := optInt(L, 2, 10); base != 10 {
		if base < 2 || base > 36 {
			L.ArgError(2, "base out of range")
		}
		text := strings.Trim(checkString(L, 1), whitespace)
		if base == 16 && len(text) > 2 && strings.EqualFold(text[:2], "0x") {
			text = text[2:]
		}
		if n, err := strconv.ParseUint(text, base, 64); err == nil {
			return results(L, glua.LNumber(n))
		}
	} else if n, ok := toNumber(L.CheckAny(1)); ok {
		return results(L, glua.LNumber(n))
	}
	return results(L, glua.LNil)
}

func (s *sandbox) tostring(L *glua.LState) int {
	v := L.CheckAny(1)
	if f := L.GetMetaField(v, "__tostring"); f != glua.LNil {
		return results(L, call(L, f, v))
	}
	switch v := v.(type) {
	case glua.LString:
		return results(L, v)
	case glua.LNumber:
		return results(L, s.newString(L, formatNumber(float64(v))))
	}
	return results(L, s.newString(L, v.String()))
}
