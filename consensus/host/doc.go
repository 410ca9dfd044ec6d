// Package host is part of meshkv's engine; applications use packages node and client.
//
// It runs the replicas of strong keyspaces on one server, and maintains the
// placement table, which assigns replicas to servers.
//
// The placement table is itself a strong keyspace, "_system", and its Raft group is
// called the system group. The table holds a placement.Server for each server and a
// placement.Keyspace for each keyspace. The system group is bootstrapped once, from an
// explicit list of servers, after each has persisted a promise (see
// placement.Bootstrap). Other servers join by registering in the table.
//
// A [Host] runs two control loops. On the system group's leader, which is called the
// placement leader, a controller publishes each committed [Entry], from which all nodes
// learn where a keyspace lives, and changes voters as placement.Policy decides. On
// every server, a reconciler opens, closes and deletes the local replicas to match the
// entries.
//
// All groups on a server share one listener, one log store, and one RPC connection to
// each other server. Servers address each other by node name. The methods of Host are
// safe for concurrent use.
package host
