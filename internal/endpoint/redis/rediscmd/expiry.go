package rediscmd

import (
	"github.com/meshkv/meshkv/internal/model/program"
)

// A timeFormat says how a command or an option expresses an expiry.
type timeFormat struct {
	unit int64              // in milliseconds
	kind program.ExpiryKind // After for a TTL, or At for a Unix time
}

// timeFormatOf returns the format of the command or option with the given name.
func timeFormatOf(name string) timeFormat {
	switch name {
	case "ex", "setex", "expire", "ttl":
		return timeFormat{1000, program.After}
	case "px", "psetex", "pexpire", "pttl":
		return timeFormat{1, program.After}
	case "exat", "expireat", "expiretime":
		return timeFormat{1000, program.At}
	case "pxat", "pexpireat", "pexpiretime":
		return timeFormat{1, program.At}
	}
	panic("rediscmd: " + name + " has no expiry time")
}

// parse parses a time. All times that are not positive are equally in the past, and become 0.
func (f timeFormat) parse(command string, text []byte) (program.Expiry, error) {
	n, err := ParseInteger(text)
	if err == nil && (n > program.MaxTime/f.unit || n*f.unit/f.unit != n) {
		err = ExpireTimeError(command)
	}
	return program.Expiry{Kind: f.kind, Millis: max(n, 0) * f.unit}, err
}

// parsePositive is like parse, but rejects a time that is not positive.
func (f timeFormat) parsePositive(command string, text []byte) (program.Expiry, error) {
	e, err := f.parse(command, text)
	if err == nil && e.Millis == 0 {
		err = ExpireTimeError(command)
	}
	return e, err
}

// FormatExpiry returns the reply of TTL, PTTL, EXPIRETIME or PEXPIRETIME for a key that has
// an expiry. Both times are Unix times in milliseconds.
func FormatExpiry(command string, expires, now int64) int64 {
	f := timeFormatOf(command)
	if f.kind == program.After {
		expires = max(expires-now, 0)
	}
	return (expires + f.unit/2) / f.unit
}

// expire translates EXPIRE and its variants.
func expire(name string, args [][]byte) (Plan, error) {
	expiry, when, err := ParseExpire(name, args[1:])
	if err != nil {
		return Plan{}, err
	}
	return single(name, program.Step{Op: program.OpExpire, Key: string(args[0]), Expiry: expiry, When: when}, replyDone)
}

func persist(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpExpire, Key: string(args[0]), When: program.WhenExpiring}, replyDone)
}

// ReadsExpiry reports whether a step of a Plan reads a key for the sake of its expiry.
func ReadsExpiry(s *program.Step) bool { return s.Op == program.OpGet && s.End == "" && s.NoValues }

// ttl translates TTL, PTTL, EXPIRETIME and PEXPIRETIME.
func ttl(name string, args [][]byte) (Plan, error) {
	steps := []program.Step{{Op: program.OpGet, Key: string(args[0]), NoValues: true}}
	return Plan{Steps: steps, Reply: func(results []program.Result, now int64) Value {
		switch entries := results[0].Entries; {
		case len(entries) == 0:
			return integer(-2)
		case entries[0].Expires == 0:
			return integer(-1)
		default:
			return integer(FormatExpiry(name, entries[0].Expires, now))
		}
	}}, nil
}
