package redis

import (
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// newCommands returns the supported commands by name. docs/redis/commands.md lists them.
func newCommands() map[string]*command {
	all := make(map[string]*command)
	for _, cmd := range []*command{
		{name: "get", arity: 2, keys: oneKey, do: get},
		{name: "set", arity: -3, keys: oneKey, write: true, do: set},
		{name: "setex", arity: 4, keys: oneKey, write: true, do: setex},
		{name: "psetex", arity: 4, keys: oneKey, write: true, do: setex},
		{name: "setnx", arity: 3, keys: oneKey, write: true, do: strongOnly},
		{name: "getset", arity: 3, keys: oneKey, write: true, do: getset},
		{name: "getdel", arity: 2, keys: oneKey, write: true, do: getdel},
		{name: "getex", arity: -2, keys: oneKey, write: true, do: getex},
		{name: "append", arity: 3, keys: oneKey, write: true, do: strongOnly},
		{name: "strlen", arity: 2, keys: oneKey, do: strlen},
		{name: "getrange", arity: 4, keys: oneKey, do: getrange},
		{name: "mget", arity: -2, keys: allKeys, do: mget},
		{name: "mset", arity: -3, keys: pairs, write: true, do: mset},
		{name: "msetnx", arity: -3, keys: pairs, write: true, do: strongOnly},
		{name: "incr", arity: 2, keys: oneKey, write: true, do: incr(1)},
		{name: "decr", arity: 2, keys: oneKey, write: true, do: incr(-1)},
		{name: "incrby", arity: 3, keys: oneKey, write: true, do: incr(1)},
		{name: "decrby", arity: 3, keys: oneKey, write: true, do: incr(-1)},
		{name: "incrbyfloat", arity: 3, keys: oneKey, write: true, do: strongOnly},

		{name: "del", arity: -2, keys: allKeys, write: true, do: del},
		{name: "unlink", arity: -2, keys: allKeys, write: true, do: del},
		{name: "exists", arity: -2, keys: allKeys, do: exists},
		{name: "touch", arity: -2, keys: allKeys, do: exists},
		{name: "type", arity: 2, keys: oneKey, do: typeOf},
		{name: "expire", arity: -3, keys: oneKey, write: true, do: expire},
		{name: "pexpire", arity: -3, keys: oneKey, write: true, do: expire},
		{name: "expireat", arity: -3, keys: oneKey, write: true, do: expire},
		{name: "pexpireat", arity: -3, keys: oneKey, write: true, do: expire},
		{name: "persist", arity: 2, keys: oneKey, write: true, do: persist},
		{name: "ttl", arity: 2, keys: oneKey, do: ttl},
		{name: "pttl", arity: 2, keys: oneKey, do: ttl},
		{name: "expiretime", arity: 2, keys: oneKey, do: ttl},
		{name: "pexpiretime", arity: 2, keys: oneKey, do: ttl},
		{name: "keys", arity: 2, scans: true, do: keysLike, strong: keysStrong},
		{name: "scan", arity: -2, scans: true, do: scan},
		{name: "dbsize", arity: 1, scans: true, do: dbsize, strong: dbsizeStrong},
		{name: "randomkey", arity: 1, scans: true, do: randomkey},
		{name: "flushdb", arity: -1, write: true, do: flushdb},
		{name: "flushall", arity: -1, write: true, notInMulti: true, do: flushall},
		{name: "memory", arity: -2, keys: keySpec{2, 2, 1}, do: memory},

		{name: "sadd", arity: -3, keys: oneKey, write: true, do: sadd},
		{name: "srem", arity: -3, keys: oneKey, write: true, do: srem},
		{name: "smembers", arity: 2, keys: oneKey, do: smembers},
		{name: "sismember", arity: 3, keys: oneKey, do: sismember},
		{name: "smismember", arity: -3, keys: oneKey, do: smismember},
		{name: "scard", arity: 2, keys: oneKey, do: size(client.TypeSet)},
		{name: "srandmember", arity: -2, keys: oneKey, do: srandmember},
		{name: "sscan", arity: -3, keys: oneKey, do: scanElements(client.TypeSet)},
		{name: "sinter", arity: -2, keys: allKeys, do: sinter},
		{name: "sunion", arity: -2, keys: allKeys, do: sunion},
		{name: "sdiff", arity: -2, keys: allKeys, do: sdiff},

		{name: "hset", arity: -4, keys: oneKey, write: true, do: hset},
		{name: "hmset", arity: -4, keys: oneKey, write: true, do: hset},
		{name: "hget", arity: 3, keys: oneKey, do: hget},
		{name: "hmget", arity: -3, keys: oneKey, do: hmget},
		{name: "hgetall", arity: 2, keys: oneKey, do: hgetall},
		{name: "hdel", arity: -3, keys: oneKey, write: true, do: hdel},
		{name: "hexists", arity: 3, keys: oneKey, do: hexists},
		{name: "hlen", arity: 2, keys: oneKey, do: size(client.TypeMap)},
		{name: "hkeys", arity: 2, keys: oneKey, do: hkeys},
		{name: "hvals", arity: 2, keys: oneKey, do: hvals},
		{name: "hstrlen", arity: 3, keys: oneKey, do: hstrlen},
		{name: "hscan", arity: -3, keys: oneKey, do: scanElements(client.TypeMap)},

		{name: "eval", arity: -3, write: true, do: strongOnly, strong: eval},
		{name: "evalsha", arity: -3, write: true, do: strongOnly, strong: eval},
		{name: "eval_ro", arity: -3, do: strongOnly, strong: eval},
		{name: "evalsha_ro", arity: -3, do: strongOnly, strong: eval},
		{name: "script", arity: -2, notInMulti: true, do: strongOnly, strong: scriptCommand},

		{name: "multi", arity: 1, immediate: true, do: multi},
		{name: "exec", arity: 1, immediate: true, do: exec},
		{name: "discard", arity: 1, immediate: true, do: discard},
		{name: "watch", arity: -2, keys: allKeys, notInMulti: true, do: strongOnly, strong: watch},
		{name: "unwatch", arity: 1, do: unwatch},

		{name: "subscribe", arity: -2, notInMulti: true, whileSubscribed: true, do: subscribe(false)},
		{name: "psubscribe", arity: -2, notInMulti: true, whileSubscribed: true, do: subscribe(true)},
		{name: "unsubscribe", arity: -1, notInMulti: true, whileSubscribed: true, do: unsubscribe(false)},
		{name: "punsubscribe", arity: -1, notInMulti: true, whileSubscribed: true, do: unsubscribe(true)},

		{name: "ping", arity: -1, whileSubscribed: true, do: ping},
		{name: "echo", arity: 2, do: echo},
		{name: "quit", arity: -1, immediate: true, whileSubscribed: true, do: quit},
		{name: "reset", arity: 1, immediate: true, whileSubscribed: true, do: reset},
		{name: "select", arity: 2, notInMulti: true, do: selectDB},
		{name: "auth", arity: -2, notInMulti: true, do: auth},
		{name: "hello", arity: -1, notInMulti: true, do: hello},
		{name: "client", arity: -2, notInMulti: true, do: clientCommand},
		{name: "acl", arity: -2, notInMulti: true, do: whoami},
		{name: "info", arity: -1, do: info},
		{name: "time", arity: 1, do: timeCommand},
		{name: "role", arity: 1, do: role},
		{name: "wait", arity: 3, notInMulti: true, do: waitCommand},
		{name: "cluster", arity: -2, do: clusterCommand},
		{name: "config", arity: -2, do: config},
		{name: "command", arity: -1, do: commandCommand},
	} {
		if cmd.strong == nil && cmd.usesData() && rediscmd.Supports(cmd.name) {
			cmd.strong = runStrong
		}
		all[cmd.name] = cmd
	}
	return all
}

// strongOnly rejects a command in an eventual keyspace.
func strongOnly(c *conn, args [][]byte) { c.replyErr(c.needsStrong(strings.ToUpper(string(args[0])))) }

// Explanations for Redis commands that meshkv does not support.
const (
	whyLists   = "meshkv has no lists. For append-only entries, use a log: see docs/reference/data-types.md"
	whySorted  = "meshkv has no sorted sets. Keys are sorted by their bytes, and SCAN lists them in that order"
	whyStreams = "meshkv has no streams. To be notified of changed keys, use PSUBSCRIBE __keyspace@0__:*"
	whyMessage = "meshkv has no pub/sub between clients. To be notified of changed keys, use PSUBSCRIBE __keyspace@0__:*"
	whyScripts = "meshkv has no stored functions. Send the code with EVAL, in a strong keyspace"
	whyUnique  = "meshkv cannot execute this command atomically, because two nodes may change the same element or field concurrently. See docs/redis/commands.md"
	whyPart    = "meshkv has no bitmaps, HyperLogLogs or partial string writes. GET or SET the whole value"
	whyRename  = "a key cannot be renamed atomically. Write the new key and delete the old one"
)

// unsupported maps commonly used but unsupported commands to their explanation. It is
// never modified.
var unsupported = func() map[string]string {
	all := make(map[string]string)
	for why, names := range map[string][]string{
		whyLists:   {"lpush", "rpush", "lpop", "rpop", "lrange", "llen", "lindex", "lrem", "lset", "ltrim", "linsert", "lpushx", "rpushx", "blpop", "brpop", "lmove", "blmove", "rpoplpush"},
		whySorted:  {"zadd", "zrem", "zrange", "zrangebyscore", "zrevrange", "zscore", "zcard", "zcount", "zincrby", "zrank", "zpopmin", "zpopmax", "zremrangebyscore"},
		whyStreams: {"xadd", "xread", "xrange", "xlen", "xgroup", "xreadgroup", "xack", "xdel", "xtrim"},
		whyMessage: {"publish", "spublish", "ssubscribe", "pubsub"},
		whyScripts: {"function", "fcall"},
		whyUnique:  {"spop", "smove", "hincrby", "hincrbyfloat", "hsetnx"},
		whyPart:    {"setrange", "setbit", "getbit", "bitcount", "bitop", "bitfield", "pfadd", "pfcount"},
		whyRename:  {"rename", "renamenx", "move", "copy"},
	} {
		for _, name := range names {
			all[name] = why
		}
	}
	return all
}()
