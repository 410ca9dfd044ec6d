// Package etcd serves a strong keyspace to etcd v3 clients. It implements etcd's gRPC
// API and its JSON gateway on one port, with the same permission checks, forwarding and
// retries as every other protocol.
//
// This package is the public API of the endpoint, for applications that embed a node.
package etcd

import (
	"net"

	"github.com/meshkv/meshkv/internal/endpoint/etcd"
)

// Options configure a [Server].
type Options = etcd.Options

// A Server serves one strong keyspace to etcd clients. It is safe for concurrent use.
type Server = etcd.Server

// New returns a server. It does not listen until its Serve method is called.
func New(o Options) *Server { return etcd.New(o) }

// Role returns the member role that advertises an etcd endpoint at addr.
func Role(addr net.Addr) string { return etcd.Role(addr) }
