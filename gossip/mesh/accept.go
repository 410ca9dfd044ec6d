package mesh

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/meshkv/meshkv/internal/model/protocol"
)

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
