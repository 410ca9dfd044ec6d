package lua

import (
	"fmt"
	"math"
	"strconv"
	"strings"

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

func redisLibrary() library {
	// reply returns a function that wraps its only argument in a table.
	reply := func(field string, format func(string) string) builtin {
		return func(s *sandbox) int {
			text, ok := s.arg(1).(string)
			if !ok || len(s.args) != 1 {
				return s.results(s.singleField("err", "ERR wrong number or type of arguments"))
			}
			return s.results(s.singleField(field, format(text)))
		}
	}
	return library{
		"pcall": func(s *sandbox) int { return s.results(s.toLua(s.command())) },
		"call": func(s *sandbox) int {
			reply := s.command()
			v := s.toLua(reply)
			if reply.Kind == rediscmd.Err {
				panic(thrown{v})
			}
			return s.results(v)
		},
		"status_reply": reply("ok", func(text string) string { return text }),
		"error_reply": reply("err", func(text string) string {
			code, message, found := strings.Cut(strings.TrimPrefix(beforeNUL(text), "-"), " ")
			if !found {
				code, message = "ERR", code
			}
			return code + " " + strings.Trim(message, "\r\n")
		}),
		"sha1hex": func(s *sandbox) int {
			if len(s.args) != 1 {
				panic(thrown{s.singleField("err", "ERR wrong number of arguments")})
			}
			text, _ := toString(s.arg(1))
			s.alloc(len(text))
			return s.results(s.newString(scriptcache.Digest(text)))
		},
		// Effects are always replicated, and a script cannot write to the agent's log.
		"replicate_commands": func(s *sandbox) int { return s.results(true) },
		"log":                func(*sandbox) int { return 0 },
		"setresp": func(s *sandbox) int {
			if s.checkInt(1) != 2 {
				const reason = "scripts in meshkv receive replies in RESP2 only; remove the call to redis.setresp"
				s.refuse(reason)
				s.libraryError(reason)
			}
			return 0
		},
	}
}

// command executes the command in s.args.
func (s *sandbox) command() rediscmd.Value {
	if len(s.args) == 0 {
		return errorReply("ERR Please specify at least one argument for this redis lib call")
	}
	s.work(commandSteps)
	args := make([][]byte, len(s.args))
	for i := range args {
		var text string
		switch v := s.arg(i + 1).(type) {
		case string:
			text = v
		case float64:
			text = formatExact(v)
		default:
			return errorReply("ERR Lua redis lib command arguments must be strings or integers")
		}
		s.alloc(argumentCost + len(text))
		args[i] = []byte(text)
	}
	reply, err := s.commands(args)
	if err != nil {
		panic(stop{err})
	}
	return reply
}

// formatExact formats a number without loss, and an integer without an exponent.
func formatExact(n float64) string {
	if text, ok := formatNonFinite(n); ok {
		return text
	}
	if n == math.Trunc(n) && math.Abs(n) <= 1<<62 {
		return strconv.FormatInt(int64(n), 10)
	}
	mantissa, suffix, _ := strings.Cut(strconv.FormatFloat(n, 'e', -1, 64), "e")
	exponent, _ := strconv.Atoi(suffix)
	_, fraction, _ := strings.Cut(mantissa, ".")
	// This is how Redis chooses the notation, by the position of the last digit.
	if last := exponent - len(fraction); last >= 0 && last < 8 || last < 0 && (last > -7 || exponent > -4 && exponent < 4) {
		return strconv.FormatFloat(n, 'f', -1, 64)
	}
	return fmt.Sprintf("%se%+d", mantissa, exponent)
}

func (s *sandbox) singleField(name, text string) *table {
	t := s.newTable(0, 1)
	s.set(t, name, s.newString(text))
	return t
}

// rawField returns a field of v, or nil if v is not a table.
func rawField(v, name value) value {
	if t, ok := v.(*table); ok {
		return t.get(name)
	}
	return nil
}

func (s *sandbox) stringArray(elements [][]byte) *table {
	t := s.newTable(len(elements), 0)
	for i, e := range elements {
		t.array[i] = s.newString(string(e))
	}
	return t
}

// toLua converts the reply of a command by Redis's rules for RESP2.
func (s *sandbox) toLua(v rediscmd.Value) value {
	switch v.Kind {
	case rediscmd.Int:
		return float64(v.Int)
	case rediscmd.Bulk:
		return s.newString(string(v.Bytes))
	case rediscmd.Status:
		return s.singleField("ok", string(v.Bytes))
	case rediscmd.Err:
		return s.singleField("err", string(v.Bytes))
	case rediscmd.Array:
		t := s.newTable(0, 0)
		for i, item := range v.Items {
			s.setAt(t, i+1, s.toLua(item))
		}
		return t
	}
	return false
}

// errorReply returns the error reply with the given text, which starts with the error code.
func errorReply(text string) rediscmd.Value {
	return rediscmd.Value{Kind: rediscmd.Err, Bytes: []byte(text)}
}

// toReply converts the result of a script by Redis's rules for RESP2.
func (s *sandbox) toReply(result value, depth int) rediscmd.Value {
	s.alloc(2 * valueCost)
	switch v := result.(type) {
	case string:
		return s.textReply(rediscmd.Bulk, v)
	case float64:
		return rediscmd.Value{Kind: rediscmd.Int, Int: toInteger(v)}
	case bool:
		if v {
			return rediscmd.Value{Kind: rediscmd.Int, Int: 1}
		}
	case *table:
		if depth == maxReplyDepth {
			s.libraryError("the reply is nested more than %d levels deep", maxReplyDepth)
		}
		return s.tableReply(v, depth+1)
	}
	return rediscmd.Value{Kind: rediscmd.Null}
}

func (s *sandbox) textReply(kind rediscmd.Kind, text string) rediscmd.Value {
	s.alloc(len(text))
	return rediscmd.Value{Kind: kind, Bytes: []byte(text)}
}

func (s *sandbox) tableReply(t *table, depth int) rediscmd.Value {
	if text, ok := t.get("err").(string); ok {
		return s.textReply(rediscmd.Err, errorLine(text))
	}
	if text, ok := t.get("ok").(string); ok {
		return s.textReply(rediscmd.Status, beforeNUL(text))
	}
	if n, ok := t.get("double").(float64); ok {
		text := strings.Replace(formatExact(n), "-nan", "nan", 1)
		if n == 0 {
			text = formatNumber(n) // keeps the sign
		}
		return s.textReply(rediscmd.Bulk, text)
	}
	if text, ok := t.get("big_number").(string); ok {
		return s.textReply(rediscmd.Bulk, strings.NewReplacer("\r", " ", "\n", " ").Replace(text))
	}
	verbatim := t.get("verbatim_string")
	if _, ok := rawField(verbatim, "format").(string); ok {
		if text, ok := rawField(verbatim, "string").(string); ok {
			return s.textReply(rediscmd.Bulk, text)
		}
	}
	reply := rediscmd.Value{Kind: rediscmd.Array}
	add := func(v value) { reply.Items = append(reply.Items, s.toReply(v, depth)) }
	for _, field := range [...]string{"map", "set"} {
		entries, ok := t.get(field).(*table)
		if !ok {
			continue
		}
		for key, v := s.next(entries, nil); key != nil; key, v = s.next(entries, key) {
			if add(key); field == "map" {
				add(v)
			}
		}
		return reply
	}
	for i := 1; t.at(i) != nil; i++ {
		add(t.at(i))
	}
	return reply
}
