package mesh

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A node cannot tell from its outbound connections whether peers can reach its
// advertised address. So it asks a peer to open a test connection to that address,
// called a dial-back. Normally the node asks one peer. While any dial-back has failed,
// it asks all peers. The peer that dials also remembers the result. The one peer may be
// on the node's side of a firewall, so a peer whose dial fails runs the test unasked.
// It also repeats a failed test unasked, because the node may have discarded that result.

const (
	firstDialBackDelay   = 3 * time.Second  // delay between startup and the first request, unless a ping fails sooner
	dialBackInterval     = 10 * time.Second // interval while the address is unconfirmed
	slowDialBackInterval = time.Minute      // interval once the address is confirmed, or if the node is behind NAT
)

// Results of a dial-back, sent as the payload of frameDialBackResult.
const (
	dialBackFailed = iota
	dialBackOK
	dialBackFailedNAT // failed, and the node dials from an address other than the one it advertises
)

// verifyAddress asks peers to dial this node's advertised address, until ctx is done.
// It asks frequently until every peer that tried has reached this node, and rarely
// afterwards.
func (m *Mesh) verifyAddress(ctx context.Context) {
	next, pingFailed := time.After(firstDialBackDelay), m.pingFailed
	for {
		select {
		case <-ctx.Done():
			return
		case <-pingFailed: // if peers cannot reach this node either, it must find out before they declare it dead
			pingFailed = nil
			m.requestDialBacks()
			continue
		case <-next:
			pingFailed = nil
		}
		done := m.requestDialBacks() // keep checking even when done: a peer may dial back without being asked, and fail
		delay := dialBackInterval
		silent := m.Silent()
		m.mu.Lock()
		for _, name := range silent {
			if l := m.byName[name]; l != nil {
				wait.Notify(l.dialBackRequested)
			}
		}
		if done || m.natExpected() {
			delay = slowDialBackInterval
		}
		m.mu.Unlock()
		next = time.After(delay)
	}
}

// requestDialBacks asks one peer to dial back, or all peers if a dial-back has failed.
// It sends nothing and returns true if the address is already confirmed.
func (m *Mesh) requestDialBacks() (done bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	tested, failed := false, false
	for _, rec := range m.roster.activeRecords() {
		if rec.link == nil {
			rec.path.DialIn = paths.Untested // the result may be stale
		}
		tested, failed = tested || rec.path.DialIn != paths.Untested, failed || rec.path.DialIn == paths.Missed
	}
	if tested && !failed {
		return true
	}
	for _, l := range m.byName {
		if l.Peer.Level >= protocol.DialBacks {
			l.enqueue(frameDialBack, nil)
			if !failed {
				break
			}
		}
	}
	return false
}

// dialBack dials the advertised address of l's peer and sends the peer the result, if
// it is conclusive.
func (m *Mesh) dialBack(ctx context.Context, l *Link) {
	if len(m.transport.gateways()) > 0 {
		return // this node is partially connected, so a failure would say nothing about the peer
	}
	if !l.dialingBack.CompareAndSwap(false, true) {
		return // at most one dial-back per link at a time
	}
	defer l.dialingBack.Store(false)
	m.dialing.Add(1)
	// A peer that has been slow since the link opened looks distant instead of lagging.
	lags := func() bool { return l.lags() || l.RTT() > m.cfg.Timings.DialTimeout/3 }
	result := m.testAddress(ctx, l.Peer.Addr, l.Peer.Name, m.probeInFamily(l), lags)
	m.dialing.Add(-1)
	if result == paths.Untested {
		return // the peer asks again
	}
	m.mu.Lock()
	if m.byName[l.Peer.Name] == l {
		m.roster.records[l.Peer.Name].path.SetDialOut(l.Peer.Inc, result)
	}
	m.mu.Unlock()
	m.poke() // relay routes may have to change
	answer := []byte{dialBackFailed}
	if result == paths.Reached {
		answer[0] = dialBackOK
	} else if l.addrMismatch {
		answer[0] = dialBackFailedNAT
	}
	l.writeAny(frameDialBackResult, answer)
}

// handleDialBackResult records whether l's peer could dial this node back.
func (m *Mesh) handleDialBackResult(l *Link, answer byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byName[l.Peer.Name] != l {
		return
	}
	result := paths.Missed
	if answer == dialBackOK {
		result = paths.Reached
	}
	m.roster.records[l.Peer.Name].path.DialIn = result
	m.roster.inbound.BehindNAT = m.roster.inbound.BehindNAT || answer == dialBackFailedNAT
	m.poke() // relay routes may have to change
}

// checkSourceAddr records whether the peer connected from an IP address other than the
// one it advertises. Such a peer may be behind NAT, so this node will test whether the
// advertised address is reachable, even if the peer does not ask for the test.
func (l *Link) checkSourceAddr(conn net.Conn) {
	from, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	at, e := netip.ParseAddrPort(l.Peer.Addr)
	l.addrMismatch = err == nil && e == nil && l.Peer.Level >= protocol.DialBacks && from.Addr().Unmap() != at.Addr().Unmap()
}
