package testnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// backlog bounds the connections that a listener has not accepted yet. Further
// dials are refused.
const backlog = 4096

// ListenTCP listens for streams. Port 0 selects a free port.
func (h *Host) ListenTCP(addr string) (net.Listener, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	at, err := bind(h, addr, h.listeners)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	l := &listener{host: h, addr: at, changed: sync.NewCond(&h.network.mu)}
	h.listeners[at.Port()] = l
	return l, nil
}

// DialTCP opens a stream, which takes one round trip. While the path is blocked,
// or no host has the address, it waits for that to change or for ctx to end.
func (h *Host) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.dial(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return c, nil
}

func (h *Host) dial(ctx context.Context, addr string) (*conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	remote, err := h.resolve(addr)
	if err != nil {
		return nil, err
	}
	var established time.Time // end of the round trip; zero while the path is blocked
	for {
		if h.killed {
			return nil, syscall.ENETDOWN
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		peer := n.byIP[remote.Addr()]
		out, back := flow{h, peer, Requests}, flow{peer, h, Replies}
		reachable := peer != nil && n.passes(out, 0) && n.passes(back, 0)
		if !reachable || h.paused {
			established = time.Time{}
			n.awaitChange(ctx, nil)
			continue
		}
		if established.IsZero() {
			established = out.arrival().Add(n.delay.get(back))
		}
		if left := time.Until(established); left > 0 {
			n.awaitChange(ctx, time.After(left))
			continue
		}
		l := peer.listeners[remote.Port()]
		if l == nil || len(l.pending) >= backlog {
			return nil, syscall.ECONNREFUSED
		}
		local := h.ephemeralAddr()
		requests, replies := newPipe(n, out), newPipe(n, back)
		l.pending = append(l.pending, newConn(peer, remote, netip.AddrPortFrom(h.source, local.Port()), requests, replies))
		l.changed.Broadcast()
		return newConn(h, local, remote, replies, requests), nil
	}
}

// awaitChange releases n.mu until a fault changes, ctx ends or timeout fires.
func (n *Network) awaitChange(ctx context.Context, timeout <-chan time.Time) {
	changed := n.changed
	n.mu.Unlock()
	defer n.mu.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	case <-timeout:
	}
}

type listener struct {
	host *Host
	addr netip.AddrPort

	// Protected by the network's mutex.
	pending []*conn // established, not yet accepted
	closed  bool
	changed *sync.Cond
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	for !l.closed {
		var next time.Time
		if len(l.pending) > 0 && !l.host.paused {
			if next = l.host.nextRun(); expired(next) {
				c := l.pending[0]
				l.pending = l.pending[1:]
				return c, nil
			}
		}
		waitUntil(l.changed, next)
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
}

func (l *listener) Close() error {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) close() {
	if l.closed {
		return
	}
	l.closed = true
	delete(l.host.listeners, l.addr.Port())
	for _, c := range l.pending {
		c.close()
	}
	l.pending = nil
	l.changed.Broadcast()
}
