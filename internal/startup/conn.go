package startup

import (
	"crypto/tls"
	"net"

	"github.com/meshkv/meshkv/internal/base/nowait"
)

// maxReadAhead bounds the input that is buffered for a waiting client.
const maxReadAhead = 32 << 10

// A replayConn is a connection whose input can be inspected without consuming it.
type replayConn struct {
	net.Conn
	unread []byte // received from Conn, and not yet returned by Read
}

func (c *replayConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// fill reads ahead until at least size bytes are unread.
func (c *replayConn) fill(size int) error {
	for b := make([]byte, 1024); len(c.unread) < size; {
		n, err := c.Conn.Read(b)
		c.unread = append(c.unread, b[:n]...)
		if err != nil {
			return err
		}
	}
	return nil
}

// startsTLS waits for the first byte, and reports whether it belongs to a TLS handshake.
func (c *replayConn) startsTLS() bool { return c.fill(1) == nil && c.unread[0] == tlsHandshakeByte }

// NetConn returns the connection that c wraps.
func (c *replayConn) NetConn() net.Conn { return c.Conn }

// NoWait implements nowait.Conn.
func (c *replayConn) NoWait() *nowait.Writer { return nowait.NewWriter(c.Conn) }

// A peeker reads the input of a connection without consuming it.
type peeker struct {
	conn   *replayConn
	offset int
}

func (p *peeker) Read(b []byte) (int, error) {
	err := p.conn.fill(p.offset + 1)
	n := copy(b, p.conn.unread[p.offset:])
	p.offset += n
	return n, err
}

// TLSState returns the result of the TLS handshake if a [Listener] has performed one on c, whose
// reads and writes are then plaintext. For any other connection, it returns nil.
func TLSState(c net.Conn) *tls.ConnectionState {
	if replay, ok := c.(*replayConn); ok {
		if secure, ok := replay.Conn.(*nowait.TLS); ok {
			return new(secure.ConnectionState())
		}
	}
	return nil
}
