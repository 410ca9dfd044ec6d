// Package sim is part of meshkv's engine; applications use packages node and client.
//
// It is a deterministic discrete-event simulator for package gossip. It runs
// on one goroutine, with one event heap, one random seed and a virtual clock. The same
// configuration always produces the same sequence of events, which [Fleet.TraceHash]
// verifies.
//
// A [Fleet] is a simulated cluster, and has two modes. By default, up to 10,000 nodes
// are linked by package overlay over a modeled LAN. This mode measures propagation
// delay, traffic, duplicates, and the time to converge after crashes, partitions and
// restarts (see [Scenario]). With [Cables], a few fully connected nodes are tested for
// correctness (see [Schedule]): connections break, lose frames, and may deliver stale
// frames after reconnecting; processes restart from current, old or empty state; and
// clocks are skewed.
//
// The model:
//
//   - Each node is a gossip.Replicator that exchanges encoded frames. Ticks without
//     work are skipped, and a test checks that this does not change the trace.
//   - Network: 0.2 to 0.5 ms one way, and 1 Gbit/s per connection. A lost segment
//     delays its connection by a round trip or, if it is the last segment, by 200 ms
//     with exponential backoff. A partitioned connection buffers 512 KiB, and is closed
//     after 5 to 6 s of silence.
//   - CPU: each node has one core, and takes 25 µs to receive a frame, 15 µs to send
//     one, and 5 µs per KiB. Storage is instantaneous, and loses data only when a
//     scenario says so.
//   - Membership: each node independently detects a failure after 3 to 6 s, and a start
//     after 0.2 to 1.5 s. After a partition, a node rediscovers the first former member
//     within 15 s, and the others at 250 per second. SWIM's packets are not simulated.
//     Links open and close as the topology requires.
//   - Idle time in long partitions is skipped, so their traffic corresponds to about
//     five minutes.
//   - Other gossip protocols are modeled from their published rules on the same network
//     (see [Epidemic]). They are charged only for their packets, which favors them.
//   - Not modeled: congestion, shared uplinks, garbage collection, the sealing of
//     incarnations, and nodes that are absent long enough to be reaped.
//
// A ledger records every op. Once all faults have healed, all replicas must be equal
// and must hold exactly the puts that no later op removed, except for ops that a crash
// lost before any other node received them.
package sim
