package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/trust"
)

const (
	helloTimeout   = 3 * time.Second
	resolveTimeout = 2 * time.Second
)

// control is the control loop. It periodically asks the roster (the membership state
// machine) for actions, such as dials, and runs each in a goroutine that it adds to
// work. After idleAfter without activity, the loop runs less often until the method
// poke wakes it.
func (m *Mesh) control(ctx context.Context, cancel context.CancelCauseFunc, work *sync.WaitGroup) {
	next := time.NewTimer(0)
	defer next.Stop()
	lastActivity, idle := time.Now(), false
	checking := make(chan struct{}, 1) // semaphore: one name conflict check at a time
	for {
		select {
		case <-ctx.Done():
			return
		case due := <-next.C:
			awaitCPU(m.cfg.Network)
			now := time.Now()
			if m.tick(ctx, due, now, work) {
				lastActivity = now
			}
			delay := tickDelay(now, lastActivity)
			idle = delay > controlTick
			next.Reset(delay)
			continue
		case <-m.activity:
		case c := <-m.conflicts:
			m.handleConflict(ctx, cancel, work, c, checking)
		case err := <-m.revoked:
			cancel(err)
		}
		lastActivity = time.Now()
		if idle {
			idle = false
			next.Reset(0)
		}
	}
}

// tickDelay returns the time until the control loop's next tick, given the time of its
// last activity.
func tickDelay(now, lastActivity time.Time) time.Duration {
	if now.Sub(lastActivity) < idleAfter {
		return controlTick
	}
	return pulse.Until(now, idleTick)
}

// tick runs the iteration of the control loop that was scheduled for due, and reports whether
// a member changed or an action was started.
func (m *Mesh) tick(ctx context.Context, due, now time.Time, work *sync.WaitGroup) bool {
	m.mu.Lock()
	if m.roster.monitor.TimerFired(due, now) {
		m.count.inc(&m.count.TimersLate)
	}
	m.refreshLinkLiveness(now)
	wasPartial := m.roster.partial()
	acts := m.roster.tick(now, maxDialing-int(m.dialing.Load()))
	var obsolete []*Link // to be replaced by direct or encrypted links
	if wasPartial && !m.roster.partial() {
		obsolete = m.relayedLinks()
	}
	if l := m.roster.local(now); l != m.local() {
		m.condition.Store(&l)
	}
	if isolated := m.local().Isolated; isolated != m.me.reportsIsolation {
		m.me.reportsIsolation = isolated
		m.swim.NoteIsolation()
		m.updateTags()
	}
	m.updateRoutes(now)
	m.startAddressTests(ctx, now, work)
	m.updateWanted()
	m.updateSecurity()
	if m.cfg.Security != nil && m.cfg.Permissive {
		obsolete = append(obsolete, needlessPlaintextLinks(m.byName, m.roster.records)...)
	}
	changed := len(m.roster.changed) > 0 // for example, a member became suspect
	m.mu.Unlock()
	if changed {
		wait.Notify(m.wake)
	}
	for _, l := range obsolete {
		l.Close()
	}
	for _, a := range acts {
		m.act(ctx, a, work)
	}
	return changed || len(acts) > 0
}

// updateSecurity tells the packet encryption about a change of the members. m.mu must be held.
func (m *Mesh) updateSecurity() {
	if m.cfg.Security == nil || m.securedVersion == m.roster.version {
		return
	}
	m.securedVersion = m.roster.version
	m.cfg.Security.SetMembers(len(m.roster.order))
	if m.cfg.Permissive {
		m.transport.encryptedAddrs.Store(m.roster.encryptedMembers())
	}
}

// needlessPlaintextLinks returns the plaintext links to members that have a certificate. A permissive node
// opens one if it redials a peer before it learns that the peer has enrolled. Such a link carries no
// permissions or revocations.
func needlessPlaintextLinks(byName map[string]*Link, records map[string]*record) (links []*Link) {
	for name, l := range byName {
		rec := records[name]
		if !l.Peer.Secured && rec != nil && rec.member.Secured && rec.member.Inc == l.Peer.Inc {
			links = append(links, l)
		}
	}
	return links
}

func (m *Mesh) handleConflict(ctx context.Context, cancel context.CancelCauseFunc, work *sync.WaitGroup, c conflict, checking chan struct{}) {
	if c.name != m.self.name {
		m.cfg.Logger.Debug("two processes at different addresses use the same node name", "peer", c.name, "addr", c.known.addr, "other", c.reported.addr)
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.roster.noteClaim(time.Now(), c.name, c.reported) {
			m.count.inc(&m.count.Claims)
		}
		return
	}
	select {
	case checking <- struct{}{}:
		work.Go(func() {
			defer func() { <-checking }()
			if err := m.resolveNameConflict(ctx, c.reported); err != nil {
				cancel(err)
			}
		})
	default:
	}
}

func (m *Mesh) act(ctx context.Context, a action, work *sync.WaitGroup) {
	switch a.kind {
	case actJoin:
		m.swim.Join(swim.Address{Name: a.name, Addr: a.addr})
	case actSuspect:
		m.swim.SuspectPredecessor(a.name, a.inc)
	case actDrop, actSurplus:
		if a.kind == actSurplus {
			m.count.inc(&m.count.LinksSurplus)
		}
		m.mu.Lock()
		l := m.byName[a.name]
		m.mu.Unlock()
		if l != nil {
			l.Close()
		}
	case actSeed:
		work.Go(func() { m.dialSeed(ctx, a.seed, work) })
	case actSearch:
		work.Go(func() { m.searchGateways(ctx, a) })
	case actDial, actProbe, actFormer:
		work.Go(func() {
			if l := m.runDial(ctx, a); l != nil {
				m.serve(ctx, l)
			}
		})
	}
}

// refreshLinkLiveness rechecks the peers that SWIM reports as failed but that have a
// link. It tells the roster when each of those links last received data. m.mu must be
// held.
func (m *Mesh) refreshLinkLiveness(now time.Time) {
	for _, name := range m.roster.failedWithLink() {
		if l := m.byName[name]; l != nil {
			m.roster.checkLinkLiveness(now, name, l.Heard())
		}
	}
}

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
		full := refused != nil && refused.code == refusedFull
		if full && answered == a.name {
			m.joinIfFailed(a)
		}
		m.mu.Lock()
		if a.kind == actDial && full && answered == a.name {
			m.roster.dialRefused(start, a.name)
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
	m.mu.Lock()
	if rec := m.roster.records[to.name]; rec != nil {
		inc = rec.inc()
	} else if kind == kindHello && to.name == "" {
		factor = m.roster.seedTimeoutFactor(addr)
	}
	m.mu.Unlock()
	dctx, cancel := context.WithTimeout(ctx, factor*m.transport.dialTimeoutTo(to))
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
	var refused *refusedError
	if errors.As(err, &refused) {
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

// handleInbound handles a connection that a peer opened with dial or DialAPI. It calls
// the callback identified once it has read the peer's hello. If the connection becomes
// a link, handleInbound serves the link until it closes.
func (m *Mesh) handleInbound(ctx context.Context, conn net.Conn, identified func()) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	conn.SetDeadline(time.Now().Add(helloTimeout))
	kind, peer, err := readHandshake(io.MultiReader(bytes.NewReader([]byte{magicByte}), conn))
	identified()
	if err != nil {
		var refused *refusedError // reports an unsupported handshake version
		if errors.As(err, &refused) && refused.code == refusedVersion {
			m.refuse(conn, refusedVersion, "", peer)
			return
		}
		m.count.inc(&m.count.StreamsUnknown)
		conn.Close()
		return
	}
	if code := checkCertificate(conn, kind, peer); code != accepted {
		m.refuse(conn, code, "", peer)
		return
	}
	if kind == kindGateway {
		m.acceptGateway(ctx, conn, peer)
		return
	}
	if p := m.serviceFor(kind); p != nil {
		m.acceptService(ctx, p, conn, peer)
		return
	}
	code, text, self := m.checkLinkHello(peer)
	if code != accepted {
		m.refuse(conn, code, text, peer)
		return
	}
	_, err = conn.Write(appendHello(nil, self))
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		conn.Close()
		return
	}
	if l, err := m.register(ctx, conn, self, peer, false); err == nil {
		m.serve(ctx, l)
	}
}

// checkLinkHello decides whether to accept an inbound link. It returns the decision,
// the text to send with a refusal, and this node's hello.
func (m *Mesh) checkLinkHello(peer hello) (code refusal, text string, self hello) {
	m.mu.Lock()
	defer m.mu.Unlock()
	code = m.roster.offer(time.Now(), peer, false)
	if code == accepted || code == refusedSuperseded && peer.level >= protocol.ClusterIDs {
		if conflictAddr := m.conflictingAddr(peer); conflictAddr != "" {
			return refusedTaken, conflictAddr, self
		}
	}
	self = m.currentHelloLocked()
	if code == refusedName && peer.level >= protocol.ClusterIDs {
		if !peer.leaving && peer.process != self.process && !yields(self, peer.helloExt) { // record the name conflict now, because the peer may exit before we dial it
			m.lastNameConflict.Store(&Namesake{peer.addr, time.Now()})
		}
		m.reportNameConflict(peer.addr, peer.inc)
	}
	if code == accepted {
		code = m.admitToCluster(peer, false, peer.viaSeed)
	}
	return code, "", self
}

// refuse counts a refused link, sends the refusal and closes conn.
func (m *Mesh) refuse(conn net.Conn, code refusal, text string, peer hello) {
	m.count.refused(code)
	m.sendRefusal(conn, code, text, peer)
}

func (m *Mesh) sendRefusal(conn net.Conn, code refusal, text string, peer hello) {
	m.cfg.Logger.Debug("refused an incoming connection", "peer", peer.name, "addr", peer.addr, "reason", code.String())
	conn.Write(appendRefusal(nil, refusedError{code: code, name: m.self.name, text: text, helloExt: m.currentHello().helloExt}))
	conn.Close()
}

// register installs conn as the link to peer. The argument self is the hello that this
// node sent. register repeats the admission checks, because the state may have changed
// during the handshake. If the checks fail, it closes conn.
func (m *Mesh) register(ctx context.Context, conn net.Conn, self, peer hello, dialed bool) (*Link, error) {
	m.mu.Lock()
	code := m.roster.offer(time.Now(), peer, dialed)
	if ctx.Err() != nil || self.inc != m.roster.self.inc {
		code = refusedClosing
	}
	if code != accepted {
		m.mu.Unlock()
		m.count.refused(code)
		conn.Close()
		return nil, &refusedError{code: code, name: peer.name}
	}
	p := Member{Name: peer.name, Inc: peer.inc, Addr: peer.addr, Level: peer.level, Status: StatusAlive}
	if rec := m.roster.records[peer.name]; rec != nil && rec.member.Inc == peer.inc {
		p.APIAddr, p.Zone, p.Roles = rec.member.APIAddr, rec.member.Zone, rec.member.Roles
	}
	_, p.Secured = peerOf(conn)
	l := newLink(conn, p, m.cfg.Timings)
	l.reverse = isReverseConn(conn)
	l.direct = dialed && !l.reverse
	if !dialed && !l.reverse {
		l.checkSourceAddr(conn)
	}
	l.onControlFrame = m.controlFrameHandler(l)
	l.dialed = dialed
	old := m.byName[peer.name]
	var evicted *Link
	if old != nil { // mark the old link closed under the lock, before the new link is visible
		old.markClosed(ErrLinkClosed)
	} else if len(m.byName) >= m.cfg.MaxLinks { // at the link limit; roster.offer has made sure that an unwanted link exists to close
		evicted = m.byName[m.roster.evictionCandidate(time.Now())]
	}
	m.byName[peer.name] = l
	m.roster.linkUp(time.Now(), peer, dialed)
	rec := m.roster.records[peer.name]
	rec.path.OtherFamily = l.otherFamily()
	rec.path.EverLinked = rec.path.EverLinked || !l.reverse
	l.wanted.Store(m.roster.needsLink(rec))
	l.afterStall.Store(rec.path.Stalled())
	m.newLinks = append(m.newLinks, l)
	l.sendClusterIDs(m.roster.cluster.ids)
	m.mu.Unlock()
	if old != nil {
		old.Close()
	}
	if evicted != nil {
		m.count.inc(&m.count.LinksSurplus)
		evicted.Close()
	}
	m.count.inc(&m.count.LinksMade)
	m.cfg.Logger.Debug("connected to peer", "peer", peer.name, "peer_inc", fmt.Sprintf("%016x", peer.inc), "addr", l.Addr(), "dialed", dialed)
	m.poke()
	return l, nil
}

// serve runs the link's keep-alive loop until the link closes, and then unregisters it.
func (m *Mesh) serve(ctx context.Context, l *Link) {
	var dialBacks sync.WaitGroup
	defer dialBacks.Wait()
	dialBack := func() { dialBacks.Go(func() { m.dialBack(ctx, l) }) }
	if l.addrMismatch {
		dialBack()
	}
	l.run(ctx, dialBack)
	if l.stalled() {
		m.noteStall(l.Peer.Name, l.Peer.Inc)
	}
	m.mu.Lock()
	if m.byName[l.Peer.Name] == l {
		delete(m.byName, l.Peer.Name)
		m.roster.linkDown(time.Now(), l.Peer.Name)
	}
	m.newLinks = slices.DeleteFunc(m.newLinks, func(o *Link) bool { return o == l })
	m.mu.Unlock()
	m.count.inc(&m.count.LinksLost)
	m.cfg.Logger.Debug("disconnected from peer", "peer", l.Peer.Name, "err", l.Err())
	m.poke()
}

// controlFrameHandler returns the handler for the membership-related frames that arrive
// on l.
func (m *Mesh) controlFrameHandler(l *Link) func(kind byte, payload []byte) error {
	at, _ := netip.ParseAddrPort(l.Peer.Addr) // parseHello has validated the address
	from := net.UDPAddrFromAddrPort(at)
	return func(kind byte, payload []byte) error {
		switch kind {
		case framePacket:
			switch {
			case isGatewayPacket(payload):
				m.passPacket(payload)
			case len(payload) > 0 && swim.IsTraffic(payload[0]):
				m.swim.HandleLinkPacket(payload, from)
			default:
				m.transport.handleOwnPacket(payload)
			}
			return nil
		case frameDialBack:
			wait.Notify(l.dialBackRequested)
			return nil
		case frameDialBackResult:
			m.handleDialBackResult(l, payload[0])
			return nil
		case frameRemoved:
			m.handleRemoval(parseRemoval(payload), l.Peer.Name)
			return nil
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		switch kind {
		case frameBye:
			m.roster.noteBye(l.Peer.Name, l.Peer.Inc)
			m.poke()
		case frameStopped:
			m.handleStopNotice(payload, l.Peer.Name)
		case frameWant:
			if m.byName[l.Peer.Name] == l {
				m.roster.setPeerWants(l.Peer.Name, payload[0] == 1)
			}
		case frameClusterIDs:
			ids, _, err := cutClusterIDs(payload)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrFrame, err)
			}
			m.mergeClusterIDs(ids)
		}
		return nil
	}
}
