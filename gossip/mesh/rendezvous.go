package mesh

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/detour"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
)

// This file opens the connections of reverse dials, with a kindRelay handshake, and hands them
// to package detour.

const maxRendezvousConns = 1024 // open inbound rendezvous connections at one member

// isReverseConn reports whether conn, or the connection beneath its TLS layer, took a detour.
func isReverseConn(conn net.Conn) bool {
	if c, ok := conn.(*peerConn); ok {
		return c.reverse
	}
	_, ok := conn.(*detour.Conn)
	return ok
}

// A halfCloser adds CloseWrite to an APIConn, so that a relayed stream can be half-closed.
type halfCloser struct{ *APIConn }

func (c halfCloser) CloseWrite() error { return detour.CloseWrite(c.Conn) }

// reverseDial opens a stream to the named undialable member by asking it to dial out.
func (m *Mesh) reverseDial(ctx context.Context, name string) (net.Conn, error) {
	send := func(r detour.Request) error { return m.transport.sendReverseDialRequest(r, name) }
	m.mu.Lock()
	points := m.roster.meetingPoints(time.Now(), name, m.relayLink)
	m.mu.Unlock()
	if len(points) == 0 {
		return m.transport.rendezvous.Invite(ctx, detour.Invitation{Target: name, At: relays.ID(m.self.name), Send: send})
	}
	relay := points[rand.IntN(len(points))]
	conn, err := m.dialService(ctx, &m.relay, relay)
	if err == nil {
		inv := detour.Invitation{Target: name, At: relays.ID(relay), Send: send}
		conn, err = detour.InviteToRelay(ctx, conn, inv, m.transport.detourTimeout())
	}
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, errNoRoute) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.roster.editPath(name, func(_ *record, p *paths.Peer) { p.MissedRendezvous(time.Now(), relay) })
	}
	return conn, err
}

// meetingPoints returns the relays at which this node may meet the named member.
func (r *roster) meetingPoints(now time.Time, name string, links relays.Links) []string {
	if rec := r.records[name]; rec != nil {
		return r.relays.MeetingPoints(now, name, &rec.path, links)
	}
	return r.relays.MeetingPoints(now, name, new(paths.Peer), links)
}

// answerReverseDial dials the meeting point named in the request and handles the stream as an
// inbound connection.
func (m *Mesh) answerReverseDial(ctx context.Context, r detour.Request) {
	m.mu.Lock()
	name := ""
	if rec := m.roster.ids[r.At]; rec != nil {
		name = rec.member.Name
	}
	m.mu.Unlock()
	if name == "" {
		return
	}
	conn, err := m.dialService(ctx, &m.relay, name)
	if err == nil {
		conn, err = detour.Answer(ctx, conn, r, m.transport.detourTimeout())
	}
	if err != nil {
		m.cfg.Logger.Debug("cannot open the connection that a peer requested because it cannot dial this node", "at", name, "err", err)
		return
	}
	m.transport.handleReverseConn(conn)
}

// serveDetours handles inbound rendezvous and gateway connections, and reverse dial
// requests, until ctx is done.
func (m *Mesh) serveDetours(ctx context.Context, work *sync.WaitGroup) {
	t := m.transport
	for {
		select {
		case <-ctx.Done():
			return
		case conn := <-m.relay.conns:
			work.Go(func() { t.rendezvous.Serve(ctx, halfCloser{conn.(*APIConn)}, t.detourTimeout()) })
		case conn := <-m.gateway.conns:
			work.Go(func() {
				if err := t.copier.ServeGateway(ctx, halfCloser{conn.(*APIConn)}, m.connectMember); err != nil {
					m.cfg.Logger.Debug("cannot open the connection that a member requested from this node as its gateway", "from", conn.RemoteAddr().String(), "err", err)
				}
			})
		case r := <-t.reverseDials.Requests():
			if t.reverseDials.TryStart(r) {
				work.Go(func() {
					defer t.reverseDials.Finish(r)
					m.answerReverseDial(ctx, r)
				})
			}
		}
	}
}
