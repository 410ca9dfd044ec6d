// Package consensus is part of meshkv's engine; applications use packages node and client.
//
// It is the root of the packages that implement strong keyspaces. It
// contains no code.
//
// A strong keyspace is a state machine (package machine) replicated by a Raft group
// (package group). It has the group to itself or shares it with other strong keyspaces.
// Losing a Raft quorum never affects an eventual keyspace. docs/design/strong.md
// explains the design and lists the packages.
package consensus
