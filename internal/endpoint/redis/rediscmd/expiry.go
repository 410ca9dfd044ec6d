package rediscmd

import (
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
)

// An expiryOption is the option of SET or GETEX that determines the key's expiry.
type expiryOption struct {
	name string // in lower case; empty if the command has no such option
	time []byte
}

// take records the option at the start of args, and returns how many arguments it has.
// The result is 0 if the option is invalid, or conflicts with an earlier one. The argument
// flag names the one option without a time that the command allows.
func (o *expiryOption) take(args [][]byte, flag string) int {
	switch name := strings.ToLower(string(args[0])); {
	case o.name != "" && o.name != name:
	case name == flag:
		o.name = name
		return 1
	case len(args) > 1 && (name == "ex" || name == "px" || name == "exat" || name == "pxat"):
		o.name, o.time = name, args[1]
		return 2
	}
	return 0
}

func (o *expiryOption) expiry(command string) (program.Expiry, error) {
	switch o.name {
	case "ex":
		return parsePositiveExpiry(command, o.time, second, program.After)
	case "px":
		return parsePositiveExpiry(command, o.time, millisecond, program.After)
	case "exat":
		return parsePositiveExpiry(command, o.time, second, program.At)
	case "pxat":
		return parsePositiveExpiry(command, o.time, millisecond, program.At)
	case "keepttl":
		return program.Expiry{Kind: program.Keep}, nil
	}
	return program.Expiry{}, nil
}

// parseExpiry parses a TTL or a Unix time. The unit is in milliseconds. All times that are
// not positive are equally in the past, and become 0.
func parseExpiry(command string, text []byte, unit int64, kind program.ExpiryKind) (program.Expiry, error) {
	n, err := parseInteger(text)
	if err == nil && (n > program.MaxTime/unit || n*unit/unit != n) {
		err = errExpireTime(command)
	}
	return program.Expiry{Kind: kind, Millis: max(n, 0) * unit}, err
}

// parsePositiveExpiry is like parseExpiry, but rejects a time that is not positive.
func parsePositiveExpiry(command string, text []byte, unit int64, kind program.ExpiryKind) (program.Expiry, error) {
	e, err := parseExpiry(command, text, unit, kind)
	if err == nil && e.Millis == 0 {
		err = errExpireTime(command)
	}
	return e, err
}

// expire returns the translator of EXPIRE key time [NX | XX | GT | LT], or of one of its
// variants.
func expire(unit int64, kind program.ExpiryKind) translator {
	return func(name string, args [][]byte) (Plan, error) {
		when, err := parseWhen(args[2:])
		if err != nil {
			return Plan{}, err
		}
		expiry, err := parseExpiry(name, args[1], unit, kind)
		if err != nil {
			return Plan{}, err
		}
		return single(name, program.Step{Op: program.OpExpire, Key: string(args[0]), Expiry: expiry, When: when}, replyDone)
	}
}

func parseWhen(args [][]byte) (when program.When, err error) {
	for _, word := range args {
		switch strings.ToLower(string(word)) {
		case "nx":
			when |= program.WhenPermanent
		case "xx":
			when |= program.WhenExpiring
		case "gt":
			when |= program.WhenLater
		case "lt":
			when |= program.WhenEarlier
		default:
			return 0, errorf("Unsupported option %.128s", word)
		}
	}
	switch {
	case when&program.WhenPermanent != 0 && when != program.WhenPermanent:
		return 0, errorf("NX and XX, GT or LT options at the same time are not compatible")
	case when&program.WhenLater != 0 && when&program.WhenEarlier != 0:
		return 0, errorf("GT and LT options at the same time are not compatible")
	}
	return when, nil
}

func persist(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpExpire, Key: string(args[0]), When: program.WhenExpiring}, replyDone)
}

// ReadsExpiry reports whether a step of a Plan reads a key for the sake of its expiry.
func ReadsExpiry(s *program.Step) bool { return s.Op == program.OpGet && s.End == "" && s.NoValues }

// ttl returns the translator of TTL and PTTL if kind is program.After, or of EXPIRETIME and
// PEXPIRETIME if it is program.At.
func ttl(unit int64, kind program.ExpiryKind) translator {
	return func(_ string, args [][]byte) (Plan, error) {
		steps := []program.Step{{Op: program.OpGet, Key: string(args[0]), NoValues: true}}
		return Plan{Steps: steps, Reply: func(results []program.Result, now int64) Value {
			if len(results[0].Entries) == 0 {
				return integer(-2)
			}
			ms := results[0].Entries[0].Expires
			if ms == 0 {
				return integer(-1)
			}
			if kind == program.After {
				ms = max(ms-now, 0)
			}
			return integer((ms + unit/2) / unit)
		}}, nil
	}
}
