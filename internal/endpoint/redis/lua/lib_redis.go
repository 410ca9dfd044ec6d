package lua

import (
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

const (
	// commandSteps is the work of one command, in instructions.
	commandSteps = 100
	// argumentCost is what the caller may retain for each argument of a command, in
	// bytes, in addition to the argument's contents.
	argumentCost = 256
	// valueCost is the size of a rediscmd.Value.
	valueCost = 80
	// maxReplyDepth limits the nesting of a reply, which may be a table that contains itself.
	maxReplyDepth = 100
)

// redisTable returns the library redis.
func (s *sandbox) redisTable() *glua.LTable {
	t := s.newLibrary(library{
		"pcall": func(L *glua.LState) int { return results(L, s.toLua(L, s.command(L))) },
		"call": func(L *glua.LState) int {
			reply := s.command(L)
			value := s.toLua(L, reply)
			if reply.Kind == rediscmd.Err {
				L.Error(value, 0)
			}
			return results(L, value)
		},
		"status_reply": func(L *glua.LState) int { return results(L, s.singleField(L, "ok", checkString(L, 1))) },
		"error_reply": func(L *glua.LState) int {
			text := strings.TrimPrefix(checkString(L, 1), "-")
			if !strings.Contains(text, " ") { // the first word would be taken for the error code
				text = "ERR " + text
			}
			return results(L, s.singleField(L, "err", text))
		},
		"sha1hex": func(L *glua.LState) int {
			text := checkString(L, 1)
			s.alloc(L, len(text))
			return results(L, s.newString(L, scriptcache.Digest(text)))
		},
		// Effects are always replicated, and a script cannot write to the agent's log.
		"replicate_commands": func(L *glua.LState) int { return results(L, glua.LTrue) },
		"log":                func(*glua.LState) int { return 0 },
		"setresp": func(L *glua.LState) int {
			if checkInt(L, 1) != 2 {
				L.RaiseError("scripts in meshkv receive replies in RESP2 only; remove the call to redis.setresp")
			}
			return 0
		},
	})
	for level, name := range []string{"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"} {
		t.RawSetString(name, glua.LNumber(level))
	}
	return t
}

// command executes the command whose arguments are on the stack.
func (s *sandbox) command(L *glua.LState) rediscmd.Value {
	if L.GetTop() == 0 {
		return errorReply("ERR Please specify at least one argument for this redis lib call")
	}
	s.work(L, commandSteps)
	args := make([][]byte, L.GetTop())
	for i := range args {
		var text string
		switch v := L.Get(i + 1).(type) {
		case glua.LString:
			text = string(v)
		case glua.LNumber:
			text = formatExact(float64(v))
		default:
			return errorReply("ERR Lua redis lib command arguments must be strings or integers")
		}
		s.alloc(L, argumentCost+len(text))
		args[i] = []byte(text)
	}
	s.pause()
	reply, err := s.commands(args)
	if s.resume(); err != nil {
		s.stop(err)
		s.work(L, 0)
	}
	return reply
}

// formatExact formats a number without loss, and an integer without an exponent.
func formatExact(n float64) string {
	if text, ok := formatNonFinite(n); ok {
		return text
	}
	if size := math.Abs(n); n == 0 || size >= 1e-6 && size < 1<<63 {
		return strconv.FormatFloat(n, 'f', -1, 64)
	}
	return strconv.FormatFloat(n, 'e', -1, 64)
}

func (s *sandbox) singleField(L *glua.LState, name, text string) *glua.LTable {
	s.alloc(L, tableCost+3*hashEntryCost)
	t := L.CreateTable(0, 1)
	t.RawSetString(name, s.newString(L, text))
	return t
}

// stringField returns a field of v, if v is a table and the field is a string.
func stringField(v glua.LValue, name string) (string, bool) {
	t, ok := v.(*glua.LTable)
	if !ok {
		return "", false
	}
	text, ok := t.RawGetString(name).(glua.LString)
	return string(text), ok
}

func (s *sandbox) stringArray(L *glua.LState, elements [][]byte) *glua.LTable {
	t := s.newArray(L, len(elements))
	for _, e := range elements {
		t.Append(s.newString(L, string(e)))
	}
	return t
}

// toLua converts the reply of a command by Redis's rules for RESP2.
func (s *sandbox) toLua(L *glua.LState, v rediscmd.Value) glua.LValue {
	switch v.Kind {
	case rediscmd.Int:
		return glua.LNumber(v.Int)
	case rediscmd.Bulk:
		return s.newString(L, string(v.Bytes))
	case rediscmd.Status:
		return s.singleField(L, "ok", string(v.Bytes))
	case rediscmd.Err:
		return s.singleField(L, "err", string(v.Bytes))
	case rediscmd.Array:
		t := s.newArray(L, len(v.Items))
		for _, item := range v.Items {
			t.Append(s.toLua(L, item))
		}
		return t
	}
	return glua.LFalse
}

// errorReply returns the error reply with the given text, which starts with the error code.
func errorReply(text string) rediscmd.Value {
	return rediscmd.Value{Kind: rediscmd.Err, Bytes: []byte(text)}
}

// toReply converts the result of a script by Redis's rules for RESP2.
func (s *sandbox) toReply(L *glua.LState, value glua.LValue, depth int) rediscmd.Value {
	s.alloc(L, 2*valueCost)
	switch v := value.(type) {
	case glua.LString:
		return s.textReply(L, rediscmd.Bulk, string(v))
	case glua.LNumber:
		return rediscmd.Value{Kind: rediscmd.Int, Int: toInteger(float64(v))}
	case glua.LBool:
		if v {
			return rediscmd.Value{Kind: rediscmd.Int, Int: 1}
		}
	case *glua.LTable:
		if depth == maxReplyDepth {
			L.RaiseError("the reply is nested more than %d levels deep", maxReplyDepth)
		}
		return s.tableReply(L, v, depth+1)
	}
	return rediscmd.Value{Kind: rediscmd.Null}
}

func (s *sandbox) textReply(L *glua.LState, kind rediscmd.Kind, text string) rediscmd.Value {
	s.alloc(L, len(text))
	return rediscmd.Value{Kind: kind, Bytes: []byte(text)}
}

func (s *sandbox) tableReply(L *glua.LState, t *glua.LTable, depth int) rediscmd.Value {
	if text, ok := stringField(t, "err"); ok {
		return s.textReply(L, rediscmd.Err, text[:min(len(text), maxErrorText)])
	}
	if text, ok := stringField(t, "ok"); ok {
		return s.textReply(L, rediscmd.Status, text)
	}
	if n, ok := t.RawGetString("double").(glua.LNumber); ok {
		return s.textReply(L, rediscmd.Bulk, formatExact(float64(n)))
	}
	reply := rediscmd.Value{Kind: rediscmd.Array}
	add := func(v glua.LValue) { reply.Items = append(reply.Items, s.toReply(L, v, depth)) }
	for _, field := range [...]string{"map", "set"} {
		entries, ok := t.RawGetString(field).(*glua.LTable)
		if !ok {
			continue
		}
		for key, value := entries.Next(glua.LNil); key != glua.LNil; key, value = entries.Next(key) {
			if add(key); field == "map" {
				add(value)
			}
		}
		return reply
	}
	for i := 1; t.RawGetInt(i) != glua.LNil; i++ {
		add(t.RawGetInt(i))
	}
	return reply
}
