// Package calls is part of meshkv's engine; applications use packages node and client.
//
// It is the RPC protocol between the servers of a cluster. It carries Raft
// messages, proposals forwarded to a leader, read index requests and long polls. All
// calls to a node are multiplexed over one persistent connection, and concurrent calls
// are batched into one write.
//
// A [Client] makes calls, and a [Server] passes them to a [Handler]. Both are safe for
// concurrent use. A call ends with a response, a [Refusal], [ErrNotSent] (it was
// certainly not executed) or [ErrLost]. Only ErrLost leaves the outcome unknown.
//
// A connection starts with a handshake, in which first the client and then the server
// sends:
//
//	version u8 (2), length of the cluster ID u8, cluster ID
//
// If the IDs differ, the connection is closed, so clusters never mix. An empty ID
// matches any other. Frames follow, with big-endian integers:
//
//	length u32, type u8, call number u64, payload, checksum u32
//
// The length covers the type, call number and payload. The checksum is the CRC-32C of
// all preceding bytes of the frame; a mismatch closes the connection. The types and
// their payloads are:
//
//	void
//	request   timeout u64 (µs, 0: none), kind u8, length of the group u8, group, body
//	cancel
//	answer    body
//	refusal   code u8, detail
//	failure   text
//	overload
//	ping, pong (call number 0)
//
// A client numbers its calls upward from 1. A void frame is a request that was canceled
// while it was still in the send buffer. A failure frame carries a handler error that
// is not a Refusal.
//
// An endpoint that has calls in flight and receives nothing for 2 s sends a ping. If it
// still has received nothing 2 s after the ping was written, it closes the connection.
// Only a complete frame, or another 16 KiB of an incomplete one, counts as receiving
// something.
package calls
