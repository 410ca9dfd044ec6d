package lua

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// A value is nil, or a bool, float64, string, *table, *function or jsonNull.
type value = any

// jsonNull is cjson.null, the only userdata.
type jsonNull struct{}

func typeName(v value) string {
	switch v.(type) {
	case nil:
		return "nil"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case *table:
		return "table"
	case *function:
		return "function"
	}
	return "userdata"
}

func isTrue(v value) bool {
	b, isBool := v.(bool)
	return b || !isBool && v != nil
}

// formatNumber formats n as Lua does, which is C's "%.14g".
func formatNumber(n float64) string {
	if text, ok := formatNonFinite(n); ok {
		return text
	}
	return strconv.FormatFloat(n, 'g', 14, 64)
}

func formatNonFinite(n float64) (text string, ok bool) {
	if text = "inf"; math.IsNaN(n) {
		text = "nan"
	} else if !math.IsInf(n, 0) {
		return "", false
	}
	if math.Signbit(n) {
		text = "-" + text
	}
	return text, true
}

// beforeNUL returns what a C function sees of text.
func beforeNUL(text string) string {
	text, _, _ = strings.Cut(text, "\x00")
	return text
}

const whitespace = " \t\n\v\f\r"

// parseNumber parses a decimal or hexadecimal number as Lua does, which is C's strtod.
func parseNumber(text string) (float64, bool) {
	switch text = strings.Trim(beforeNUL(text), whitespace); {
	case strings.Contains(text, "_"):
		return 0, false
	case strings.EqualFold(text, "nan"): // unlike that of package math, C's NaN has no payload
		return math.Float64frombits(0x7ff8 << 48), true
	case strings.EqualFold(text, "-nan"):
		return math.Float64frombits(0xfff8 << 48), true
	case strings.ContainsAny(text, "xX") && !strings.ContainsAny(text, "pP"):
		text += "p0" // Go requires an exponent in hexadecimal
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil || errors.Is(err, strconv.ErrRange)
}

// toNumber converts a number, or a string that holds one.
func (m *meter) toNumber(v value) (float64, bool) {
	if text, ok := v.(string); ok {
		m.work(0) // a long string is slow to parse
		return parseNumber(text)
	}
	n, ok := v.(float64)
	return n, ok
}

// toString converts a string or a number.
func toString(v value) (string, bool) {
	if n, ok := v.(float64); ok {
		return formatNumber(n), true
	}
	text, ok := v.(string)
	return text, ok
}

// toInteger truncates n. A number out of range becomes the lowest integer, as it does in
// Redis on x86-64; Go leaves that case to the platform.
func toInteger(n float64) int64 {
	if n >= -(1<<63) && n < 1<<63 {
		return int64(n)
	}
	return math.MinInt64
}
