// Package api is part of meshkv's engine; applications use packages node and client.
//
// It serves a node's client API on one port: HTTP, and the native protocol
// (package client/wire), which starts as an HTTP upgrade.
//
// A [Server] turns each request into a client.Call and passes it to the client.Caller
// that was given to [New]. The package parses, limits and counts requests, but makes no
// decisions about data. On a secured node it also identifies the principal of each
// request, checks its permissions, removes what it may not see from replies, and writes
// the audit log. The etcd and Redis endpoints use the same Server, and so get the same
// checks and limits.
//
// Everything that a client can make the server hold is limited: connections, requests
// in flight and their bytes, watches, and the bytes buffered for a slow reader. A
// request that exceeds a limit is rejected with an error that says so, and counted in
// meshkv_api_rejected_total.
//
// A Server is safe for concurrent use.
package api
