// Package heartbeat is part of meshkv's engine; applications use packages node and client.
//
// It coalesces the heartbeats of many Raft groups between two nodes into
// one message. A leader sends a heartbeat to each follower every 50 to 100 ms. With
// fifty groups on three nodes, that is more than a thousand RPCs per second, and most
// of the cost of idle groups.
//
// Each group registers its heartbeats with the node's [Coalescer] through a [Line]. The
// Coalescer repeats them every 150 ms, in one call per peer, whose response carries the
// answers. Both types are safe for concurrent use.
//
// Raft has a goroutine and a timer for each group and follower, and waking them costs
// more than the messages do. [Line.Intercept] therefore delivers the routine answers of all
// groups from one goroutine.
//
// Coalescing is only an optimization: a group resends an unanswered heartbeat over its
// own transport. A follower answers here only if it needs no disk access, and otherwise
// declines at once, so that it does not delay other groups.
//
// Heartbeats also measure the round-trip time to each node ([Line.RoundTrip]). The timeout
// of a call grows with it, and so do the windows of a Raft leader.
//
// Numbers and lengths on the wire are unsigned varints. A message is
//
//	version u8 (1), number of heartbeats, then for each: group, term, leader, address
//
// where leader and address are encoded as their length plus one followed by their
// bytes, or as 0 if they equal those of the previous heartbeat. The response is
//
//	version u8 (1), then for each heartbeat: u8 0 if it is unanswered,
//	else u8 1 (refused) or 2 (accepted), term, last index, commit index
package heartbeat
