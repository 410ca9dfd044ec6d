// Package raftnet is part of meshkv's engine; applications use packages node and client.
//
// It implements the transport of hashicorp/raft for all Raft groups of a
// node. It multiplexes the messages from one node to another over a single connection,
// however many groups the nodes share. In contrast, raft.NetworkTransport uses up to
// three connections for each group and peer, and a system call for each message.
//
// A [Net] owns the connections, and a [Member] is the raft.Transport of one replica.
// Both are safe for concurrent use.
//
// Messages are RPCs of package calls, addressed to a group name and a replica address.
// The address identifies the replica's disk. A node that lost its disk therefore
// ignores messages for its former replica, in whose name it could otherwise vote twice
// in one term.
//
// Each snapshot uses a stream of its own (see package streams), so that it does not
// delay other messages.
package raftnet
