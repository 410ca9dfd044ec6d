package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Transport carries all traffic between nodes over connections that the application
// provides, such as streams of its own server. The node then uses no UDP. All nodes of a
// cluster should have a Transport if one has.
type Transport struct {
	// Listener accepts the connections that other nodes open with their Dial. Its address
	// replaces [Config.Bind], and must be an IP address with a port, unless
	// [Config.Advertise] is. The node closes Listener when it stops, or fails to start.
	Listener net.Listener
	// Dial connects to the Listener of the node at addr, an IP address with a port. The
	// connections must support deadlines.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// A hostNetwork adapts a Transport to mesh.Network. A node listens twice if it looks for an
// existing cluster before it creates a CA, so closing a result of ListenTCP must leave the
// application's listener open.
type hostNetwork struct {
	Transport
	addr  meshAddr
	conns chan net.Conn
}

// withTransport returns c with the fields that c.Transport replaces.
func (c Config) withTransport() (Config, error) {
	t := c.Transport
	if t == nil {
		return c, nil
	}
	if t.Listener == nil || t.Dial == nil {
		return c, fmt.Errorf("%w: Config.Transport needs both a Listener and a Dial function", ErrConfig)
	}
	c.Bind = t.Listener.Addr().String()
	if _, err := netip.ParseAddrPort(c.Bind); err != nil {
		if _, err := netip.ParseAddrPort(c.Advertise); err != nil {
			return c, fmt.Errorf("%w: the address of Config.Transport.Listener, %q, is not IP:PORT; set Config.Advertise to the IP:PORT that other nodes pass to their Dial", ErrConfig, c.Bind)
		}
		c.Bind = c.Advertise
	}
	c.Transport, c.Network = nil, &hostNetwork{*t, meshAddr(c.Bind), make(chan net.Conn)}
	return c, nil
}

func (h *hostNetwork) ListenTCP(string) (net.Listener, error) {
	return &meshListener{conns: h.conns, addr: h.addr, closed: make(chan struct{})}, nil
}

func (h *hostNetwork) ListenUDP(string) (net.PacketConn, error) { return nil, errors.ErrUnsupported }

func (h *hostNetwork) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return h.Dial(ctx, addr)
}

// accept passes the application's connections to the results of ListenTCP, until the returned
// function is called. That function closes the application's listener.
func (h *hostNetwork) accept(log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for delay := time.Duration(0); wait.Sleep(ctx, delay) == nil && ctx.Err() == nil; {
			conn, err := h.Listener.Accept()
			if err != nil {
				if delay == 0 && ctx.Err() == nil {
					log.Warn("Config.Transport.Listener has failed, so other nodes cannot connect to this one; will retry", "err", err)
				}
				delay = backoff.Next(delay, 5*time.Millisecond, time.Second) // most likely out of file descriptors
				continue
			}
			delay = 0
			select {
			case h.conns <- conn:
			case <-ctx.Done():
				conn.Close()
			}
		}
	})
	return func() {
		cancel()
		h.Listener.Close()
		accepting.Wait()
	}
}
