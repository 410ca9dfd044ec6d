package redis_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A step is a command and Redis's reply, as formatted by text. If meshkv deliberately
// replies differently, ours is a prefix of its reply.
type step struct{ command, want, ours string }

// scenarios are typical Redis command sequences. Each uses its own keys.
var scenarios = []struct {
	name  string
	steps []step
}{
	{"strings", []step{
		{"SET s:a one", "OK", ""},
		{"GET s:a", "one", ""},
		{"GET s:none", "nil", ""},
		{"STRLEN s:a", "3", ""},
		{"STRLEN s:none", "0", ""},
		{"GETRANGE s:a 1 -1", "ne", ""},
		{"GETRANGE s:a 5 9", "", ""},
		{"GETRANGE s:a 0 -100", "o", ""},
		{"GETRANGE s:a -5 -6", "", ""},
		{"GETRANGE s:none 0 -1", "", ""},
		{"SET s:a two GET", "one", ""},
		{"GETSET s:a three", "two", ""},
		{"GETDEL s:a", "three", ""},
		{"GETDEL s:a", "nil", ""},
		{"MSET s:b 1 s:c 2 s:b 3", "OK", ""},
		{"MGET s:b s:none s:c", "[3 nil 2]", ""},
		{"MSET s:b", "ERR wrong number of arguments for 'mset' command", ""},
		{"EXISTS s:b s:c s:none s:b", "3", ""},
		{"DEL s:b s:none", "1", ""},
		{"UNLINK s:c", "1", ""},
		{"TYPE s:c", "none", ""},
		{"SET s:a v EX 0", "ERR invalid expire time in 'set' command", ""},
		{"SET s:a v EX", "ERR syntax error", ""},
		{"SET s:a v BOGUS", "ERR syntax error", ""},
		{"SET s:a v EX 10 PX 10", "ERR syntax error", ""},
		{"SET s:a v EX ten BOGUS", "ERR syntax error", ""},
		{"SET s:a v EX ten", "ERR value is not an integer or out of range", ""},
		{"GET", "ERR wrong number of arguments for 'get' command", ""},
	}},
	{"conditions", []step{
		{"SET c:a 1 NX", "OK", "ERR SET with NX or XX needs a strong keyspace"},
		{"SETNX c:b 1", "1", "ERR SETNX needs a strong keyspace"},
		{"APPEND c:b 1", "2", "ERR APPEND needs a strong keyspace"},
		{"WATCH c:a", "OK", "ERR WATCH needs a strong keyspace"},
		{"UNWATCH", "OK", ""},
	}},
	{"time to live", []step{
		{"SET t:a v EX 100", "OK", ""},
		{"TTL t:a", "100", ""},
		{"SET t:a w KEEPTTL", "OK", ""},
		{"TTL t:a", "100", ""},
		{"GETEX t:a PERSIST", "w", ""},
		{"TTL t:a", "-1", ""},
		{"TTL t:none", "-2", ""},
		{"EXPIRE t:a 50", "1", ""},
		{"TTL t:a", "50", ""},
		{"PERSIST t:a", "1", ""},
		{"PERSIST t:a", "0", ""},
		{"GETEX t:a EX 70", "w", ""},
		{"TTL t:a", "70", ""},
		{"SET t:a w EX 10 EX 80", "OK", ""},
		{"TTL t:a", "80", ""},
		{"GETEX t:a KEEPTTL", "ERR syntax error", ""},
		{"SETEX t:a 60 x", "OK", ""},
		{"PSETEX t:a 90000 x", "OK", ""},
		{"TTL t:a", "90", ""},
		{"SETEX t:a 0 x", "ERR invalid expire time in 'setex' command", ""},
		{"EXPIREAT t:a 4102444800", "1", ""},
		{"EXPIRETIME t:a", "4102444800", ""},
		{"PEXPIREAT t:a 4102444800600", "1", ""},
		{"EXPIRETIME t:a", "4102444801", ""},
		{"EXPIRE t:a 10000000000", "1", ""},
		{"EXPIREAT t:a 253402300799", "1", ""},
		{"EXPIREAT t:a 9000000000", "1", ""},
		{"EXPIRETIME t:a", "9000000000", ""},
		{"EXPIRE t:a -1", "1", ""},
		{"EXISTS t:a", "0", ""},
		{"EXPIRE t:a 10", "0", ""},
		{"SADD t:s x y", "2", ""},
		{"EXPIRE t:s 40", "1", ""},
		{"SADD t:s z", "1", ""},
		{"TTL t:s", "40", ""},
		{"SCARD t:s", "3", ""},
		{"PERSIST t:s", "1", ""},
		{"TTL t:s", "-1", ""},
		{"HSET t:h f v", "1", ""},
		{"EXPIRE t:h 40", "1", ""},
		{"HGET t:h f", "v", ""},
		{"TTL t:h", "40", ""},
	}},
	{"counters", []step{
		{"INCR n:a", "1", ""},
		{"INCRBY n:a 10", "11", ""},
		{"DECR n:a", "10", ""},
		{"DECRBY n:a 4", "6", ""},
		{"GET n:a", "6", ""},
		{"TYPE n:a", "string", ""},
		{"STRLEN n:a", "1", ""},
		{"MGET n:a", "[6]", ""},
		{"SET n:a 100", "OK", ""},
		{"INCR n:a", "101", ""},
		{"SET n:b 5", "OK", ""},
		{"INCR n:b", "6", ""},
		{"GET n:b", "6", ""},
		{"SET n:b text", "OK", ""},
		{"GET n:b", "text", ""},
		{"INCR n:b", "ERR value is not an integer or out of range", ""},
		{"SET n:b 007", "OK", ""},
		{"INCR n:b", "ERR value is not an integer or out of range", ""},
		{"SET n:c 9223372036854775807", "OK", ""},
		{"INCR n:c", "ERR increment or decrement would overflow", ""},
		{"INCRBY n:a x", "ERR value is not an integer or out of range", ""},
		{"DECRBY n:a -9223372036854775808", "ERR decrement would overflow", ""},
		{"DEL n:a", "1", ""},
		{"EXISTS n:a", "0", ""},
		{"INCR n:a", "1", ""},
	}},
	{"conditional expiry", []step{
		{"SET o:a v", "OK", ""},
		{"EXPIRE o:a 100 XX", "0", ""},
		{"EXPIRE o:a 100 GT", "0", ""},
		{"EXPIRE o:a 100 NX", "1", ""},
		{"EXPIRE o:a 200 NX", "0", ""},
		{"EXPIRE o:a 50 GT", "0", ""},
		{"EXPIRE o:a 200 XX GT", "1", ""},
		{"EXPIRE o:a 300 LT", "0", ""},
		{"EXPIRE o:a 50 LT", "1", ""},
		{"TTL o:a", "50", ""},
		{"EXPIRE o:a 50 NX GT", "ERR NX and XX, GT or LT options at the same time are not compatible", ""},
		{"EXPIRE o:a 50 GT LT", "ERR GT and LT options at the same time are not compatible", ""},
		{"EXPIRE o:a 50 BOGUS", "ERR Unsupported option BOGUS", ""},
		{"EXPIRE o:a 50 " + strings.Repeat("x", 200), "ERR Unsupported option " + strings.Repeat("x", 200), ""},
	}},
	{"numbers that expire", []step{
		{"INCR l:a", "1", ""},
		{"EXPIRE l:a 60", "1", ""},
		{"TTL l:a", "60", ""},
		{"INCR l:a", "2", ""},
		{"INCRBY l:a 5", "7", ""},
		{"TTL l:a", "60", ""},
		{"GET l:a", "7", ""},
		{"EXPIRE l:a 90", "1", ""},
		{"DECR l:a", "6", ""},
		{"TTL l:a", "90", ""},
		{"PERSIST l:a", "1", ""},
		{"INCR l:a", "7", ""},
		{"TTL l:a", "-1", ""},
		{"EXPIRE l:a -1", "1", ""},
		{"INCR l:a", "1", ""},
		{"SET l:b 5 EX 60", "OK", ""},
		{"INCR l:b", "6", ""},
		{"TTL l:b", "60", ""},
	}},
	{"types", []step{
		{"SADD w:s x", "1", ""},
		{"GET w:s", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"INCR w:s", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"HSET w:s f v", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"HGETALL w:s", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"HLEN w:s", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"MGET w:s", "[nil]", ""},
		{"SET w:s text", "OK", ""},
		{"GET w:s", "text", ""},
		{"SADD w:s x", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"SMEMBERS w:s", "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
		{"SADD w:t x", "1", ""},
		{"MSET w:t a w:u b", "OK", ""},
		{"MGET w:t w:u", "[a b]", ""},
	}},
	{"sets", []step{
		{"SADD e:a x y x", "2", ""},
		{"SADD e:a y z", "1", ""},
		{"SMEMBERS e:a", "{x y z}", ""},
		{"SISMEMBER e:a x", "1", ""},
		{"SISMEMBER e:a q", "0", ""},
		{"SMISMEMBER e:a x q z", "[1 0 1]", ""},
		{"SCARD e:a", "3", ""},
		{"SCARD e:none", "0", ""},
		{"SADD e:b y z w", "3", ""},
		{"SINTER e:a e:b", "{y z}", ""},
		{"SUNION e:a e:b", "{w x y z}", ""},
		{"SDIFF e:a e:b", "{x}", ""},
		{"SDIFF e:none e:b", "{}", ""},
		{"SSCAN e:a 0 MATCH [xy]", "[0 [x y]]", ""},
		{"SREM e:a x q", "1", ""},
		{"SREM e:a y z", "2", ""},
		{"EXISTS e:a", "0", ""},
		{"SMEMBERS e:a", "{}", ""},
		{"SRANDMEMBER e:a", "nil", ""},
		{"SRANDMEMBER e:a 3", "[]", ""},
		{"TYPE e:b", "set", ""},
	}},
	{"hashes", []step{
		{"HSET h:a f 1 g 2", "2", ""},
		{"HSET h:a f 3 h 4", "1", ""},
		{"HMSET h:a i 5", "OK", ""},
		{"HGET h:a f", "3", ""},
		{"HGET h:a none", "nil", ""},
		{"HMGET h:a g none", "[2 nil]", ""},
		{"HGETALL h:a", "map[f:3 g:2 h:4 i:5]", ""},
		{"HLEN h:a", "4", ""},
		{"HEXISTS h:a f", "1", ""},
		{"HSTRLEN h:a f", "1", ""},
		{"HDEL h:a f none", "1", ""},
		{"HKEYS h:a", "{g h i}", ""},
		{"HVALS h:a", "{2 4 5}", ""},
		{"HSCAN h:a 0 MATCH g", "[0 [g 2]]", ""},
		{"TYPE h:a", "hash", ""},
		{"HSET h:a f", "ERR wrong number of arguments for 'hset' command", ""},
		{"HINCRBY h:a g 1", "3", "ERR HINCRBY is not served"},
	}},
	{"transactions", []step{
		{"EXEC", "ERR EXEC without MULTI", ""},
		{"MULTI", "OK", ""},
		{"SET x:a 1", "QUEUED", ""},
		{"INCR x:a", "QUEUED", ""},
		{"GET x:a", "QUEUED", ""},
		{"EXEC", "[OK 2 2]", ""},
		{"MULTI", "OK", ""},
		{"SET x:a 5", "QUEUED", ""},
		{"DISCARD", "OK", ""},
		{"GET x:a", "2", ""},
		{"MULTI", "OK", ""},
		{"GET", "ERR wrong number of arguments for 'get' command", ""},
		{"EXEC", "EXECABORT Transaction discarded because of previous errors.", ""},
	}},
	{"databases", []step{
		{"SET d:a zero", "OK", ""},
		{"SELECT 3", "OK", ""},
		{"GET d:a", "nil", ""},
		{"DBSIZE", "0", ""},
		{"RANDOMKEY", "nil", ""},
		{"SET d:a three", "OK", ""},
		{"DBSIZE", "1", ""},
		{"RANDOMKEY", "d:a", ""},
		{"KEYS d:*", "[d:a]", ""},
		{"SCAN 0 MATCH d:? COUNT 100", "[0 [d:a]]", ""},
		{"SCAN 0 TYPE hash COUNT 100", "[0 []]", ""},
		{"SCAN x", "ERR invalid cursor", ""},
		{"FLUSHDB NOW", "ERR syntax error", ""},
		{"FLUSHDB", "OK", ""},
		{"DBSIZE", "0", ""},
		{"SELECT 0", "OK", ""},
		{"GET d:a", "zero", ""},
		{"SELECT 16", "ERR DB index is out of range", ""},
	}},
	{"the connection", []step{
		{"PING", "PONG", ""},
		{"PING hello", "hello", ""},
		{"ECHO hello", "hello", ""},
		{"CLIENT SETNAME me", "OK", ""},
		{"CLIENT GETNAME", "me", ""},
		{"CLIENT SETINFO LIB-NAME lib", "OK", ""},
		{"CONFIG SET notify-keyspace-events KEA", "OK", ""},
		{"CONFIG GET notify-keyspace-events", "map[notify-keyspace-events:AKE]", "map[notify-keyspace-events:KEA]"},
		{"CONFIG GET databases", "map[databases:16]", ""},
		{"LPUSH l x", "1", "ERR LPUSH is not served: meshkv has no lists"},
		{"BOGUS a b", "ERR unknown command 'BOGUS', with args beginning with: 'a' 'b' ", `ERR unknown command "bogus"`},
		{"HELLO 4", "NOPROTO unsupported protocol version", ""},
	}},
}

// A doer is a go-redis client, or one of its connections.
type doer interface {
	Do(context.Context, ...any) *goredis.Cmd
}

// send splits a command at its spaces and sends it. It returns the reply as text formats
// it, and the error that the reply stands for.
func send(ctx context.Context, c doer, command string) (string, error) {
	var args []any
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	v, err := c.Do(ctx, args...).Result()
	return text(command, v, err), err
}

// text formats a reply for comparison. It sorts sets, which have no order.
func text(command string, v any, err error) string {
	var own goredis.Error
	switch {
	case errors.Is(err, goredis.Nil):
		return "nil"
	case errors.As(err, &own):
		return own.Error()
	case err != nil:
		return "broken: " + err.Error()
	}
	name, _, _ := strings.Cut(command, " ")
	if all, ok := v.([]any); ok && slices.Contains([]string{"SMEMBERS", "SINTER", "SUNION", "SDIFF", "HKEYS", "HVALS"}, name) {
		words := make([]string, len(all))
		for i := range all {
			words[i] = fmt.Sprint(all[i])
		}
		slices.Sort(words)
		return "{" + strings.Join(words, " ") + "}"
	}
	return strings.ReplaceAll(fmt.Sprint(v), "<nil>", "nil")
}

// isLeft reports whether the TTL got equals want, allowing for the time that has
// passed.
func isLeft(got, want string, passed time.Duration) bool {
	has, err := strconv.Atoi(got)
	had, err2 := strconv.Atoi(want)
	return err == nil && err2 == nil && 0 < has && has <= had && had-has <= 1+int(passed.Seconds())
}

// play sends the steps of all scenarios over one connection.
func play(t *testing.T, addr address, wants func(s step) (want string, whole bool)) {
	c := dial(t, addr).Conn()
	defer c.Close()
	for _, s := range scenarios {
		begun := time.Now()
		for _, step := range s.steps {
			got, _ := send(t.Context(), c, step.command)
			want, whole := wants(step)
			if strings.HasPrefix(step.command, "TTL ") && isLeft(got, want, time.Since(begun)) {
				continue
			}
			if got != want && (whole || !strings.HasPrefix(got, want)) {
				t.Errorf("%s: %s: got %q, want %q", s.name, step.command, got, want)
			}
		}
	}
}

func TestScenarios(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		addr := serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{})
		play(t, addr, func(s step) (string, bool) {
			if s.ours != "" {
				return s.ours, false
			}
			return s.want, true
		})
	})
}
