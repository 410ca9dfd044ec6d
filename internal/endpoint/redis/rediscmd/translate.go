// Package rediscmd translates Redis commands into the steps of an atomic program on a
// strong keyspace, and the results of those steps into replies.
//
// The package is pure. A single command, a command in a MULTI block and a command that a
// script calls all use the same [Plan], and so behave alike. Eventual keyspaces execute no
// programs, but share the parsers of the arguments, such as [ParseSet], and their errors.
package rediscmd

import (
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// A Plan is the translation of one command.
type Plan struct {
	// Steps alias the command's arguments. They never abort a program or skip steps of
	// another plan, so the steps of several plans can be concatenated.
	Steps []program.Step
	Write bool // whether the command may write
	// Reply returns the reply, given one result per step and program.Outcome.Now.
	Reply func(results []program.Result, now int64) Value
}

// A translator returns the plan of a command whose number of arguments is valid. The name
// is in lower case, and args does not include it.
type translator func(name string, args [][]byte) (Plan, error)

// commands lists the commands by name. The arity counts the name, and -N means at least N.
// The table is never modified.
var commands = map[string]struct {
	arity     int
	translate translator
}{
	"get": {2, get}, "mget": {-2, mget}, "strlen": {2, strlen}, "getrange": {4, getrange},
	"set": {-3, set}, "setex": {4, setex}, "psetex": {4, setex}, "setnx": {3, setnx},
	"getset": {3, getset}, "getdel": {2, getdel}, "getex": {-2, getex}, "append": {3, appendTo},
	"mset": {-3, mset}, "msetnx": {-3, msetnx},
	"incr": {2, incr(1)}, "decr": {2, incr(-1)}, "incrby": {3, incr(1)}, "decrby": {3, incr(-1)}, "incrbyfloat": {3, incrByFloat},

	"del": {-2, total(program.OpDelete)}, "unlink": {-2, total(program.OpDelete)},
	"exists": {-2, total(program.OpCount)}, "touch": {-2, total(program.OpCount)},
	"type": {2, typeOf}, "keys": {2, keys}, "dbsize": {1, dbsize}, "flushdb": {-1, flushdb},

	"expire": {-3, expire}, "pexpire": {-3, expire}, "expireat": {-3, expire}, "pexpireat": {-3, expire},
	"ttl": {2, ttl}, "pttl": {2, ttl}, "expiretime": {2, ttl}, "pexpiretime": {2, ttl}, "persist": {2, persist},

	"time": {1, timeOf}, "ping": {-1, echo}, "echo": {2, echo},
}

// Supports reports whether Translate knows the command, whose name must be in lower case.
func Supports(name string) bool {
	_, known := commands[name]
	return known
}

// Translate returns the plan of a command. The first argument is the command's name. The
// error is an *Error.
func Translate(args [][]byte) (Plan, error) {
	name := strings.ToLower(string(args[0]))
	cmd, known := commands[name]
	switch {
	case !known:
		return Plan{}, unknownCommand(name)
	case cmd.arity >= 0 && len(args) != cmd.arity, len(args) < -cmd.arity:
		return Plan{}, ArityError(name)
	}
	p, err := cmd.translate(name, args[1:])
	if err != nil {
		return Plan{}, err
	}
	for i := range p.Steps {
		// Reject an invalid step here, where it fails only its own command.
		s := &p.Steps[i]
		if s.End == "" && (s.Key == "" || len(s.Key) > program.MaxKey) { // as in an eventual keyspace, except for the limit
			return Plan{}, Refusalf("%v: a key must be 1 to %d bytes, got %d", client.ErrBadRequest, program.MaxKey, len(s.Key))
		}
		if err := s.Check(); err != nil {
			return Plan{}, Refusalf("%v", err)
		}
		p.Write = p.Write || s.Writes()
	}
	return p, nil
}

// single returns the plan of a command with one step. If the step fails for any reason
// other than an unmet condition, the reply is an error, and reply is not called.
func single(name string, step program.Step, reply func(r *program.Result) Value) (Plan, error) {
	return Plan{Steps: []program.Step{step}, Reply: func(results []program.Result, _ int64) Value {
		if err := stepError(name, step.Op, results[0].Status); err != nil {
			return ErrorValue(err)
		}
		return reply(&results[0])
	}}, nil
}

// stepError returns the error for the status of a step, or nil if it has none.
func stepError(name string, op program.Op, s program.Status) error {
	switch {
	case s == program.OK, s == program.Unmet:
		return nil
	case s == program.NotInteger:
		return ErrNotInteger
	case s == program.NotFloat:
		return Errorf("value is not a valid float")
	case s != program.Overflow:
		return statusRefusal(s)
	case op == program.OpAdd:
		return ErrOverflow
	case op == program.OpAddFloat:
		return Errorf("increment would produce NaN or Infinity")
	}
	return ExpireTimeError(name)
}

// Replies that many commands share.

func replyOK(*program.Result) Value       { return status("OK") }
func replyNumber(r *program.Result) Value { return integer(r.N) }
func replyDone(r *program.Result) Value   { return boolean(r.Status == program.OK) }

func replyValue(r *program.Result) Value {
	if len(r.Entries) == 0 {
		return Value{}
	}
	return bulk(r.Entries[0].Value)
}

// timeOf translates TIME. It reports the clock that decides when keys expire.
func timeOf(string, [][]byte) (Plan, error) {
	return Plan{Reply: func(_ []program.Result, now int64) Value {
		return Value{Kind: Array, Items: []Value{bulk(strconv.AppendInt(nil, now/1000, 10)), bulk(strconv.AppendInt(nil, now%1000*1000, 10))}}
	}}, nil
}

// echo translates ECHO and PING.
func echo(name string, args [][]byte) (Plan, error) {
	v := status("PONG")
	switch {
	case len(args) > 1:
		return Plan{}, ArityError(name)
	case len(args) == 1:
		v = bulk(args[0])
	}
	return Plan{Reply: func([]program.Result, int64) Value { return v }}, nil
}
