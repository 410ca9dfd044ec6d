// Package detour implements the streams to members that cannot be dialed directly: reverse dials
// (see [Rendezvous]) and streams through gateways (see [ThroughGateway]).
//
// The package knows nothing about members or routes. Its caller chooses the other party, opens the
// connection and completes the mesh's handshake, and this package speaks the protocol that follows.
// In a secured cluster, a member that passes on a stream cannot read it, because TLS runs end to end.
package detour

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// requestTimeout limits the wait for the first bytes after a handshake.
const requestTimeout = 3 * time.Second

// A Conn is a stream that was not opened by dialing the target's address. Either the target made
// the connection at the initiator's request (a reverse dial), or a gateway did.
type Conn struct{ net.Conn }

// CloseWrite half-closes the underlying connection.
func (c *Conn) CloseWrite() error { return CloseWrite(c.Conn) }

// CloseWrite half-closes conn if it supports that, and closes it otherwise.
func CloseWrite(conn net.Conn) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return conn.Close()
}

// readRequest fills b with the first bytes of conn.
func readRequest(conn net.Conn, b []byte) error {
	conn.SetDeadline(time.Now().Add(requestTimeout))
	if _, err := io.ReadFull(conn, b); err != nil {
		return err
	}
	conn.SetDeadline(time.Time{})
	return nil
}

// A Copier passes on streams between other machines, and counts them. The zero value is ready for
// use, and is safe for concurrent use.
type Copier struct{ streams, bytes atomic.Int64 }

// Counts returns the number of streams, and the bytes of the directions that have closed.
func (c *Copier) Counts() (streams, bytes int64) { return c.streams.Load(), c.bytes.Load() }

// Copy copies data between two connections until both directions are closed.
func (c *Copier) Copy(a, b net.Conn) {
	pipe := func(to, from net.Conn) {
		n, err := io.Copy(to, from)
		c.bytes.Add(n)
		if err != nil || CloseWrite(to) != nil {
			to.Close()
			from.Close()
		}
	}
	c.streams.Add(1)
	var back sync.WaitGroup
	back.Go(func() { pipe(a, b) })
	pipe(b, a)
	back.Wait()
}
