package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// dialWait is how long a call waits for a dial before it tries the next replica. The dial
	// continues, because one through a distant gateway takes longer.
	dialWait = 2 * time.Second
	// idleTimeout is how long a connection may stay unused before Sweep closes it.
	idleTimeout = time.Minute
)

var errStillDialing = errors.New("the connection is not open yet")

// A peerConn is the shared, reference-counted connection to one peer. If the connection
// breaks, its client reconnects in the background. Calls fail fast until then, so that
// they move on to another replica.
type peerConn struct {
	peer   string
	ready  chan struct{} // closed once client or err is set
	client *client.Client
	err    error

	// The fields below are protected by Forwarder.mu.
	lastUsed time.Time
	refs     int // calls and watches that are using the connection
}

// withConn runs op with the connection to peer. It waits at most limit for a dial.
func (f *Forwarder) withConn(ctx context.Context, peer string, limit time.Duration, op func(context.Context, *peerConn) error) error {
	conn, err := f.acquire(ctx, peer, limit)
	if err != nil {
		return err
	}
	defer f.release(conn)
	return op(ctx, conn)
}

// acquire returns the connection to peer, and dials it if necessary. The caller must
// release the connection.
func (f *Forwarder) acquire(ctx context.Context, peer string, limit time.Duration) (*peerConn, error) {
	f.mu.Lock()
	if f.closed {
		f.mu.Unlock()
		return nil, client.ErrDraining
	}
	conn := f.conns[peer]
	if conn == nil {
		conn = &peerConn{peer: peer, ready: make(chan struct{})}
		f.conns[peer] = conn
		f.background.Go(func() { f.dial(peer, conn) })
	}
	conn.refs++
	f.mu.Unlock()

	if !wait.Closed(conn.ready) {
		dialing, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		select {
		case <-conn.ready:
		case <-dialing.Done():
			f.release(conn)
			return nil, fmt.Errorf("%w: %w", client.ErrUnavailable, cmp.Or(ctx.Err(), errStillDialing))
		}
	}
	if conn.err != nil {
		f.release(conn)
		return nil, conn.err
	}
	return conn, nil
}

// dial connects conn to peer. Several calls may be waiting for the result, so it does not
// use the context of any of them.
func (f *Forwarder) dial(peer string, conn *peerConn) {
	conn.client, conn.err = client.Dial(f.lifetime, peer, &client.DialOptions{
		Dialer:      func(ctx context.Context) (net.Conn, error) { return f.cfg.Dial(ctx, peer) },
		DialTimeout: peers.DialTimeout,
		FailFast:    true,
		Logger:      f.cfg.Logger,
	})
	if conn.err != nil { // forget the failed connection, so that the next call dials again
		f.mu.Lock()
		if f.conns[peer] == conn {
			delete(f.conns, peer)
		}
		f.mu.Unlock()
	}
	close(conn.ready)
}

func (f *Forwarder) retain(conn *peerConn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	conn.refs++
}

func (f *Forwarder) release(conn *peerConn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	conn.refs--
	conn.lastUsed = time.Now()
}

// Reset makes the next call to peer dial again. The node calls it when the peer has failed,
// returned or restarted. Otherwise calls would keep failing after the peer's return, until the backoff of the
// broken connection ends. The calls and watches that use the old connection continue.
func (f *Forwarder) Reset(peer string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.retire(peer)
}

// retire moves the connection to peer, if any, to f.retired. The caller must hold f.mu.
func (f *Forwarder) retire(peer string) {
	if conn := f.conns[peer]; conn != nil {
		delete(f.conns, peer)
		f.retired = append(f.retired, conn)
	}
}

// Sweep closes idle connections, and unused ones that Reset has replaced. The node calls it periodically.
func (f *Forwarder) Sweep(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for peer, conn := range f.conns {
		if conn.unused() && now.Sub(conn.lastUsed) > idleTimeout {
			f.retire(peer)
		}
	}
	var used []*peerConn
	for _, conn := range f.retired {
		if conn.unused() {
			f.background.Go(conn.close)
		} else {
			used = append(used, conn)
		}
	}
	f.retired = used
}

// unused reports whether c may be closed. The caller must hold Forwarder.mu.
func (c *peerConn) unused() bool { return c.refs == 0 && wait.Closed(c.ready) }

// close closes the client, if the dial has succeeded.
func (c *peerConn) close() {
	if c.client != nil {
		c.client.Close()
	}
}

// Close closes all connections. Later calls fail with client.ErrDraining.
func (f *Forwarder) Close() {
	f.mu.Lock()
	f.closed = true
	conns := slices.AppendSeq(f.retired, maps.Values(f.conns))
	f.conns, f.retired = nil, nil
	f.mu.Unlock()
	f.stopDials()
	f.background.Wait()
	for _, conn := range conns {
		conn.close()
	}
}
