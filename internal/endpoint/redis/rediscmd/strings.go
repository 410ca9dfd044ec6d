package rediscmd

import (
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

func getrange(name string, args [][]byte) (Plan, error) {
	part, err := ParseRange(args[1], args[2])
	if err != nil {
		return Plan{}, err
	}
	return single(name, program.Step{Op: program.OpGet, Key: string(args[0])}, func(r *program.Result) Value {
		return bulk(part.Of(replyValue(r).Bytes))
	})
}

func set(name string, args [][]byte) (Plan, error) {
	o, err := ParseSet(args[2:])
	if err != nil {
		return Plan{}, err
	}
	step := program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1], If: o.If, Expiry: o.Expiry, KeepSession: o.Expiry.Kind == program.Keep}
	if o.If == program.IfAbsent {
		step.LockIndex = program.NXMark
	}
	if o.Get {
		step.Return = program.ReturnOld
		return single(name, step, replyValue)
	}
	return single(name, step, func(r *program.Result) Value {
		if r.Status == program.Unmet {
			return Value{}
		}
		return replyOK(r)
	})
}

// setex translates SETEX and PSETEX.
func setex(name string, args [][]byte) (Plan, error) {
	expiry, err := ParseSetex(name, args[1])
	if err != nil {
		return Plan{}, err
	}
	return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[2], Expiry: expiry}, replyOK)
}

func setnx(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1], If: program.IfAbsent, LockIndex: program.NXMark}, replyDone)
}

func getset(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpSet, Key: string(args[0]), Value: args[1], Return: program.ReturnOld}, replyValue)
}

func getdel(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpDelete, Key: string(args[0]), Return: program.ReturnOld}, replyValue)
}

func getex(name string, args [][]byte) (Plan, error) {
	if len(args) == 1 {
		return get(name, args)
	}
	expiry, err := ParseGetex(args[1:])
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
		return Plan{}, ArityError(name)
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
	return func(name string, args [][]byte) (Plan, error) {
		n, err := ParseIncrement(sign, args[1:])
		if err != nil {
			return Plan{}, err
		}
		return single(name, program.Step{Op: program.OpAdd, Key: string(args[0]), N: n}, replyNumber)
	}
}

func incrByFloat(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpAddFloat, Key: string(args[0]), Value: args[1], Return: program.ReturnNew}, replyValue)
}
