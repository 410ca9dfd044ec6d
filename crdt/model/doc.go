// Package model is a randomized model checker for package crdt. It contains only tests.
//
// A seed determines a schedule. The schedule drives up to five replicas through puts,
// deletes and garbage collection; lost, duplicated, reordered and coalesced ops;
// anti-entropy rounds that overlap, abort and interleave with ops; restarts from older,
// foreign and empty data directories; leaving and rejoining; and closed incarnations.
// Each crdt.Replica is paired with a reference, a naive implementation of the same
// rules on plain maps. The two must agree after every step. At intervals, these
// invariants are checked against a log of all issued ops (S is the live cells, C the
// clock and D the pending removals):
//
//   - D and S ∩ C are determined by the ops in C, so equal C implies equal D and
//     equal S ∩ C.
//   - A dot that is in C and not in S never comes back.
//   - After quiescence, S is exactly the puts that were not removed, except those that
//     a crash lost before any other replica saw them, and all reads agree.
//   - No dot is issued twice.
//
// A second set of schedules checks the conflict rules for expiries and increments. It
// applies rounds of concurrent commands to one key on three replicas, and compares the
// result with a function that states those rules without cells or dots.
//
// Rejected designs are kept as mutants, which the checker must catch. Mutants of the
// rules are source patches in mutants/. Mutants of how a caller uses the rules are
// values of type bug.
//
//	go test ./crdt/model -schedules 100000 -timeout 2h         # long run
//	go test ./crdt/model -run Schedules -schedules 1 -seed N   # replay one schedule
//	go test -tags integration ./crdt/model -run Mutant -mutants -1 -v  # show what catches each mutant
package model
