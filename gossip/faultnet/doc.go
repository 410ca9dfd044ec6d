// Package faultnet is part of meshkv's engine; applications use packages node and client.
//
// It injects network faults into real sockets, for tests and demos. Each
// node opens its sockets, usually on loopback addresses, through a named [Endpoint] of
// a shared [Network]. At any time, the Network can partition the nodes, cut one
// direction or one protocol, add latency and drop packets. All types are safe for
// concurrent use.
//
// A partition behaves like a broken cable, not like a closed port: nothing is refused
// or reset. Connections stay open but silent, and deliver their data after the
// partition heals. Dials block, and UDP packets are lost. The two directions of a
// connection fail independently, and each buffers at most 256 KiB of undelivered data,
// as a kernel would.
//
// The Network identifies the node at the other end by its address: that of a listener,
// or the local address of a connection dialed through the Network. Traffic to any other
// address is never affected.
package faultnet
