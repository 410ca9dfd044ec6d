// Package etcd serves a strong keyspace to etcd v3 clients. It implements etcd's gRPC
// API and its JSON gateway on one port. Each request becomes a client.StrongCall on the
// node's API server, so it gets the same permission checks, forwarding and retries as
// every other protocol. An etcd lease is a meshkv lease session.
//
// A [Server] is safe for concurrent use. The files are:
//
//	server.go        startup and shutdown
//	conn.go          identifies a connection's client and protocol, with http2.go
//	http_server.go   serves the connections that are not gRPC
//	json.go          the JSON gateway
//	health.go        health checks, and requests that require a leader
//	header.go        the IDs, the term and the revision in response headers
//	election.go      locks and elections; election_schema.go has their messages
//	store.go         calls on the keyspace, with a client's permissions
//	watch.go         watch streams; watch_order.go orders their responses,
//	                 and watch_follower.go polls the keyspace
//	errors.go        etcd's errors, whose texts clients match on
//	unimplemented.go errors for unsupported methods
//	check.go         request validation; nesting.go bounds the decoder's recursion
//	services.go      the methods of each gRPC service
//	kv.go, range.go, txn.go, lease.go, cluster.go, maintenance.go, auth.go
//	                 the gRPC services
package etcd
