package redis

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/endpoint/redis/script"
)

// errNoScript makes clients send the script's source. They match on its text.
var errNoScript = &rediscmd.Error{Code: "NOSCRIPT", Text: "No matching script. Please use EVAL."}

// isEval reports whether cmd is EVAL, EVALSHA or one of their read-only forms.
func (cmd *command) isEval() bool { return strings.HasPrefix(cmd.name, "eval") }

// eval implements EVAL script numkeys [key ...] [arg ...] and its variants.
func eval(c *conn, args [][]byte) {
	call, err := c.parseEval(args)
	var replies []rediscmd.Value
	if err == nil {
		replies, err = c.runScripts([]script.Command{call}, watchList{})
	}
	if err != nil {
		c.replyErr(err)
		return
	}
	c.out.value(replies[0])
}

// parseEval parses EVAL or one of its variants, and compiles or looks up the script.
func (c *conn) parseEval(args [][]byte) (call script.Command, err error) {
	if err := c.api.RequireAnyPermission(); err != nil { // do not compile for unauthenticated clients
		return call, err
	}
	keys, err := strconv.Atoi(string(args[2]))
	switch {
	case err != nil:
		return call, rediscmd.ErrNotInteger
	case keys < 0:
		return call, errorf("Number of keys can't be negative")
	case keys > len(args)-3:
		return call, errorf("Number of keys can't be greater than number of args")
	}
	call.Keys, call.Args = args[3:3+keys], args[3+keys:]
	name, readOnly := strings.CutSuffix(c.server.lookup(args[0]).name, "_ro")
	if call.ReadOnly = readOnly; name == "eval" {
		call.Script, err = c.server.scripts.Compile(c.context(), c.api, c.keyspace, string(args[1]))
	} else if call.Script, err = c.findScript(args[1]); call.Script == nil && err == nil {
		err = errNoScript
	}
	return call, err
}

func (c *conn) findScript(digest []byte) (*lua.Script, error) {
	return c.server.scripts.Find(c.context(), c.api, c.keyspace, string(digest))
}

// runScripts executes commands atomically. For CLIENT TRACKING, a script counts as reading
// and writing the keys that it declares.
func (c *conn) runScripts(commands []script.Command, watched watchList) ([]rediscmd.Value, error) {
	declared := [][]byte{nil} // the arguments of a command that takes only keys
	if c.tracking != nil {
		for _, call := range commands {
			declared = append(declared, call.Keys...)
		}
	}
	if len(declared) > 1 {
		if err := c.track(c.server.commands["mget"], declared); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(commands, func(call script.Command) bool { return !call.ReadOnly }) {
			defer c.invalidateWritten(c.server.commands["del"], declared)
		}
	}
	return c.server.scripts.Run(c.context(), script.Request{Client: c.api, Keyspace: c.keyspace, Commands: commands, Watched: watched.guards, Lenient: c.server.opts.LenientScripts})
}

// hasScript reports whether the commands of a MULTI block include a script.
func (c *conn) hasScript(queue [][][]byte) bool {
	return slices.ContainsFunc(queue, func(args [][]byte) bool { return c.server.lookup(args[0]).isEval() })
}

// execWithScripts executes a MULTI block that includes scripts, as one transaction.
func (c *conn) execWithScripts(queue [][][]byte, watched watchList) error {
	var commands []script.Command
	rejected := make([]error, len(queue)) // as in Redis, an invalid call of a script fails only itself
	for i, args := range queue {
		cmd := c.server.lookup(args[0])
		if err := errors.Join(checkInStrongMulti(cmd), c.prepare(cmd, args)); err != nil {
			return err
		}
		switch {
		case cmd.isEval():
			switch call, err := c.parseEval(args); {
			case err == nil:
				commands = append(commands, call)
			case errors.As(err, new(*rediscmd.Error)), errors.As(err, new(script.CompileError)):
				rejected[i] = err
			default:
				return err
			}
		case rediscmd.Supports(cmd.name):
			commands = append(commands, script.Command{Args: args})
		}
	}
	replies, err := c.runScripts(commands, watched)
	if errors.Is(err, script.ErrWatchedKeyChanged) {
		c.out.nullArray()
		return nil
	} else if err != nil {
		return err
	}
	c.replyToExec(queue, func(i int, cmd *command) {
		switch {
		case rejected[i] != nil:
			c.replyErr(rejected[i])
		case cmd.isEval(), rediscmd.Supports(cmd.name):
			c.out.value(replies[0])
			replies = replies[1:]
		default:
			cmd.do(c, queue[i])
		}
	})
	return nil
}

// scriptCommand implements SCRIPT LOAD, EXISTS, FLUSH and KILL.
func scriptCommand(c *conn, args [][]byte) {
	err := c.api.RequireAnyPermission()
	switch sub, args := strings.ToLower(string(args[1])), args[2:]; {
	case err != nil:
	case sub == "load" && len(args) == 1:
		var loaded *lua.Script
		if loaded, err = c.server.scripts.Load(c.context(), c.api, c.keyspace, string(args[0])); err == nil {
			c.out.text(loaded.Digest)
		}
	case sub == "exists" && len(args) > 0:
		err = c.scriptExists(args)
	case sub == "flush" && rediscmd.CheckFlushMode(args) == nil:
		if err = c.server.scripts.Flush(c.context(), c.api, c.keyspace); err == nil {
			c.out.ok()
		}
	case sub == "kill" && len(args) == 0:
		err = &rediscmd.Error{Code: "NOTBUSY", Text: "No script is blocking the server: meshkv stops each script at its time limit"}
	default:
		err = errorf("unknown subcommand or wrong number of arguments for SCRIPT %.40q: use LOAD script, EXISTS sha1 ..., or FLUSH [SYNC | ASYNC]", sub)
	}
	if err != nil {
		c.replyErr(err)
	}
}

func (c *conn) scriptExists(digests [][]byte) error {
	exists := make([]bool, len(digests))
	for i, digest := range digests {
		found, err := c.findScript(digest)
		if err != nil {
			return err
		}
		exists[i] = found != nil
	}
	c.out.array(len(exists))
	for _, yes := range exists {
		c.out.boolean(yes)
	}
	return nil
}
