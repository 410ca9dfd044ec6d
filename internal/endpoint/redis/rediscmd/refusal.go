package rediscmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
)

// Refusalf returns an *Error for something that Redis would execute and meshkv cannot.
func Refusalf(format string, args ...any) error {
	return &Error{Code: "ERR", Text: fmt.Sprintf(format, args...), Refusal: true}
}

// RefusalIn returns the refusal among the results of a plan's steps, or nil.
func RefusalIn(results []program.Result) error {
	for i := range results {
		if err := statusRefusal(results[i].Status); err != nil {
			return err
		}
	}
	return nil
}

// statusRefusal returns the error for a status that has no counterpart in Redis, or nil.
func statusRefusal(s program.Status) error {
	switch s {
	case program.OK, program.Unmet, program.Skipped, program.NotInteger, program.NotFloat, program.Overflow:
		return nil
	case program.ValueTooLong:
		return Refusalf("string exceeds maximum allowed size (%d bytes)", program.MaxValue)
	}
	return Refusalf("the key is bound to a lease session that this client cannot use")
}

// unknownCommand returns the error for a command that Translate does not know.
func unknownCommand(name string) error {
	const format = "unknown command %.128q, or one that cannot be part of an atomic step in a strong keyspace"
	if ofModule := strings.Contains(name, "."); ofModule || slices.Contains(missingCommands, name) { // such as JSON.GET
		return Refusalf(format, name)
	}
	return Errorf(format, name)
}

// missingCommands are the commands that a script may call in Redis 8.8, and that Translate does
// not know.
var missingCommands = strings.Fields(`
	acl arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan
	arseek arset asking bitcount bitfield bitfield_ro bitop bitpos blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin
	client cluster command config copy delex digest dump flushall function geoadd geodist geohash geopos georadius georadius_ro
	georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit hdel hexists hexpire hexpireat hexpiretime hget hgetall
	hgetdel hgetex hincrby hincrbyfloat hkeys hlen hmget hmset hotkeys hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield
	hscan hset hsetex hsetnx hstrlen httl hvals increx info lastsave latency lcs lindex linsert llen lmove lmpop lolwut lpop lpos
	lpush lpushx lrange lrem lset ltrim memory migrate module move msetex object pfadd pfcount pfdebug pfmerge pfselftest publish
	pubsub randomkey readonly readwrite rename renamenx restore restore-asking rpop rpoplpush rpush rpushx sadd scan scard script
	sdiff sdiffstore select setbit setrange sinter sintercard sinterstore sismember slowlog smembers smismember smove sort sort_ro
	spop spublish srandmember srem sscan substr sunion sunionstore swapdb trimslots vadd vcard vdim vemb vgetattr vinfo vismember
	vlinks vrandmember vrange vrem vsetattr vsim wait waitaof xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xgroup
	xidmprecord xinfo xlen xnack xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby
	zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore
	zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
	zunionstore`)
