// Package script executes Redis scripts on strong keyspaces, as optimistic transactions
// (Kung and Robinson 1981, "On optimistic methods for concurrency control").
//
// A script runs at the agent that received it, in three phases:
//
//  1. The agent reads the declared keys with one linearizable read. Other keys are read
//     when the script first uses them, as of the same revision (snapshot.go).
//  2. The script runs, and its writes go to a buffer in memory (job.go).
//  3. One program commits the writes, provided that no key that was read has changed.
//     Otherwise, the script runs again (transaction.go).
//
// Only the effects are replicated, so the servers need no interpreter. The commit has a
// request ID, so it takes effect once even if it is retried at a new leader. A script that
// exceeds its limits has written nothing.
//
// Two mechanisms keep scripts on a hot key from conflicting forever. An agent runs the
// scripts that declare the same keys in batches, which commit together (runner.go). And
// after a conflict, the agent reserves the keys at the leader before it reads them; see
// client.CallReserve.
package script
