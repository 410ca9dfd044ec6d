package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A HoldEntry is what a [Hold] keeps in existence: either a service instance, or a key.
type HoldEntry struct {
	// Service is registered at the node. If its Address is empty and the client is on
	// another machine than the node, the node fills in the client's address. The default
	// ID is NAME-ADDRESS-PORT, without the parts that are not set.
	Service *Service
	// Keyspace, Key and Value are a key and its value. If the key is deleted while it is
	// held, the node writes it again. If the key is overwritten, the new value stays, also
	// after the hold has ended.
	Keyspace, Key string
	Value         []byte
}

// A Hold keeps an entry in existence for as long as the process lives. It is safe for
// concurrent use.
type Hold interface {
	// Close removes the entry. An error means that the node did not confirm the removal;
	// the entry then disappears when the node notices that the client is gone. Close may
	// be called more than once.
	Close() error
	// Done returns a channel that is closed when the hold has ended permanently.
	Done() <-chan struct{}
	// Err returns nil until Done is closed. Then it returns ErrClosed after Close, or else
	// why the hold ended, such as ErrDenied after its permission was revoked.
	Err() error
}

const (
	// maxHoldBackoff caps the delay between attempts to hold an entry again. It is well
	// below the time for which a restarted node keeps the services of its previous run.
	maxHoldBackoff = time.Second
	// quietHoldOutage is how long a hold may fail to create its entry again before it logs
	// an error. An ordinary restart of the node takes less time.
	quietHoldOutage = 3 * time.Second
	// releaseTimeout is how long Close waits for the node's confirmation.
	releaseTimeout = 3 * time.Second
	// followDelay is the pause after the Client's new node has refused an entry that the old one still holds.
	followDelay = 5 * time.Second
	// missedKeepalives is how many keepalive intervals may pass without a reply.
	missedKeepalives = 3
)

// Hold creates an entry that is bound to a connection of its own. The node removes the entry
// as soon as that connection closes, which the operating system does when the process dies.
// If the client is on another machine, it sends keepalives, and the node allows it a
// grace period of two seconds to reconnect.
//
// If the connection breaks, the node restarts, or the Client moves to another node, the hold creates
// the entry again by itself, at the node to which the Client is then connected. If that node refuses it after a
// move, it stays at the old one. ctx limits only the first creation. Closing the Client closes the hold.
//
// If the entry cannot be created again within three seconds, for example because the node's disk
// is full, the hold reports the cause to [DialOptions.Logger] as an error, and keeps trying.
func (c *Client) Hold(ctx context.Context, e HoldEntry) (Hold, error) {
	request, err := json.Marshal(struct {
		Service  *Service `json:"service,omitempty"`
		Keyspace string   `json:"keyspace,omitempty"`
		Key      []byte   `json:"key_b64,omitempty"`
		Value    []byte   `json:"value_b64,omitempty"`
	}{e.Service, e.Keyspace, []byte(e.Key), e.Value})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
	}
	if c.opts.Member != "" {
		return nil, fmt.Errorf("%w: a hold cannot be relayed to member %s: connect to it directly", ErrBadRequest, c.opts.Member)
	}
	h := &remoteHold{c: c, request: append(request, '\n'), done: make(chan struct{})}
	conn, err := h.open(ctx)
	if err != nil {
		return nil, err
	}
	lifetime, cancel := context.WithCancel(c.lifetime)
	h.cancel = cancel
	c.wg.Go(func() {
		defer close(h.done)
		defer cancel()
		h.err = h.keep(lifetime, conn)
	})
	return h, nil
}

// A remoteHold is the Hold of a Client.
type remoteHold struct {
	c       *Client
	request []byte
	cancel  context.CancelFunc
	done    chan struct{}
	// These fields are set before done is closed.
	err, releaseErr error
}

func (h *remoteHold) Done() <-chan struct{} { return h.done }

func (h *remoteHold) Err() error {
	if !wait.Closed(h.done) {
		return nil
	}
	return h.err
}

func (h *remoteHold) Close() error {
	h.cancel()
	<-h.done
	return h.releaseErr
}

// keep serves conn and its successors until ctx is done or the node refuses the entry.
func (h *remoteHold) keep(ctx context.Context, conn *holdConn) error {
	for {
		next, err := h.serve(ctx, conn)
		if next != nil {
			conn = next
			continue
		}
		if ctx.Err() != nil {
			h.releaseErr = err
			return ErrClosed
		}
		h.c.opts.Logger.Warn("hold interrupted; creating the entry again", "err", err)
		interrupted, reported := time.Now(), error(nil)
		for delay := minBackoff; ; delay = backoff.Next(delay, minBackoff, maxHoldBackoff) {
			if wait.Sleep(ctx, delay/2+rand.N(delay/2)) != nil {
				h.releaseErr = err
				return ErrClosed
			}
			if conn, err = h.open(ctx); err == nil {
				break
			}
			if errors.Is(err, ErrDenied) || errors.Is(err, ErrBadRequest) || errors.Is(err, ErrConflict) {
				return err
			}
			if !sameCode(err, reported) && ctx.Err() == nil && time.Since(interrupted) >= quietHoldOutage {
				reported = err
				h.c.opts.Logger.Error("failed to create a held entry again; retrying", "err", err)
			}
		}
		h.c.opts.Logger.Info("hold restored")
	}
}

// serve is like conn.serve, but also returns once it has created the entry at another node to which the
// Client has moved. A connection without keepalives would not notice that its node hangs, and none
// notices that it is cut off.
func (h *remoteHold) serve(ctx context.Context, conn *holdConn) (next *holdConn, err error) {
	following, stop := context.WithCancel(ctx)
	var follower sync.WaitGroup
	follower.Go(func() {
		for reported := error(nil); h.c.awaitMove(conn.addr, following.Done()); {
			opened, err := h.open(following)
			if err == nil {
				next = opened
				conn.net.Close()
				return
			}
			if !sameCode(err, reported) && following.Err() == nil {
				reported = err
				h.c.opts.Logger.Error("failed to move a held entry to the client's new node; retrying", "err", err)
			}
			if wait.Sleep(following, followDelay) != nil {
				return
			}
		}
	})
	err = conn.serve(ctx)
	stop()
	follower.Wait()
	return next, err
}

// sameCode reports whether two errors have the same error codes. Their messages may differ. Only b may be nil.
func sameCode(a, b error) bool {
	for _, sentinel := range errorOf {
		if errors.Is(a, sentinel) != errors.Is(b, sentinel) {
			return false
		}
	}
	return b != nil
}

// A holdConn is one open request of the route POST /v1/hold.
type holdConn struct {
	net       net.Conn
	addr      string         // of the node, as in Client.addrs
	body      io.WriteCloser // of the request; a byte is a keepalive, and its end releases the entry
	events    *json.Decoder
	keepalive time.Duration // 0 if the node needs none
}

// A holdEvent is one line of the response.
type holdEvent struct {
	Type        string `json:"type"`
	KeepaliveMs int64  `json:"keepalive_ms"`
	Error       *struct{ Code, Message string }
}

// open sends the request, and returns when the node has created the entry.
func (h *remoteHold) open(ctx context.Context) (*holdConn, error) {
	if h.c.isClosed() {
		return nil, ErrClosed
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, h.c.opts.Timeout)
		defer cancel()
	}
	addr := h.c.Addr()
	nc, err := h.c.open(ctx, addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	conn, err := startHold(nc, hostOf(addr), h.request)
	if !stop() {
		err = contextError(ctx.Err())
	}
	if err != nil {
		nc.Close() // which also removes the entry, if the node has created it
		return nil, err
	}
	conn.addr = addr
	return conn, nil
}

func startHold(nc net.Conn, host string, request []byte) (*holdConn, error) {
	conn := &holdConn{net: nc, body: httputil.NewChunkedWriter(nc)}
	// "Connection: close" makes a node that rejects the request answer without waiting for
	// the end of the body.
	_, err := fmt.Fprintf(nc, "POST /v1/hold?stream HTTP/1.1\r\nHost: %s\r\nConnection: close\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", host, len(request), request)
	var resp *http.Response
	if err == nil {
		resp, err = http.ReadResponse(bufio.NewReader(nc), nil)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, netCause(err))
	}
	conn.events = json.NewDecoder(resp.Body)
	first, err := conn.next()
	switch {
	case errors.Is(err, ErrNotFound) && oldmessage.UnknownRoute.In(err):
		err = fmt.Errorf("%w: the node runs a version that does not support holds; upgrade it", ErrBadRequest)
	case err == nil && first.Type != "held":
		err = fmt.Errorf("%w: the address is not a meshkv API (HTTP status %d)", ErrUnavailable, resp.StatusCode)
	}
	conn.keepalive = time.Duration(max(first.KeepaliveMs, 0)) * time.Millisecond
	return conn, err
}

func (conn *holdConn) next() (ev holdEvent, err error) {
	if err := conn.events.Decode(&ev); err != nil {
		return ev, fmt.Errorf("%w: the connection broke: %w", ErrUnavailable, netCause(err))
	}
	if ev.Error != nil {
		return ev, ErrorOf(ev.Error.Code, ev.Error.Message)
	}
	return ev, nil
}

// serve sends keepalives until the connection fails. If ctx is done first, it releases the
// entry, and returns nil once the node has confirmed that. It closes the connection.
func (conn *holdConn) serve(ctx context.Context) error {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer conn.net.Close()
	ended := make(chan error, 1)
	reader.Go(func() { ended <- conn.read() })
	var keepalives <-chan time.Time
	if conn.keepalive > 0 {
		ticker := time.NewTicker(conn.keepalive)
		defer ticker.Stop()
		keepalives = ticker.C
	}
	// A write that fails is not reported here, because the read then fails too.
	for ctx.Err() == nil {
		select {
		case err := <-ended:
			return err
		case <-keepalives:
			conn.net.SetWriteDeadline(time.Now().Add(missedKeepalives * conn.keepalive))
			io.WriteString(conn.body, "\n")
		case <-ctx.Done():
		}
	}
	giveUp := time.AfterFunc(releaseTimeout, func() { conn.net.Close() })
	defer giveUp.Stop()
	conn.net.SetWriteDeadline(time.Time{})
	conn.body.Close()
	io.WriteString(conn.net, "\r\n") // ends the empty trailer
	return <-ended
}

// read consumes the response. It returns nil if the node has released the entry.
func (conn *holdConn) read() error {
	for {
		if conn.keepalive > 0 {
			conn.net.SetReadDeadline(time.Now().Add(missedKeepalives * conn.keepalive))
		}
		if ev, err := conn.next(); err != nil || ev.Type == "released" {
			return err
		}
	}
}
