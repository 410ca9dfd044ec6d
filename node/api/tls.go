package api

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/startup"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// tlsHandshakeByte is the first byte of a TLS connection. No HTTP request starts with
// it.
const tlsHandshakeByte = 22

// firstByteTimeout is how long a new connection may take to send its first byte.
const firstByteTimeout = 10 * time.Second

// A secureListener accepts TLS and plain HTTP on one port, but plain HTTP only from
// this machine. It returns TLS connections as a *tls.Conn, so that net/http performs
// the handshake, in the connection's goroutine and under its timeout. If a remote
// client tries plain HTTP, that handshake fails, and net/http answers with a plaintext
// error.
//
// Unix socket connections stay plaintext, because the file's mode controls access.
type secureListener struct {
	net.Listener
	config    *tls.Config
	plain     bool // accept plain HTTP from any address
	ready     chan accepted
	closed    context.Context // canceled by Close
	cancel    context.CancelFunc
	startOnce sync.Once
	wg        sync.WaitGroup

	mu       sync.Mutex // protects sniffing; also held while l.closed is being canceled
	sniffing map[net.Conn]struct{}
}

type accepted struct {
	conn net.Conn
	err  error
}

func newSecureListener(ln net.Listener, v *vault.Vault, plain bool, protocols ...string) *secureListener {
	l := &secureListener{Listener: ln, config: serveConfig(v, protocols), plain: plain, ready: make(chan accepted), sniffing: make(map[net.Conn]struct{})}
	l.closed, l.cancel = context.WithCancel(context.Background())
	return l
}

// RequiresTLS reports whether clients must use TLS, unless they connect from a loopback
// address.
func (s *Server) RequiresTLS() bool { return s.opts.Security != nil && !s.opts.Permissive }

// serveConfig returns a TLS configuration that always uses the node's current
// certificate, which is renewed periodically.
func serveConfig(v *vault.Vault, protocols []string) *tls.Config {
	var mu sync.Mutex
	var of *trust.Identity
	var config *tls.Config
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		mu.Lock()
		defer mu.Unlock()
		if id := v.Identity(); id != of {
			of, config = id, startup.AllowTLS12(id.Serve(v.Now))
			if len(protocols) > 0 {
				config.NextProtos = protocols
			}
		}
		return config, nil
	}}
}

// Accept implements net.Listener.
func (l *secureListener) Accept() (net.Conn, error) {
	l.startOnce.Do(func() { l.wg.Go(l.accept) })
	select {
	case a := <-l.ready:
		return a.conn, a.err
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// accept accepts connections until the listener is closed. It sniffs each one in its
// own goroutine, so that a silent client cannot block the others.
func (l *secureListener) accept() {
	for {
		c, err := l.Listener.Accept()
		switch state := earlyHandshake(c); {
		case err != nil:
			if !l.deliver(nil, err) {
				return
			}
		case state != nil:
			l.deliver(&earlyTLSConn{c, state}, nil)
		case c.LocalAddr().Network() == "unix":
			l.deliver(c, nil)
		case !l.plain && !isLoopback(c.RemoteAddr().String()):
			l.deliver(nowait.Server(c, nil, l.config).Conn, nil)
		default:
			l.wg.Go(func() { l.sniff(c) })
		}
	}
}

// deliver blocks until Accept returns c and err. It reports false if the listener is
// closed first.
func (l *secureListener) deliver(c net.Conn, err error) bool {
	select {
	case l.ready <- accepted{c, err}:
		return true
	case <-l.closed.Done():
		if c != nil {
			c.Close()
		}
		return false
	}
}

// sniff reads the first byte of c to distinguish TLS from plain HTTP, and delivers the
// connection.
func (l *secureListener) sniff(c net.Conn) {
	p := &peekedConn{Conn: c}
	l.mu.Lock()
	ended := l.closed.Err() != nil
	if !ended {
		l.sniffing[c] = struct{}{}
	}
	l.mu.Unlock()
	if !ended {
		c.SetReadDeadline(time.Now().Add(firstByteTimeout))
		p.left, _ = c.Read(p.first[:])
		c.SetReadDeadline(time.Time{})
		l.mu.Lock()
		delete(l.sniffing, c)
		l.mu.Unlock()
	}
	switch {
	case p.left == 0:
		c.Close()
	case p.first[0] == tlsHandshakeByte:
		l.deliver(nowait.Server(c, p.first[:], l.config).Conn, nil)
	default:
		l.deliver(p, nil)
	}
}

// Close implements net.Listener. It may be called more than once.
func (l *secureListener) Close() error {
	l.mu.Lock()
	l.cancel()
	for c := range l.sniffing {
		c.Close()
	}
	l.mu.Unlock()
	err := l.Listener.Close()
	l.wg.Wait()
	return err
}

// A peekedConn is a connection that replays its first byte, which has already been
// read.
type peekedConn struct {
	net.Conn
	first [1]byte
	left  int // how much of c.first is unread (0 or 1 byte); owned by the reader
}

// Read implements net.Conn.
func (c *peekedConn) Read(b []byte) (int, error) {
	if c.left > 0 && len(b) > 0 {
		b[0], c.left = c.first[0], 0
		return 1, nil
	}
	return c.Conn.Read(b)
}

// NoWait implements nowait.Conn.
func (c *peekedConn) NoWait() *nowait.Writer { return nowait.NewWriter(c.Conn) }

// earlyHandshake returns the TLS state of c if its handshake took place while the node was starting.
func earlyHandshake(c net.Conn) *tls.ConnectionState {
	if counted, ok := c.(*countedConn); ok {
		c = counted.Conn
	}
	return startup.TLSState(c)
}

// An earlyTLSConn is a connection that package startup encrypts and decrypts.
type earlyTLSConn struct {
	net.Conn
	state *tls.ConnectionState
}

// ConnectionState is where net/http gets Request.TLS from.
func (c *earlyTLSConn) ConnectionState() tls.ConnectionState { return *c.state }

// NetConn returns the connection that c wraps.
func (c *earlyTLSConn) NetConn() net.Conn { return c.Conn }

// NoWait implements nowait.Conn.
func (c *earlyTLSConn) NoWait() *nowait.Writer { return nowait.NewWriter(c.Conn) }
