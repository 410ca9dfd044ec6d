// Package redis serves the Redis protocol (RESP2 and RESP3). It translates commands
// into calls on a node's API server.
//
// A Redis database is a keyspace; see [Options]. A string is a register or a counter, a
// set is a set, and a hash is a map. Commands that need a single global decision, such
// as SET with NX, require a strong keyspace; an eventual keyspace rejects them. In a
// strong keyspace, each command and each MULTI block runs as one atomic program.
//
// Each connection is served by one goroutine. Pipelined commands that arrive together
// form a batch: consecutive SETs become one update, and the replies are written
// together. Single SETs that arrive at the same time on several connections also become
// one update. A [Server] is safe for concurrent use.
package redis
