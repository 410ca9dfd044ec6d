package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A service is a type of connection, other than a link, that peers open on the mesh
// port: API, consensus or relay.
type service struct {
	name  string // used in error messages
	kind  byte   // handshake kind that selects this service
	limit int    // maximum number of open inbound connections
	open  int
	conns chan net.Conn
	count *PortStats
}

// An APIConn is an inbound connection from [Mesh.APIConns] or [Mesh.ServerConns]. Only
// the peer's handshake has been read from it.
type APIConn struct {
	net.Conn
	once    sync.Once
	onClose func()
}

// NoWait implements nowait.Conn.
func (c *APIConn) NoWait() *nowait.Writer { return nowait.NewWriter(c.Conn) }

// ConnectionState returns the TLS state, which identifies the peer. It returns the zero
// value for a plaintext connection.
func (c *APIConn) ConnectionState() tls.ConnectionState {
	if t, ok := c.Conn.(interface{ ConnectionState() tls.ConnectionState }); ok {
		return t.ConnectionState()
	}
	return tls.ConnectionState{}
}

// Close closes the connection and frees its slot in the connection limit. It may be
// called more than once.
func (c *APIConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(c.onClose)
	return err
}

// DialAPI connects to another member's API through its mesh port. The caller owns the
// connection, which stays open when this Mesh stops.
//
// DialAPI returns ErrUnknownMember if the member is unknown or is a stock serf node. It
// returns ErrRefused, with the reason, if the member is at its connection limit or
// another process answers at its address. It returns ErrNotRunning unless Run is
// running.
func (m *Mesh) DialAPI(ctx context.Context, name string) (net.Conn, error) {
	return m.dialService(ctx, &m.api, name)
}

// DialServer is like DialAPI, but connects to the consensus (Raft) service of a member
// that is a server.
func (m *Mesh) DialServer(ctx context.Context, name string) (net.Conn, error) {
	return m.dialService(ctx, &m.server, name)
}

func (m *Mesh) dialService(ctx context.Context, p *service, name string) (net.Conn, error) {
	m.mu.Lock()
	running := m.phase == phaseRunning
	addr, err := m.roster.meshAddr(name)
	m.mu.Unlock()
	if !running {
		return nil, ErrNotRunning
	}
	if err != nil {
		return nil, fmt.Errorf("connect to the %s service of node %s: %w", p.name, name, err)
	}
	m.count.inc(&p.count.Dials)
	self := m.currentHello()
	self.expects = name
	conn, peer, err := m.handshake(ctx, p.kind, addr, self)
	if err == nil && peer.name != name {
		conn.Close()
		err = fmt.Errorf("%w: expected the requested node, but reached a different node, %s, at %s", ErrRefused, peer.name, addr)
	}
	if err != nil {
		m.count.inc(&p.count.DialFailures)
		return nil, fmt.Errorf("connect to the %s service of node %s: %w", p.name, name, err)
	}
	return conn, nil
}

// APIConns delivers the connections that peers open with DialAPI, as *APIConn. The
// receiver owns them. When Run returns, the channel and all open connections are
// closed.
func (m *Mesh) APIConns() <-chan net.Conn { return m.api.conns }

// APIConnCount returns the number of open connections of APIConns, and their limit.
func (m *Mesh) APIConnCount() (open, limit int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.api.open, m.api.limit
}

// GatewayConnCount returns the number of streams that this node carries as a gateway, and their limit.
func (m *Mesh) GatewayConnCount() (open, limit int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.gateway.open, m.gateway.limit
}

// ServerConns is like APIConns, for connections that peers open with DialServer.
func (m *Mesh) ServerConns() <-chan net.Conn { return m.server.conns }

// serviceFor returns the service that a handshake kind selects, or nil.
func (m *Mesh) serviceFor(kind byte) *service {
	for _, p := range []*service{&m.api, &m.server, &m.relay} {
		if p.kind == kind {
			return p
		}
	}
	return nil
}

// acceptService accepts or refuses an inbound connection to service p after the peer's
// hello has been read. It applies the same admission checks as for a link, except that
// a peer may have several connections.
func (m *Mesh) acceptService(ctx context.Context, p *service, conn net.Conn, peer hello) {
	m.mu.Lock()
	code := m.roster.admit(time.Now(), peer)
	if code == accepted && !m.roster.cluster.sameCluster(peer) {
		code = refusedForeign
	}
	text := ""
	if conflictAddr := m.conflictingAddr(peer); conflictAddr != "" && (code == accepted || code == refusedSuperseded && peer.level >= protocol.ClusterIDs) {
		code, text = refusedTaken, conflictAddr
	}
	if code == accepted && p.open >= p.limit {
		code = refusedFull
	}
	if code == accepted {
		p.open++
	}
	m.mu.Unlock()
	if code != accepted {
		m.count.inc(&p.count.Refused)
		m.sendRefusal(conn, code, text, peer)
		return
	}
	c := &APIConn{Conn: conn}
	connCtx, cancel := context.WithCancel(ctx)
	c.onClose = func() { // must be set before AfterFunc below can close c
		cancel()
		m.mu.Lock()
		p.open--
		m.mu.Unlock()
	}
	context.AfterFunc(connCtx, func() { c.Close() })
	_, err := conn.Write(appendHello(nil, m.currentHello()))
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil || ctx.Err() != nil {
		c.Close()
		return
	}
	m.count.inc(&p.count.Made)
	select { // blocks only while the channel's buffer is full
	case p.conns <- c:
	case <-ctx.Done():
		c.Close()
	}
}

var errStockSerf = errors.New("the member is a stock serf node and does not run meshkv")

// meshAddr returns the address of the named member's mesh port.
func (r *roster) meshAddr(name string) (string, error) {
	if name == r.self.name {
		return "", fmt.Errorf("%w: cannot connect to this node itself", ErrUnknownMember)
	}
	rec := r.records[name]
	if rec == nil {
		return "", ErrUnknownMember
	}
	switch v := r.view(rec); {
	case v.Status == StatusUnknown && rec.link != nil: // linked, but not yet reported by serf
		return rec.link.peer.addr, nil
	case v.Status == StatusUnknown, v.Status == StatusReaped:
		return "", ErrUnknownMember
	case v.Inc == 0:
		return "", fmt.Errorf("%w: %w", ErrUnknownMember, errStockSerf)
	default:
		return v.Addr, nil
	}
}
