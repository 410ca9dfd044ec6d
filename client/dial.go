package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// DialOptions configure [Dial]. A nil pointer and zero fields select the defaults.
type DialOptions struct {
	// Timeout limits each call whose context has no deadline, including any time spent
	// waiting for a connection. It does not limit the lifetime of a watch. Default 10s.
	Timeout time.Duration
	// DialTimeout limits one connection attempt. Default 5s.
	DialTimeout time.Duration
	// MaxBackoff caps the delay between reconnection attempts, which starts at 50ms and
	// doubles. Default 2s.
	MaxBackoff time.Duration
	// GiveUpAfter makes a watch's Next return ErrUnavailable once the node has been
	// unreachable for this long. The watch stays usable. By default Next waits until
	// its context is done.
	GiveUpAfter time.Duration
	// WatchBuffer is how many bytes of unread events each watch may buffer. Default 1
	// MiB, at most 64 MiB.
	WatchBuffer int
	// PingInterval is how long a connection may be idle before the client pings the
	// node. After three intervals without a response, the client reconnects. Default
	// 5s.
	PingInterval time.Duration
	// Dialer, if set, opens connections in place of the default TCP dialer. The address
	// passed to Dial then serves only as a name.
	Dialer func(ctx context.Context) (net.Conn, error)
	// DialTo is like Dialer, but receives the address, for clients of several nodes. It
	// may be called again while a slow call is still running. Set at most one of Dialer
	// and DialTo.
	DialTo func(ctx context.Context, addr string) (net.Conn, error)
	// AccessToken is the client's credential for a secured cluster (mkvt_...). The
	// token itself is never sent: the client authenticates over TLS with a key derived
	// from it, and accepts any node of the token's cluster at any address. Unix sockets
	// and unsecured nodes need no token.
	//
	// It may also be a supplied secret (see [AccessChange.Secret]). That does not identify
	// the cluster, so the client verifies each node against RootCAs and the host in its address.
	AccessToken string
	// RootCAs holds the cluster's CA certificate, which "meshkv ca show" prints. It is used
	// only if AccessToken is a supplied secret. Default: the system's CAs.
	RootCAs *x509.CertPool
	// Member, if set, makes the dialed node relay each read over the mesh to the named
	// member, which answers from its own state. Calls other than reads fail with
	// ErrBadRequest, as do all calls if the dialed node is too old to relay.
	Member string
	// FailFast makes calls and watches return ErrUnavailable at once while there
	// is no connection, instead of waiting for one. A watch stays usable.
	FailFast bool
	// Lazy makes Dial return immediately and connect in the background. The first calls
	// wait for the connection, and return the connection error if it cannot be
	// established. If FailFast is also set, they wait only until the first connection
	// attempt has finished.
	Lazy bool
	// Logger receives debug messages about connections, and the failures of holds. By default they are discarded.
	Logger *slog.Logger
}

func (o *DialOptions) withDefaults() DialOptions {
	opts := *copyOf(o)
	for v, usual := range map[*time.Duration]time.Duration{
		&opts.Timeout: 10 * time.Second, &opts.DialTimeout: 5 * time.Second, &opts.MaxBackoff: 2 * time.Second, &opts.PingInterval: 5 * time.Second,
	} {
		if *v <= 0 {
			*v = usual
		}
	}
	if opts.WatchBuffer <= 0 {
		opts.WatchBuffer = 1 << 20
	}
	// A watch grants the node more flow-control credit each time it has consumed half
	// of WatchBuffer. The node caps credit at wire.MaxCredit. With a buffer of more
	// than twice that size, the node would stop sending before the halfway mark, and
	// the watch would stall.
	opts.WatchBuffer = min(opts.WatchBuffer, wire.MaxCredit)
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	return opts
}

const (
	minBackoff = 50 * time.Millisecond
	// fallbackDelay is how long a connection attempt may take before the next node is
	// tried in parallel.
	fallbackDelay = 500 * time.Millisecond
)

// A Client is a connection to a meshkv node. It implements [Cluster] and is safe for
// concurrent use. Concurrent calls are pipelined on one connection and do not wait for
// each other.
//
// If the connection breaks, the Client reconnects to the same node or to another of the
// addresses passed to [Dial]. Calls wait for the new connection until their deadline
// and then return ErrUnavailable. An interrupted read is retried. An interrupted write
// is retried only if it was never sent; otherwise it returns ErrUnknownOutcome.
//
// Watches survive broken connections and node restarts. A watch resumes from its cursor
// if it can. If it cannot, for example on a different node, it compares a fresh
// snapshot with the entries it has already reported and emits the difference. A watch
// keeps those entries in memory for this purpose.
//
// In an eventual keyspace, the new node may lag behind the previous one. Reads can then
// return older data for a while, and watches report the rollback as ordinary changes.
// Use a [RoamingSession] for monotonic reads.
type Client struct {
	addrs    []string
	opts     DialOptions
	tls      *tls.Config     // nil without an access token
	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	waits    chan struct{} // semaphore that limits long-polling calls, such as lock waits; see maxWaits

	mu        sync.Mutex // protects the fields below
	conn      *conn      // nil while disconnected
	changed   chan struct{}
	addrIndex int   // index in addrs of the connected node, or of the next one to try
	lastErr   error // error of the last connection attempt
	strong    map[string]StrongHandle
}

var (
	_ Cluster      = (*Client)(nil)
	_ StrongCaller = (*Client)(nil)
)

// maxAddrs limits the addresses of one client, all of which are tried in turn while it
// is disconnected.
const maxAddrs = 64

// Dial connects to a node's API. The caller must Close the client. An address has one
// of these forms:
//
//   - host:port or http://host:port, which uses TLS if an AccessToken is set;
//   - https://host[:port], a node of a secured cluster, which requires an AccessToken;
//   - unix:///path/meshkv.sock, the socket in a secured node's data directory.
//
// addr may be a comma-separated list. Dial uses the first node that responds, and tries
// the next one in parallel whenever an attempt takes more than half a second. When the
// connection breaks or the node shuts down, the client moves to the next address in
// round-robin order. It does not move back while that connection works. If a call or a watch
// fails because the node cannot reach a quorum of a strong keyspace, the client moves to one that can.
//
// Unless Lazy is set, Dial returns ErrUnavailable if no node is reachable, and
// ErrDenied if the last node rejects the client or does not belong to the access
// token's cluster.
func Dial(ctx context.Context, addr string, o *DialOptions) (*Client, error) {
	addrs, err := parseAddrs(addr, o)
	if err != nil {
		return nil, err
	}
	opts := o.withDefaults()
	config, err := tlsConfig(opts.AccessToken, opts.RootCAs)
	if err != nil {
		return nil, err
	}
	lifetime, cancel := context.WithCancel(context.Background())
	c := &Client{addrs: addrs, opts: opts, tls: config, lifetime: lifetime, cancel: cancel, changed: make(chan struct{}),
		waits: make(chan struct{}, maxWaits), strong: make(map[string]StrongHandle)}
	if opts.Lazy {
		c.lastErr = errNotTried
		c.wg.Go(func() { c.keepConnected(lifetime, c.reconnect(lifetime)) })
		return c, nil
	}
	first, err := c.connectAny(ctx)
	if err != nil {
		cancel()
		return nil, err
	}
	c.setConn(first, nil)
	c.wg.Go(func() { c.keepConnected(lifetime, first) })
	return c, nil
}

// Close revokes the client's sessions in strong keyspaces, spending at most one second
// on that, and then closes the connection, which ends all calls and watches. It may be
// called more than once.
func (c *Client) Close() error {
	c.closeStrong()
	c.cancel()
	c.wg.Wait()
	return nil
}

// Addr returns the address of the connected node or, while disconnected, of the node
// that is tried next. It has the form host:port, https://host:port or unix:///path.
func (c *Client) Addr() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addrs[c.addrIndex]
}

// errNotTried means that a Lazy client's first connection attempt is still in progress.
var errNotTried = fmt.Errorf("%w: the client is still connecting, and no node has answered yet", ErrUnavailable)

// keepConnected replaces the connection whenever it breaks or its node shuts down,
// until ctx is done. The argument cur is the current connection, and is nil only if ctx
// is already done.
func (c *Client) keepConnected(ctx context.Context, cur *conn) {
	var movedFor []*Call
	for cur != nil {
		start := time.Now()
		if len(c.addrs) > 1 {
			cn, probes := cur, movedFor
			c.wg.Go(func() { c.searchOnOutages(cn, probes) })
		}
		select {
		case <-cur.failed:
		case <-cur.draining:
		case <-ctx.Done():
			return
		}
		c.discard(cur)
		// Avoid a busy loop if connections fail immediately, for example on a malformed
		// reply.
		if time.Since(start) < minBackoff && wait.Sleep(ctx, minBackoff) != nil {
			return
		}
		c.mu.Lock()
		c.addrIndex = (c.addrIndex + 1) % len(c.addrs) // try the other nodes before this one again
		if m := cur.move.Load(); m != nil {
			c.addrIndex, movedFor = m.to, m.probes
		}
		c.mu.Unlock()
		cur = c.reconnect(ctx)
	}
}

// reconnect retries with backoff until it has a connection. It returns nil if ctx is
// done first.
func (c *Client) reconnect(ctx context.Context) *conn {
	for delay := minBackoff; ; delay = backoff.Next(delay, minBackoff, c.opts.MaxBackoff) {
		next, err := c.connectAny(ctx)
		c.setConn(next, err)
		if err == nil {
			return next
		}
		c.opts.Logger.Debug("connection attempt failed; retrying", "addrs", c.addrs, "err", err)
		if wait.Sleep(ctx, delay/2+rand.N(delay/2)) != nil {
			return nil
		}
	}
}

// connectAny tries each node once, in order, and returns the first connection that
// succeeds. If an attempt takes longer than fallbackDelay, the next one starts in
// parallel. If all fail, connectAny returns the last node's error.
func (c *Client) connectAny(ctx context.Context) (*conn, error) {
	type result struct {
		nth int
		cn  *conn
		err error
	}
	c.mu.Lock()
	first, n := c.addrIndex, len(c.addrs)
	c.mu.Unlock()
	attemptCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		taken   atomic.Bool
		results = make(chan result, n) // buffered, so that attempts that finish after the winner do not block
		errs    = make([]error, n)
		started int
	)
	try := func() {
		nth := started
		started++
		c.wg.Go(func() {
			cn, err := c.connect(attemptCtx, c.addrs[(first+nth)%n])
			if err == nil && !taken.CompareAndSwap(false, true) {
				cn.fail(ErrClosed)
				return
			}
			results <- result{nth, cn, err}
		})
	}
	try()
	timer := time.NewTimer(fallbackDelay)
	defer timer.Stop()
	for failed := 0; failed < started; {
		select {
		case r := <-results:
			if r.err == nil {
				c.mu.Lock()
				c.addrIndex = (first + r.nth) % n
				c.mu.Unlock()
				return r.cn, nil
			}
			errs[r.nth] = r.err
			failed++
		case <-timer.C:
		}
		if started < n && ctx.Err() == nil {
			try()
			timer.Reset(fallbackDelay)
		}
	}
	err := errs[started-1]
	if n > 1 && started == n {
		err = fmt.Errorf("all %d nodes failed to accept a connection, last error: %w", n, err)
	}
	return nil, err
}

// setConn records the outcome of a connection attempt and wakes the calls that wait in
// await. If err is ErrDenied, those calls fail at once, because waiting would not help.
func (c *Client) setConn(cn *conn, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conn, c.lastErr = cn, err
	close(c.changed)
	c.changed = make(chan struct{})
}

// awaitMove returns true once the client is connected to another address than addr, or false when done is closed.
func (c *Client) awaitMove(addr string, done <-chan struct{}) bool {
	for {
		c.mu.Lock()
		cn, changed := c.conn, c.changed
		c.mu.Unlock()
		if cn != nil && cn.addr != addr {
			return true
		}
		select {
		case <-changed:
		case <-done:
			return false
		}
	}
}

// discard marks cn as unusable, so that await no longer returns it. A call that sees
// the connection fail uses discard, because keepConnected may not have noticed the
// failure yet.
func (c *Client) discard(cn *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == cn {
		c.conn = nil
	}
}

// await blocks until the client is connected, and returns the connection.
func (c *Client) await(ctx context.Context) (*conn, error) {
	for {
		c.mu.Lock()
		cn, changed, lastErr, addr := c.conn, c.changed, c.lastErr, c.addrs[c.addrIndex]
		c.mu.Unlock()
		if c.isClosed() {
			return nil, ErrClosed
		}
		if cn != nil {
			return cn, nil
		}
		if lastErr == nil {
			lastErr = fmt.Errorf("%w: the connection broke; reconnecting to %s", ErrUnavailable, addr)
		}
		if c.opts.FailFast && lastErr != errNotTried || errors.Is(lastErr, ErrDenied) {
			return nil, lastErr
		}
		select {
		case <-changed:
		case <-c.lifetime.Done():
			return nil, ErrClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("%w (%w)", lastErr, ctx.Err())
		}
	}
}

func (c *Client) isClosed() bool { return c.lifetime.Err() != nil }

// connect makes one attempt to connect to addr, and starts the connection's goroutines.
func (c *Client) connect(ctx context.Context, addr string) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.DialTimeout)
	defer cancel()
	nc, err := c.open(ctx, addr)
	if err != nil {
		return nil, err
	}
	member := plainMember(nc)
	nc = nowait.Of(nc)
	stop := context.AfterFunc(ctx, func() { nc.SetDeadline(time.Unix(1, 0)) })
	cn, err := c.upgrade(nc, addr)
	if !stop() && err == nil {
		err = fmt.Errorf("connect to %s: %w: %w", addr, ErrUnavailable, ctx.Err())
	}
	if err != nil {
		nc.Close()
		return nil, err
	}
	cn.addr, cn.member = addr, member
	c.wg.Go(cn.read)
	c.wg.Go(func() {
		cn.fail(cn.sender.Run(nc, 3*c.opts.PingInterval))
	})
	c.wg.Go(func() { cn.keepAlive(c.lifetime.Done(), c.opts.PingInterval) })
	return cn, nil
}

func (c *Client) upgrade(nc net.Conn, addr string) (*conn, error) {
	if _, err := fmt.Fprintf(nc, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", wire.Path, hostOf(addr), wire.Protocol); err != nil {
		return nil, fmt.Errorf("connect to %s: %w: %w", addr, ErrUnavailable, netCause(err))
	}
	r := bufio.NewReaderSize(nc, 64<<10)
	resp, err := http.ReadResponse(r, nil)
	if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("connect to %s: %w: no HTTP response (is this a node's API port?): %w", addr, ErrUnavailable, netCause(err))
	} else if err != nil {
		return nil, fmt.Errorf("connect to %s: %w: %w", addr, ErrUnavailable, netCause(err))
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("connect to %s: %w", addr, upgradeError(resp))
	}
	inflight, err := strconv.Atoi(resp.Header.Get(wire.MaxInflightHeader))
	if err != nil || inflight < 1 {
		inflight = 64
	}
	return newConn(nc, r, min(inflight, 4096)), nil
}

// netCause strips the operation name and address from an error of package net, because
// the wrapping error already includes them.
func netCause(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if call, ok := errors.AsType[*os.SyscallError](err); ok {
		err = call.Err
	}
	return err
}

// upgradeError converts an HTTP response that rejected the protocol upgrade to an
// error.
func upgradeError(resp *http.Response) error {
	defer resp.Body.Close()
	var body struct {
		Error struct{ Code, Message string }
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err == nil && json.Unmarshal(data, &body) == nil && body.Error.Code != "" {
		nodeErr := ErrorOf(body.Error.Code, body.Error.Message)
		if errors.Is(nodeErr, ErrDenied) {
			return nodeErr // not ErrUnavailable: a retry would be denied again
		}
		return fmt.Errorf("%w: %w", ErrUnavailable, nodeErr)
	}
	if resp.StatusCode == http.StatusBadRequest && bytes.Contains(data, []byte("HTTPS server")) { // net/http's response to plain HTTP on a TLS port
		return usererr.WithFix(fmt.Errorf("%w: the node is secured and requires an access token at this address", ErrDenied),
			"write --addr https://HOST, and pass the token with --token-file or MESHKV_ACCESS_TOKEN; 'meshkv token NAME --read KEYSPACE' on a server creates one")
	}
	return fmt.Errorf("%w: the address is not a meshkv API, or the node runs a version that does not support protocol %s (HTTP status %d)", ErrUnavailable, wire.Protocol, resp.StatusCode)
}
