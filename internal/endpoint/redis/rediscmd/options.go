package rediscmd

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
)

// This file parses the arguments of the commands that both kinds of keyspace support. A
// command's name must be in lower case. Each error is an *Error with Redis's text.

// ParseInteger parses b as an int64. Like Redis, it accepts only the canonical form,
// without a plus sign or leading zeros.
func ParseInteger(b []byte) (int64, error) {
	var canonical [len("-9223372036854775808")]byte
	if len(b) > len(canonical) {
		return 0, ErrNotInteger
	}
	n, err := strconv.ParseInt(string(b), 10, 64)
	if err != nil || string(strconv.AppendInt(canonical[:0], n, 10)) != string(b) {
		return 0, ErrNotInteger
	}
	return n, nil
}

// ParseIncrement parses the arguments after the key of INCR or INCRBY if sign is 1, or of
// DECR or DECRBY if it is -1. It returns the number to add.
func ParseIncrement(sign int64, args [][]byte) (int64, error) {
	if len(args) == 0 {
		return sign, nil
	}
	n, err := ParseInteger(args[0])
	if sign < 0 && n == math.MinInt64 {
		return 0, Errorf("decrement would overflow")
	}
	return sign * n, err
}

// A Range holds the offsets of GETRANGE. Both are inclusive, and count from the end if they
// are negative.
type Range struct{ start, end int64 }

// ParseRange parses the offsets of GETRANGE.
func ParseRange(start, end []byte) (Range, error) {
	from, err1 := ParseInteger(start)
	to, err2 := ParseInteger(end)
	return Range{from, to}, cmp.Or(err1, err2)
}

// Of returns the part of value that r selects.
func (r Range) Of(value []byte) []byte {
	n, from, to := int64(len(value)), r.start, r.end
	if from < 0 {
		from = max(from+n, 0)
	}
	if to < 0 {
		to = max(to+n, 0)
	}
	if to = min(to, n-1); from > to || r.end < r.start && r.start < 0 {
		return nil
	}
	return value[from : to+1]
}

// CheckFlushMode checks the arguments of FLUSHDB, FLUSHALL or SCRIPT FLUSH: [SYNC | ASYNC].
// The mode has no effect.
func CheckFlushMode(args [][]byte) error {
	if len(args) > 1 || len(args) == 1 && !strings.EqualFold(string(args[0]), "sync") && !strings.EqualFold(string(args[0]), "async") {
		return ErrSyntax
	}
	return nil
}

// SetOptions are the options of SET.
type SetOptions struct {
	If     program.Condition // NX or XX
	Get    bool
	Expiry program.Expiry
}

// ParseSet parses the options of SET: [NX | XX] [GET] [EX seconds | PX milliseconds |
// EXAT time | PXAT time | KEEPTTL].
func ParseSet(args [][]byte) (o SetOptions, err error) {
	var option expiryOption
	for len(args) > 0 {
		word := optionName(args[0])
		switch args = args[1:]; {
		case word == "nx" && o.If != program.IfExists:
			o.If = program.IfAbsent
		case word == "xx" && o.If != program.IfAbsent:
			o.If = program.IfExists
		case word == "get":
			o.Get = true
		case len(args) > 0 && strings.HasPrefix(word, "if"):
			return o, Refusalf("syntax error: meshkv does not support the option %s of SET", strings.ToUpper(word))
		default:
			if args, err = option.take(word, args, "keepttl"); err != nil {
				return o, err
			}
		}
	}
	o.Expiry, err = option.expiry("set")
	return o, err
}

// ParseGetex parses the options of GETEX, which must not be empty: EX seconds |
// PX milliseconds | EXAT time | PXAT time | PERSIST.
func ParseGetex(args [][]byte) (e program.Expiry, err error) {
	var option expiryOption
	for len(args) > 0 {
		if args, err = option.take(optionName(args[0]), args[1:], "persist"); err != nil {
			return e, err
		}
	}
	return option.expiry("getex")
}

// ParseSetex parses the TTL of SETEX or PSETEX.
func ParseSetex(command string, ttl []byte) (program.Expiry, error) {
	return timeFormatOf(command).parsePositive(command, ttl)
}

// ParseExpire parses the arguments after the key of EXPIRE or one of its variants:
// time [NX | XX | GT | LT].
func ParseExpire(command string, args [][]byte) (e program.Expiry, when program.When, err error) {
	for _, word := range args[1:] {
		switch optionName(word) {
		case "nx":
			when |= program.WhenPermanent
		case "xx":
			when |= program.WhenExpiring
		case "gt":
			when |= program.WhenLater
		case "lt":
			when |= program.WhenEarlier
		default:
			return e, 0, Errorf("Unsupported option %s", word)
		}
	}
	switch {
	case when&program.WhenPermanent != 0 && when != program.WhenPermanent:
		return e, 0, Errorf("NX and XX, GT or LT options at the same time are not compatible")
	case when&program.WhenLater != 0 && when&program.WhenEarlier != 0:
		return e, 0, Errorf("GT and LT options at the same time are not compatible")
	}
	e, err = timeFormatOf(command).parse(command, args[0])
	return e, when, err
}

// optionName returns the option of SET, GETEX or EXPIRE that arg names, in lower case, or ""
// if there is none. Unlike strings.ToLower, it does not allocate.
func optionName(arg []byte) string {
	for _, name := range [...]string{"ex", "px", "nx", "xx", "get", "exat", "pxat", "keepttl", "persist", "gt", "lt", "ifeq", "ifne", "ifdeq", "ifdne"} {
		if len(arg) == len(name) && strings.EqualFold(string(arg), name) {
			return name
		}
	}
	return ""
}

// An expiryOption is the option of SET or GETEX that determines the key's expiry.
type expiryOption struct {
	name string // in lower case; empty if the command has no such option
	time []byte
}

// take records the option with the given name. If the option has a time, take removes it from
// the start of args. It returns the remaining arguments. The argument flag names the one option
// without a time that the command allows. An option may be repeated, but not combined with
// another.
func (o *expiryOption) take(name string, args [][]byte, flag string) (rest [][]byte, err error) {
	switch {
	case o.name != "" && o.name != name:
	case name == flag:
		o.name = name
		return args, nil
	case len(args) > 0 && (name == "ex" || name == "px" || name == "exat" || name == "pxat"):
		o.name, o.time = name, args[0]
		return args[1:], nil
	}
	return nil, ErrSyntax
}

func (o *expiryOption) expiry(command string) (program.Expiry, error) {
	switch o.name {
	case "", "persist":
		return program.Expiry{}, nil
	case "keepttl":
		return program.Expiry{Kind: program.Keep}, nil
	}
	return timeFormatOf(o.name).parsePositive(command, o.time)
}
