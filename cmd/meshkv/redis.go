package main

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/redis"
)

// redisSettings are those of the address for clients of Redis.
type redisSettings struct {
	addr     string
	keyspace string
}

func (s *redisSettings) flags(f *pflag.FlagSet) {
	f.StringVar(&s.addr, "redis", "", "HOST:PORT for clients of Redis (default: none)")
	f.StringVar(&s.keyspace, "redis-keyspace", "", "KS that clients of Redis know as database 0; database N is KS-N (default: redis)")
}

// listen takes the address of --redis before the node starts. Without the flag there is no door.
func (s *redisSettings) listen(sys system, of *settings) (*door, error) {
	if s.addr == "" {
		return nil, nil
	}
	s.keyspace = cmp.Or(s.keyspace, redis.DefaultKeyspace)
	if err := client.CheckKeyspaceName(s.keyspace + "-15"); err != nil || strings.HasPrefix(s.keyspace, "_") {
		return nil, usagef("--redis-keyspace %q: use 1 to 60 of a-z 0-9 . _ -, beginning with a letter or digit", printable(s.keyspace))
	}
	return openDoor(sys, "redis", s.addr, of)
}

// serve lets clients of Redis in.
func (s *redisSettings) serve(d *door, beside *sync.WaitGroup, n *node.Node, log *slog.Logger) error {
	if d == nil {
		return nil
	}
	server, err := redis.NewServer(n.API(), redis.Options{Keyspace: s.keyspace, Version: node.Version(), Logger: log})
	if err == nil {
		d.serve(beside, server, log)
	}
	return err
}
