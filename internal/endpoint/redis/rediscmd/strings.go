package rediscmd

import (
	"cmp"
	"math"
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
)

func get(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpGet, Key: string(args[0])}, replyValue)
}

func mget(_ string, args [][]byte) (Plan, error) {
	return Plan{Steps: perKey(program.OpGet, args), Reply: func(results []program.Result, _ int64) Value {
		items := make([]Value, len(results))
		for i := range results {
			items[i] = replyValue(&results[i])
		}
		return Value{Kind: Array, Items: items}
	}}, nil
}

// perKey returns one step for each key.
func perKey(op program.Op, keys [][]byte) []program.Step {
	steps := make([]program.Step, len(keys))
	for i, key := range keys {
		steps[i] = program.Step{Op: op, Key: string(key)}
	}
	return steps
}

func strlen(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpGet, Key: string(args[0])}, func(r *program.Result) Value {
		return integer(int64(len(replyValue(r).Bytes)))
	})
}

// getrange translates GETRANGE key start end. Both offsets are inclusive, and count from
// the end if they are negative.
func getrange(name string, args [][]byte) (Plan, error) {
	start, err1 := parseInteger(args[1])
	end, err2 := parseInteger(args[2])
	if err := cmp.Or(err1, err2); err != nil {
		return Plan{}, err
	}
	return single(name, program.Step{Op: program.OpGet, Key: string(args[0])}, func(r *program.Result) Value {
		value := replyValue(r).Bytes
		n, from, to := int64(len(value)), start, end
		if from < 0 {
			from = max(from+n, 0)
		}
		if to < 0 {
			to = max(to+n, 0)
		}
		if to = min(to, n-1); from > to || end < start && start < 0 {
			return bulk(nil)
		}
		return bulk(value[from : to+1])
	})
}

// set translates SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT time |
// PXAT time | KEEPTTL].
func set(name string, args [][]byte) (Plan, error) {
	step := program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1]}
	var option expiryOption
	for rest := args[2:]; len(rest) > 0; {
		word, n := strings.ToLower(string(rest[0])), 1
		switch {
		case word == "nx" && step.If != program.IfExists:
			step.If = program.IfAbsent
		case word == "xx" && step.If != program.IfAbsent:
			step.If = program.IfExists
		case word == "get":
			step.Return = program.ReturnOld
		default:
			if n = option.take(rest, "keepttl"); n == 0 {
				return Plan{}, errSyntax
			}
		}
		rest = rest[n:]
	}
	var err error
	if step.Expiry, err = option.expiry(name); err != nil {
		return Plan{}, err
	}
	step.KeepSession = step.Expiry.Kind == program.Keep
	if step.Return == program.ReturnOld {
		return single(name, step, replyValue)
	}
	return single(name, step, func(r *program.Result) Value {
		if r.Status == program.Unmet {
			return Value{}
		}
		return replyOK(r)
	})
}

// setex returns the translator of SETEX or PSETEX.
func setex(unit int64) translator {
	return func(name string, args [][]byte) (Plan, error) {
		expiry, err := parsePositiveExpiry(name, args[1], unit, program.After)
		if err != nil {
			return Plan{}, err
		}
		return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[2], Expiry: expiry}, replyOK)
	}
}

func setnx(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1], If: program.IfAbsent}, replyDone)
}

func getset(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1], Return: program.ReturnOld}, replyValue)
}

func getdel(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpDelete, Key: string(args[0]), Return: program.ReturnOld}, replyValue)
}

// getex translates GETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time |
// PERSIST].
func getex(name string, args [][]byte) (Plan, error) {
	if len(args) == 1 {
		return get(name, args)
	}
	var option expiryOption
	for rest := args[1:]; len(rest) > 0; {
		n := option.take(rest, "persist")
		if n == 0 {
			return Plan{}, errSyntax
		}
		rest = rest[n:]
	}
	expiry, err := option.expiry(name)
	if err != nil {
		return Plan{}, err
	}
	step := program.Step{Op: program.OpExpire, Key: string(args[0]), Expiry: expiry, Return: program.ReturnOld}
	if expiry.Kind == program.Never {
		step.When = program.WhenExpiring
	}
	return single(name, step, replyValue)
}

// appendTo translates APPEND.
func appendTo(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpAppend, Key: string(args[0]), Value: args[1]}, replyNumber)
}

func mset(name string, args [][]byte) (Plan, error) {
	if len(args)%2 != 0 {
		return Plan{}, errArity(name)
	}
	steps := make([]program.Step, len(args)/2)
	for i := range steps {
		steps[i] = program.Step{Op: program.OpSet, Key: string(args[2*i]), Value: args[2*i+1]}
	}
	return Plan{Steps: steps, Reply: func([]program.Result, int64) Value { return status("OK") }}, nil
}

// msetnx translates MSETNX into a test of each key, followed by the writes. A test that
// fails skips the rest of the command.
func msetnx(name string, args [][]byte) (Plan, error) {
	writes, err := mset(name, args)
	n := len(writes.Steps)
	steps := make([]program.Step, n, 2*n)
	for i := range steps {
		steps[i] = program.Step{Op: program.OpCount, Key: writes.Steps[i].Key, If: program.IfAbsent, Skip: uint64(2*n - i - 1)}
	}
	return Plan{Steps: append(steps, writes.Steps...), Reply: func(results []program.Result, _ int64) Value {
		return replyDone(&results[n])
	}}, err
}

// incr returns the translator of INCR and INCRBY if sign is 1, or of DECR and DECRBY if
// it is -1.
func incr(sign int64) translator {
	return func(name string, args [][]byte) (p Plan, err error) {
		n := int64(1)
		if len(args) > 1 {
			if n, err = parseInteger(args[1]); err != nil {
				return p, err
			}
		}
		if sign < 0 && n == math.MinInt64 {
			return p, errorf("decrement would overflow")
		}
		return single(name, program.Step{Op: program.OpAdd, Key: string(args[0]), N: sign * n}, replyNumber)
	}
}

func incrByFloat(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpAddFloat, Key: string(args[0]), Value: args[1], Return: program.ReturnNew}, replyValue)
}
