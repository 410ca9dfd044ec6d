//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/jepsen/history"
)

// The operations of the redis workload. They are the ways to send commands atomically.
const (
	redisSingle = "command"
	redisMulti  = "multi"
	redisWatch  = "watch" // the first command reads under WATCH, and MULTI holds the others
	redisScript = "script"
)

// runCommands is a script that executes each of its arguments as a command.
const runCommands = `local replies = {}
for i, command in ipairs(ARGV) do
  local words = {}
  for word in string.gmatch(command, "%S+") do words[#words + 1] = word end
  replies[i] = redis.call(unpack(words))
end
return replies`

// redisStrong returns a workload in which groups of clients, spread over the nodes,
// read and change a pair of keys through the Redis endpoint.
func redisStrong() Workload {
	return Workload{
		Name:   "redis",
		About:  "Redis commands, MULTI blocks and scripts on a strong keyspace are atomic and linearizable",
		Strong: true,
		Redis:  true,
		Run: func(ctx context.Context, s *Site) error {
			clients := s.redisClients()
			defer clients.close()
			groups := make([]registerGroup, (s.Clients*len(s.Nodes)+registerClients-1)/registerClients)
			mustRead := make([]bool, s.Clients*len(s.Nodes)) // spares the checker a run of indeterminate writes
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				g := &groups[id/registerClients]
				pair := fmt.Sprintf("r/%d/%d/", id/registerClients, g.next())
				name, commands := randomRedisOp(pair, rng)
				if mustRead[id] {
					name, commands = redisSingle, []redisCommand{getBoth(pair)}
				}
				outcome := s.record(ctx, history.Op{Client: id, Node: at.String(), Name: name, Key: pair}, commands, func() (any, history.Outcome, error) {
					replies, err := sendAtomically(ctx, clients[at], name, pair, commands)
					return replies, redisOutcome(err), err
				})
				g.note(outcome)
				mustRead[id] = outcome != history.OK
			})
			return nil
		},
		Check: checkRedisStrong,
	}
}

// getBoth returns the command that reads both keys with the given prefix.
func getBoth(pair string) redisCommand { return redisCommand("MGET " + pair + "a " + pair + "b") }

// randomRedisOp returns the name and the commands of an operation on a pair of keys.
func randomRedisOp(pair string, rng *rand.Rand) (name string, commands []redisCommand) {
	command := func() redisCommand {
		key, n := pair+string(rune('a'+rng.IntN(2))), rng.Int64N(1<<30)
		return [...]redisCommand{
			getBoth(pair),
			redisCommand("GET " + key),
			redisCommand("DEL " + key),
			redisCommand("INCR " + key),
			redisCommand(fmt.Sprint("INCRBY ", key, " ", n)),
			redisCommand(fmt.Sprint("SET ", key, " ", n)),
			redisCommand(fmt.Sprint("SETNX ", key, " ", n)),
			redisCommand(fmt.Sprint("MSET ", pair, "a ", n, " ", pair, "b ", n)),
		}[rng.IntN(8)]
	}
	switch name = [...]string{redisSingle, redisSingle, redisMulti, redisWatch, redisScript}[rng.IntN(5)]; name {
	case redisSingle:
		return name, []redisCommand{command()}
	case redisWatch:
		return name, []redisCommand{getBoth(pair), command()}
	}
	return name, []redisCommand{command(), command(), command()}
}

// sendAtomically sends commands in the way that name says, and returns their replies.
func sendAtomically(ctx context.Context, c *goredis.Client, name, pair string, commands []redisCommand) (replies []string, err error) {
	add := func(reply any, err error) error {
		text, err := redisText(reply, err)
		replies = append(replies, text)
		return err
	}
	multi := func(c goredis.Cmdable, commands []redisCommand) error {
		p := c.TxPipeline()
		var results []*goredis.Cmd
		for _, command := range commands {
			results = append(results, p.Do(ctx, command.args()...))
		}
		if _, err := p.Exec(ctx); err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		for _, r := range results {
			if err := add(r.Result()); err != nil {
				return err
			}
		}
		return nil
	}
	switch name {
	case redisMulti:
		err = multi(c, commands)
	case redisWatch:
		sent := false
		err = c.Watch(ctx, func(tx *goredis.Tx) error {
			read := goredis.NewCmd(ctx, commands[0].args()...)
			if err := tx.Process(ctx, read); err != nil {
				return err
			}
			sent = true
			return errors.Join(add(read.Result()), multi(tx, commands[1:]))
		}, pair+"a", pair+"b")
		if err != nil && !sent {
			err = noEffect{err}
		}
	case redisScript:
		var args, results []any
		for _, command := range commands {
			args = append(args, string(command))
		}
		results, err = c.Eval(ctx, runCommands, []string{pair + "a", pair + "b"}, args...).Slice()
		for _, r := range results {
			err = errors.Join(err, add(r, nil))
		}
	default:
		if err = add(c.Do(ctx, commands[0].args()...).Result()); err != nil && strings.Contains(string(commands[0]), "GET ") {
			err = noEffect{err}
		}
	}
	return replies, err
}
