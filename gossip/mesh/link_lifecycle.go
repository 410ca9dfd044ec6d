package mesh

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/wait"
)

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
