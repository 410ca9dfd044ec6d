// Package placement is part of meshkv's engine; applications use packages node and client.
//
// It decides which servers hold the replicas of strong keyspaces, and
// how Raft membership changes when servers fail, return, lose their disks or are
// drained. It is pure: it does no I/O, starts no goroutines and reads no clock. Time
// and server liveness are arguments.
//
// The placement table, which the system group replicates, has a [Server] for each
// server node and a [Keyspace] for each strong keyspace. [Choose] picks servers by
// rendezvous hashing (Thaler and Ravishankar 1998), spread over zones.
//
// [Policy.Next] compares one keyspace's entry with the observed state of its Raft group
// and returns one [Action]. Every membership change is recorded in the placement table
// as a [Change] before its first step, so that a new placement leader can resume it.
//
// [Bootstrap] decides when the system group itself may start: only after every listed
// server has persisted a promise, and never twice.
package placement
