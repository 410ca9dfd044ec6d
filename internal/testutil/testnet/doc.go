// Package testnet is an in-memory network for tests. It carries streams (TCP)
// and packets (UDP) between named hosts, and can partition them, delay them,
// lose packets, limit the MTU, and pause a host or starve it of CPU time.
//
// Every wait blocks durably, so the network works inside a [testing/synctest]
// bubble, provided that it was created there. It also works in real time.
//
//	network := testnet.New(1)
//	a, b := network.Host("a"), network.Host("b")
//	ln, _ := b.ListenTCP(":80")
//	conn, _ := a.DialTCP(ctx, "b:80")
//	network.Isolate("b")
//
// A fault looks like a broken cable, not like a closed port. Dials wait, packets
// are dropped, and connections stay open but silent. Bytes written meanwhile are
// buffered, up to [BufferSize] per direction, and arrive once the fault is gone.
//
// Two things are simpler than in TCP. A write fails as soon as the peer has closed
// the connection, regardless of delay, and concurrent writes can interleave while
// the buffer is full.
//
// Each host has one IPv4 address. As on a real machine, 127.0.0.1, localhost and
// the unspecified address mean the host itself, so programs with default
// addresses can share one network. Unlike on a real machine, a socket that is
// bound to one of these reports the host's address and is reachable by others.
package testnet
