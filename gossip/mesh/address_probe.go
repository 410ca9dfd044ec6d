package mesh

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A node takes a relay or gateway only on evidence that a path is blocked: a connection is
// refused, another node answers, or the connection does not open although the dialer had the
// CPU time to notice. The kernel opens a connection however slow its process is. A handshake
// that gets no answer after that is usually slowness, and so proves nothing by itself.

const (
	// timeoutSteps is how often the dialer must get to run before a test times out.
	timeoutSteps = 10
	// maxUnanswered is the number of unanswered handshakes in a row which show, in the absence
	// of slowness, that something else accepts the connections, such as a proxy.
	maxUnanswered = 3
)

// testAddress calls probe, which is Mesh.probe or Mesh.verifyMember, until the result is
// conclusive. It returns paths.Untested if the failure may be due to slowness: of this node, or
// of the peer if peerLags returns true.
func (m *Mesh) testAddress(ctx context.Context, addr, name string, probe func(ctx context.Context, addr, name string) error, peerLags func() bool) paths.Result {
	timeout := m.cfg.Timings.DialTimeout
	for attempt := 1; ; attempt++ {
		limited, stop := m.withRunTimeout(ctx, timeout)
		err := probe(limited, addr, name)
		stop()
		switch {
		case err == nil:
			return paths.Reached
		case ctx.Err() != nil, errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			return paths.Untested
		case !isUnanswered(err):
			return paths.Missed
		case m.local().Starved || peerLags():
			return paths.Untested
		case attempt == maxUnanswered:
			return paths.Missed
		}
		if wait.Sleep(ctx, m.cfg.Timings.Redial/2) != nil {
			return paths.Untested
		}
		timeout = 3 * m.cfg.Timings.DialTimeout
	}
}

// isUnanswered reports whether a probe's connection opened, and then hung or was closed.
func isUnanswered(err error) bool {
	opened := !errors.Is(err, errDial) || errors.Is(err, errPeerAuth)
	return opened && (isConnError(err) || errors.Is(err, context.Canceled))
}

// withRunTimeout is like context.WithTimeout, but does not count the time by which this process
// is late. A starved process would otherwise time out before it has looked at its socket.
func (m *Mesh) withRunTimeout(ctx context.Context, timeout time.Duration) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var clock sync.WaitGroup
	clock.Go(func() {
		defer cancel()
		for range timeoutSteps {
			if wait.Sleep(ctx, timeout/timeoutSteps) != nil {
				return
			}
			awaitCPU(m.cfg.Network)
		}
	})
	return ctx, func() { cancel(); clock.Wait() }
}

// probe checks that addr accepts connections. If the peer presents a certificate, the
// certificate must be issued to the given node name. ctx must limit the time.
func (m *Mesh) probe(ctx context.Context, addr, name string) error {
	conn, err := m.transport.dial(ctx, addr, target{})
	if err != nil {
		return fmt.Errorf("%w %s: %w", errDial, addr, err)
	}
	defer conn.Close()
	if peer, ok := peerOf(conn); ok && !peer.Bears(name) {
		return fmt.Errorf("%w: the certificate belongs to node %s, not to the node that was dialed", errPeerAuth, peer.Name)
	}
	return nil
}

// verifyMember checks that the named member answers a direct dial of addr, or of the alternate
// that this node uses in its place. ctx must limit the time.
func (m *Mesh) verifyMember(ctx context.Context, addr, name string) error {
	return m.greet(ctx, m.transport.route(name).address(addr), name)
}

// greet is like verifyMember, but dials exactly addr.
func (m *Mesh) greet(ctx context.Context, addr, name string) error {
	conn, err := m.transport.dial(ctx, addr, target{})
	if err != nil {
		return fmt.Errorf("%w %s: %w", errDial, addr, err)
	}
	defer conn.Close()
	self := m.currentHello()
	self.expects = name
	_, err = exchangeHellos(ctx, conn, kindRelay, self, sniffTimeout)
	var refused *refusedError
	if errors.As(err, &refused) && refused.name == name {
		return nil // the member is there, although it does not accept the connection now
	}
	return err
}
