package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/meshkv/meshkv/trust"
)

const (
	helloTimeout   = 3 * time.Second
	resolveTimeout = 2 * time.Second
)

// runDial performs the given dial action and reports the result to the roster. The
// caller must serve the returned link, if any.
func (m *Mesh) runDial(ctx context.Context, a action) *Link {
	m.dialing.Add(1)
	defer m.dialing.Add(-1)
	start, ours := time.Now(), !a.verify
	if a.verify { // unlike a link, a relay handshake never adopts or merges cluster IDs
		self := m.currentHello()
		self.expects = a.name
		conn, peer, err := m.handshake(ctx, kindRelay, a.addr, self)
		if err == nil {
			conn.Close()
			ours = m.clusterSnapshot.Load().shares(peer.clusterIDs)
		}
		if !ours {
			m.cfg.Logger.Debug("not linking with a member that has not shown this cluster's ID", "peer", a.name, "addr", a.addr, "err", err)
		}
	}
	switch a.kind {
	case actDial, actFormer:
		var l *Link
		var err error
		if ours {
			l, err = m.dial(ctx, a.addr, a.name, false)
		}
		answered := ""
		var refused *refusedError
		if l != nil {
			answered = l.Peer.Name
		} else if errors.As(err, &refused) {
			answered = refused.name
		}
		why := accepted
		if refused != nil && answered == a.name {
			why = refused.code
		}
		if why == refusedFull {
			m.joinIfFailed(a)
		}
		m.mu.Lock()
		if a.kind == actDial && (why == refusedFull || why == refusedDuplicate) {
			m.roster.dialRefused(start, a.name, why)
		} else if a.kind == actDial {
			m.roster.dialed(start, a.name, l != nil && answered == a.name)
		} else {
			m.roster.formerDialed(start, a.name, a.addr, answered)
		}
		m.mu.Unlock()
		return l
	default: // actProbe: test whether a failed plain serf node is back
		ctx, cancel := context.WithTimeout(ctx, m.cfg.Timings.DialTimeout)
		defer cancel()
		ok := m.probe(ctx, a.addr, a.name) == nil
		if ok {
			m.requestJoin(a.addr)
		}
		m.mu.Lock()
		m.roster.dialed(start, a.name, false) // even after a success, record a failure, so that the next probe waits for Timings.Redial
		m.mu.Unlock()
		return nil
	}
}

var errDial = errors.New("mesh: dial")

// handshake dials addr and sends this node's hello, the argument self, as a handshake
// message of the given kind. It returns the connection and the peer's hello.
func (m *Mesh) handshake(ctx context.Context, kind byte, addr string, self hello) (net.Conn, hello, error) {
	to := anyRoute(self.expects)
	if kind == kindRelay { // this dial may itself be part of a reverse dial, and must not start another
		to.reverse = false
	}
	return m.handshakeWith(ctx, kind, addr, self, to)
}

// handshakeWith is like handshake, but takes only the detours that the target allows.
func (m *Mesh) handshakeWith(ctx context.Context, kind byte, addr string, self hello, to target) (net.Conn, hello, error) {
	factor, inc := time.Duration(1), uint64(0) // inc is the process that the dial is meant for
	mayBeBusy := false
	m.mu.Lock()
	if rec := m.roster.records[to.name]; rec != nil {
		inc = rec.inc()
		mayBeBusy = rec.fails == 0 && m.local().DelaysFailures() // further dials must soon reveal a frozen member
	} else if kind == kindHello && to.name == "" {
		factor, mayBeBusy = m.roster.seedTimeoutFactor(addr), true
	}
	m.mu.Unlock()
	to.connectTimeout = factor * m.transport.dialTimeoutTo(to)
	timeout := to.connectTimeout
	// A busy peer computes its half of a TLS handshake even if the dialer has given up, so
	// repeating the dial early would keep it busy.
	if mayBeBusy {
		timeout += helloTimeout
	}
	dctx, cancel := context.WithTimeout(ctx, timeout)
	name := to.name
	conn, err := m.transport.dial(dctx, addr, to)
	cancel()
	if err != nil {
		if errors.Is(err, errPeerAuth) {
			m.noteUnreachable(name, inc)
			// TCP connected, and the TLS handshake hung. The caller's deadline does not count,
			// because it may leave too little time for a handshake with a distant peer.
			if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
				m.noteStall(name, inc)
			}
		}
		return nil, hello{}, fmt.Errorf("%w %s: %w", errDial, addr, err)
	}
	if peer, ok := peerOf(conn); ok && kind == kindServer && peer.Kind != trust.Server {
		conn.Close()
		return nil, hello{}, fmt.Errorf("%w: node %s is not a server, so it does not accept Raft connections", ErrRefused, peer.Name)
	}
	peer, err := exchangeHellos(ctx, conn, kind, self, factor*helloTimeout)
	if err == nil {
		if peer.name != name {
			m.noteUnreachable(name, inc)
		}
		return conn, peer, nil
	}
	var refused *refusedError
	if !isReverseConn(conn) && !(errors.As(err, &refused) && refused.name == name) {
		m.noteUnreachable(name, inc)
	}
	if errors.As(err, &refused) && refused.code == refusedFuture {
		m.noteRefusedAsFuture(refused.name)
	}
	conn.Close()
	return nil, hello{}, fmt.Errorf("mesh: handshake with %s: %w", addr, err)
}

// exchangeHellos sends self on a new connection, and returns the peer's answer.
func exchangeHellos(ctx context.Context, conn net.Conn, kind byte, self hello, timeout time.Duration) (hello, error) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write(appendHelloKind(nil, kind, self)); err != nil {
		return hello{}, err
	}
	peer, err := readHello(conn)
	if err != nil {
		return hello{}, err
	}
	if checkCertificate(conn, kind, peer) != accepted {
		return hello{}, fmt.Errorf("%w: the certificate does not match the claimed name of node %s", errPeerAuth, peer.name)
	}
	return peer, conn.SetDeadline(time.Time{})
}

// dial opens a link to the named node at addr, or to any node there if name is empty.
// viaSeed is true if addr is a configured seed at which this node knows no member.
func (m *Mesh) dial(ctx context.Context, addr, name string, viaSeed bool) (*Link, error) {
	m.count.inc(&m.count.Dials)
	self := m.currentHello()
	self.expects, self.viaSeed = name, viaSeed
	conn, peer, err := m.handshake(ctx, kindHello, addr, self)
	if err == nil {
		var l *Link
		if l, err = m.finishDial(ctx, conn, self, peer); err == nil {
			return l, nil
		}
		conn.Close()
	}
	m.count.inc(&m.count.DialFailures)
	if refused, ok := errors.AsType[*refusedError](err); ok {
		if refused.code == refusedTaken {
			m.reportNameConflict(refused.text, 0)
		}
		if refused.code == refusedRevoked {
			m.handleRevocation(refused.name, refused.text)
		}
	}
	m.cfg.Logger.Debug("cannot connect to peer: dial failed", "addr", addr, "err", err)
	return nil, err
}

// finishDial checks the peer's answer to this node's hello, and registers the link. The
// argument self is the hello that this node sent, and the argument peer is the answer.
func (m *Mesh) finishDial(ctx context.Context, conn net.Conn, self, peer hello) (*Link, error) {
	m.mu.Lock()
	code := accepted
	if self.expects != "" && peer.name != self.expects {
		code = refusedWrongNode // a peer on version 0.1 does not check that it is the node we meant to dial, so check here
	} else if m.conflictingAddr(peer) != "" {
		code = refusedName // another live process already has the peer's name
	} else {
		code = m.admitToCluster(peer, true, self.viaSeed)
	}
	m.mu.Unlock()
	if code != accepted {
		m.count.refused(code)
		return nil, &refusedError{code: code, name: peer.name}
	}
	return m.register(ctx, conn, self, peer, true)
}
