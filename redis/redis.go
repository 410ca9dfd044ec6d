// Package redis serves the Redis protocol (RESP2 and RESP3) on a node's keyspaces.
//
// A Redis database is a keyspace; see [Options]. A string is a register or a counter, a
// set is a set, and a hash is a map. Commands that need a single global decision, such
// as SET with NX, require a strong keyspace; an eventual keyspace rejects them.
//
// This package is the public API of the endpoint, for applications that embed a node.
package redis

import (
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/node/api"
)

// DefaultKeyspace is the default of Options.Keyspace.
const DefaultKeyspace = redis.DefaultKeyspace

// Options configure a [Server]. Zero values select the defaults.
type Options = redis.Options

// A Server serves Redis clients on one node. It is safe for concurrent use.
type Server = redis.Server

// NewServer returns a server for Redis clients of node. Create at most one per API
// server, because it registers metrics there.
func NewServer(node *api.Server, o Options) (*Server, error) { return redis.NewServer(node, o) }
