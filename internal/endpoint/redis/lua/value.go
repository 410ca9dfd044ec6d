package lua

import (
	"errors"
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// formatNumber formats n as Lua does, which is C's "%.14g".
func formatNumber(n float64) string {
	if text, ok := formatNonFinite(n); ok {
		return text
	}
	return strconv.FormatFloat(n, 'g', 14, 64)
}

func formatNonFinite(n float64) (text string, ok bool) {
	switch {
	case math.IsNaN(n):
		return "nan", true
	case math.IsInf(n, 1):
		return "inf", true
	case math.IsInf(n, -1):
		return "-inf", true
	}
	return "", false
}

const whitespace = " \t\n\v\f\r"

// maxNumberLength limits the text of a number, in bytes. A library function may convert
// thousands of arguments without checking the script's limits in between.
const maxNumberLength = 1024

// parseNumber parses a decimal or hexadecimal number as Lua does, which is C's strtod.
func parseNumber(text string) (float64, bool) {
	if len(text) > maxNumberLength || strings.Contains(text, "_") {
		return 0, false
	}
	text = strings.Trim(text, whitespace)
	if strings.ContainsAny(text, "xX") && !strings.ContainsAny(text, "pP") {
		text += "p0" // Go requires an exponent in hexadecimal
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil || errors.Is(err, strconv.ErrRange)
}

// toNumber converts a number, or a string that holds one.
func toNumber(v glua.LValue) (float64, bool) {
	switch v := v.(type) {
	case glua.LNumber:
		return float64(v), true
	case glua.LString:
		return parseNumber(string(v))
	}
	return 0, false
}

// toString converts a string or a number.
func toString(v glua.LValue) (string, bool) {
	switch v := v.(type) {
	case glua.LString:
		return string(v), true
	case glua.LNumber:
		return formatNumber(float64(v)), true
	}
	return "", false
}

// toInteger truncates n. A number out of range becomes the lowest integer, as it does in
// Redis on x86-64; Go leaves that case to the platform.
func toInteger(n float64) int64 {
	if n >= -(1<<63) && n < 1<<63 {
		return int64(n)
	}
	return math.MinInt64
}

func checkNumber(L *glua.LState, arg int) float64 {
	n, ok := toNumber(L.Get(arg))
	if !ok {
		L.TypeError(arg, glua.LTNumber)
	}
	return n
}

// checkInt returns an argument as an integer, clamped so that sums of two cannot overflow.
func checkInt(L *glua.LState, arg int) int {
	const bound = 1<<30 - 1
	return int(max(toInteger(min(checkNumber(L, arg), bound)), -bound))
}

func optInt(L *glua.LState, arg, otherwise int) int {
	if L.Get(arg) == glua.LNil {
		return otherwise
	}
	return checkInt(L, arg)
}

func checkString(L *glua.LState, arg int) string {
	text, ok := toString(L.Get(arg))
	if !ok {
		L.TypeError(arg, glua.LTString)
	}
	return text
}

// results pushes the results of a library function, and returns their number.
func results(L *glua.LState, values ...glua.LValue) int {
	for _, v := range values {
		L.Push(v)
	}
	return len(values)
}

// call calls a Lua function and returns its first result.
func call(L *glua.LState, f glua.LValue, args ...glua.LValue) glua.LValue {
	L.Push(f)
	L.Call(results(L, args...), 1)
	result := L.Get(-1)
	L.Pop(1)
	return result
}
