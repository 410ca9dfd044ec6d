package forward

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	dialTimeout = 2 * time.Second
	// idleTimeout is how long a connection may stay unused before Sweep closes it.
	idleTimeout = time.Minute
)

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

// withConn runs op with the connection to peer.
func (f *Forwarder) withConn(ctx context.Context, peer string, op func(context.Context, *peerConn) error) error {
	conn, err := f.acquire(ctx, peer)
	if err != nil {
		return err
	}
	defer f.release(conn)
	return op(ctx, conn)
}

// acquire returns the connection to peer, and dials it if necessary. The caller must
// release the connection.
func (f *Forwarder) acquire(ctx context.Context, peer string) (*peerConn, error) {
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

	select {
	case <-conn.ready:
	case <-ctx.Done():
		f.release(conn)
		return nil, fmt.Errorf("%w: %w", client.ErrUnavailable, ctx.Err())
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
	conn.client, conn.err = client.Dial(context.Background(), peer, &client.DialOptions{
		Dialer:      func(ctx context.Context) (net.Conn, error) { return f.cfg.Dial(ctx, peer) },
		DialTimeout: dialTimeout,
		FailFast:    true,
		Logger:      f.cfg.Logger,
	})
	if conn.err != nil { // forget the failed connection, so that the next call dials again
		f.mu.Lock()
		delete(f.conns, peer)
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

// Sweep closes idle connections. The node calls it periodically.
func (f *Forwarder) Sweep(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for peer, conn := range f.conns {
		if conn.refs == 0 && wait.Closed(conn.ready) && now.Sub(conn.lastUsed) > idleTimeout {
			delete(f.conns, peer)
			f.background.Go(func() { conn.client.Close() })
		}
	}
}

// Close closes all connections. Later calls fail with client.ErrDraining.
func (f *Forwarder) Close() {
	f.mu.Lock()
	f.closed = true
	conns := f.conns
	f.conns = nil
	f.mu.Unlock()
	f.background.Wait() // waits for at most one dial attempt
	for _, conn := range conns {
		if conn.client != nil {
			conn.client.Close()
		}
	}
}
