package agent

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
	"unicode"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/node"
)

// RedisDatabases is a set of Redis database numbers. It implements pflag.Value.
type RedisDatabases [len(redis.Options{}.Strong)]bool

// Set adds a comma-separated list of numbers, or "all", to the set.
func (d *RedisDatabases) Set(list string) error {
	for item := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		switch n, err := strconv.Atoi(item); {
		case item == "all":
			for n := range d {
				d[n] = true
			}
		case err != nil || n < 0 || n >= len(d):
			return errors.New("use database numbers from 0 to 15, separated by commas, or all")
		default:
			d[n] = true
		}
	}
	return nil
}

// String returns the set in the form that Set accepts.
func (d *RedisDatabases) String() string {
	var numbers []string
	for n, in := range d {
		if in {
			numbers = append(numbers, strconv.Itoa(n))
		}
	}
	return strings.Join(numbers, ",")
}

// Type returns the placeholder for the flag's value in help texts.
func (*RedisDatabases) Type() string { return "numbers" }

// redisOptions returns the options of the Redis endpoint, except for its logger.
func (s *Settings) redisOptions() redis.Options {
	return redis.Options{
		Keyspace: s.Redis.Keyspace, Strong: s.RedisStrong, LenientScripts: s.RedisLenientScripts, Version: node.Version(),
		Fsync: node.Durability(s.Durability) == node.DurabilityFsync,
	}
}

// listenRedis binds the Redis endpoint. It returns nil if the endpoint is disabled.
func listenRedis(sys System, s *Settings) (*endpoint, error) {
	if s.Redis.Addr == "" {
		return nil, nil
	}
	s.Redis.Keyspace = cmp.Or(s.Redis.Keyspace, redis.DefaultKeyspace)
	if err := checkEndpointKeyspace("redis", s.Redis.Keyspace, "-15"); err != nil { // database N is the keyspace NAME-N
		return nil, err
	}
	return openEndpoint(sys, "redis", s.Redis.Addr, s)
}

// serveRedis starts serving Redis clients, if the endpoint is enabled.
func (a *Agent) serveRedis() error {
	if a.redis == nil {
		return nil
	}
	o := a.settings.redisOptions()
	o.Logger = a.log
	server, err := redis.NewServer(a.node.API(), o)
	if err == nil {
		a.redis.serve(&a.wg, server, a.log)
	}
	return err
}
