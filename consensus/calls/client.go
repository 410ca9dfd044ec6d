package calls

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	firstBackoff = 50 * time.Millisecond
	maxBackoff   = time.Second
	// maxPeers is the size at which a client prunes its peer table, by evicting the
	// peers that have no connection. The number of connected peers is bounded by the
	// size of the cluster.
	maxPeers = 1024
)

// A Client sends calls to other nodes, over one connection per node. It is safe for
// concurrent use.
type Client struct {
	dial  Dialer
	opt   Options
	Stats ClientStats

	ctx    context.Context // parent of all connections; canceled by Close
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	mu    sync.Mutex // protects peers; held while ctx is canceled
	peers map[string]*peer
}

// A peer is the client's connection state for one node. It is protected by Client.mu.
type peer struct {
	link    *link         // nil unless connected or connecting
	lastErr error         // why the last connection closed
	backoff time.Duration // current reconnect delay; 0 until a connection has closed
	retryAt time.Time
}

// ClientStats holds a client's cumulative counters. A call that the remote handler
// rejects with a Refusal does not count as failed.
type ClientStats struct {
	// Dials counts connection attempts. Malformed counts connections that were closed
	// because the server violated the protocol.
	Dials, Malformed atomic.Uint64
	// Calls counts all calls. NotSent counts the calls that failed with ErrNotSent, and
	// Overloaded the subset of these that failed with ErrOverloaded. Lost counts the
	// calls that failed with ErrLost.
	Calls, NotSent, Overloaded, Lost atomic.Uint64
}

// count updates the error counters for a call that returned err.
func (s *ClientStats) count(err error) {
	switch {
	case errors.Is(err, ErrLost):
		s.Lost.Add(1)
	case errors.Is(err, ErrOverloaded):
		s.Overloaded.Add(1)
		s.NotSent.Add(1)
	case errors.Is(err, ErrNotSent):
		s.NotSent.Add(1)
	}
}

// NewClient returns a client that dials each node with d on the first call to it.
func NewClient(d Dialer, o *Options) *Client {
	c := &Client{dial: d, opt: o.orDefaults(), peers: make(map[string]*peer)}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// Call sends a request to the Handler on node and waits for the response or for ctx to
// be done. The caller owns the response, and may reuse body after Call returns. An
// error is a *Refusal, or matches ErrNotSent, ErrLost or ErrInvalid and wraps the
// cause, if any.
//
// After a connection breaks, a later call redials. The backoff starts at 50 ms and
// doubles up to 1 s until a connection works. Calls during the backoff fail immediately
// with ErrNotSent.
func (c *Client) Call(ctx context.Context, node, group string, kind Kind, body []byte) ([]byte, error) {
	l, err := c.link(node, group, body)
	var answer []byte
	if err == nil {
		answer, err = l.do(ctx, group, kind, body)
	}
	c.Stats.count(err)
	return answer, err
}

// Start is the asynchronous form of Call. If it returns nil, done is called exactly
// once. The connection's reader goroutine calls done, in the order in which responses
// arrive, so done must not block, and must not retain answer.
//
// Calls to one node arrive in the order in which they were started. They have no
// deadline, but fail when the connection goes silent.
func (c *Client) Start(node, group string, kind Kind, body []byte, done func(answer []byte, err error)) error {
	l, err := c.link(node, group, body)
	if err == nil {
		_, _, err = l.send(func(answer []byte, _ bool, err error) {
			c.Stats.count(err)
			done(answer, err)
		}, 0, group, kind, body)
	}
	c.Stats.count(err)
	return err
}

// ResetBackoff lets the next call to node dial at once, even if the last connection
// attempt failed a moment ago. It has no effect on an open connection.
func (c *Client) ResetBackoff(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.peers[node]; p != nil {
		p.retryAt = time.Time{}
	}
}

// link validates a call and returns the connection to node, dialing in the background
// if there is none. The connection may not be established yet.
func (c *Client) link(node, group string, body []byte) (*link, error) {
	if len(body) > MaxBody || len(group) > MaxGroup {
		return nil, fmt.Errorf("%w: the request body (%d bytes) or the Raft group name (%d bytes) is too long", ErrInvalid, len(body), len(group))
	}
	c.Stats.Calls.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, ErrClosed
	}
	p := c.peers[node]
	if p == nil {
		if len(c.peers) >= maxPeers {
			c.evictDisconnected()
		}
		p = &peer{}
		c.peers[node] = p
	}
	if p.link != nil {
		return p.link, nil
	}
	if time.Now().Before(p.retryAt) {
		return nil, notSent(p.lastErr)
	}
	l := newLink(&c.opt)
	p.link = l
	c.Stats.Dials.Add(1)
	c.wg.Go(func() { c.run(node, p, l) })
	return l, nil
}

// evictDisconnected removes the peers that have no connection. The caller must hold
// c.mu.
func (c *Client) evictDisconnected() {
	for node, p := range c.peers {
		if p.link == nil {
			delete(c.peers, node)
		}
	}
}

// run serves the connection l to the peer p until the connection closes. run then fails
// the pending calls and sets the reconnect backoff.
func (c *Client) run(node string, p *peer, l *link) {
	cause := l.run(c.ctx, func(ctx context.Context) (net.Conn, error) { return c.dial(ctx, node) })
	c.opt.Logger.Debug("RPC connection closed", "peer", node, "err", cause)
	if errors.Is(cause, ErrMalformed) {
		c.Stats.Malformed.Add(1)
	}
	worked := l.fail(cause)
	c.opt.Ended(node)
	c.mu.Lock()
	defer c.mu.Unlock()
	if worked {
		p.backoff = 0
	}
	p.backoff = backoff.Next(p.backoff, firstBackoff, maxBackoff)
	p.link, p.lastErr, p.retryAt = nil, cause, time.Now().Add(p.backoff)
}

// Close closes all connections, waits for their calls to fail, and returns nil. It is
// safe to call more than once.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel(errClosed)
	c.mu.Unlock()
	c.wg.Wait()
	return nil
}
