package api

import (
	linked "container/list"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/nowait"
)

const (
	// authTimeout is how long a connection to a secured node may stay open without presenting a valid credential.
	authTimeout = 30 * time.Second
	// evictAfter protects a new connection from eviction while it completes its TLS handshake and sends its first request.
	evictAfter = time.Second
	// probeSlots is the number of connections that are accepted beyond the limit, for health probes only.
	probeSlots = 64
	// probeTimeout is how long a connection may occupy one of the probeSlots.
	probeTimeout = 5 * time.Second

	// One client address on a port may hold addressWeight connections for each slot that is
	// still free, and one port may hold portWeight. Alone, an address therefore gets half of
	// the slots and a port three quarters, and several greedy ones still leave some free
	// (dynamic thresholds; Choudhury and Hahne 1998).
	addressWeight, portWeight = 1, 3
)

var errTooManyConns = fmt.Errorf("%w: the node, this port or this client address has reached its connection limit; close idle connections, or use another node", client.ErrOverloaded)

// A connLimiter bounds the connections of all listeners of a Server, so that clients cannot lock out the operator or the health
// probes, and unauthenticated peers cannot lock out clients. Each connection occupies a slot in one of three pools.
type connLimiter struct {
	clients connPool // network connections
	socket  connPool // Unix socket connections
	probes  connPool // reserve slots for health probes, used while the clients pool is full

	secured bool // network connections must authenticate
	fair    bool // ports and addresses get only their share of the clients pool
	// The shares of addresses and of ports apply only once this many connections are open.
	addressFloor, portFloor int64

	metrics *metrics
	log     *slog.Logger

	pendingCount atomic.Int64 // len(pending), so that requests usually avoid the lock

	mu      sync.Mutex // protects the fields below, changes to the pools, and the mutable fields of each countedConn
	pending map[connKey]*countedConn
	warned  time.Time
	// The connections in the clients pool, if it is fair. The keys of byPort have no address.
	byPort, byAddress map[connSource]int64
}

// A connSource is a client address on one listener.
type connSource struct {
	listener string
	address  netip.Addr
}

func (s connSource) port() connSource { return connSource{listener: s.listener} }

func (s connSource) String() string {
	if !s.address.IsValid() {
		return s.listener
	}
	return fmt.Sprintf("%s from %v", s.listener, s.address)
}

// A connPool is a number of connection slots.
type connPool struct {
	size      int64
	open      atomic.Int64
	evictable linked.List // the pool's pending connections, oldest first
}

// A connKey identifies a TCP connection. Protocol handlers know only the addresses, because TLS and gRPC wrap the net.Conn.
type connKey struct{ local, remote string }

// A countedConn occupies a slot in a connPool until it is closed. It is called pending
// if it has not authenticated yet, or if it is in the probes pool. A pending connection
// is closed after a timeout, or earlier if a new connection needs its slot.
type countedConn struct {
	net.Conn
	limiter  *connLimiter
	pool     *connPool
	key      connKey
	source   connSource
	accepted time.Time

	released bool
	probed   bool            // the connection has served a health probe
	element  *linked.Element // in pool.evictable; nil unless pending
	timer    *time.Timer     // nil unless pending
}

func newConnLimiter(o Options, m *metrics) *connLimiter {
	l := &connLimiter{
		secured: o.Security != nil && !o.Nodes, // connections from other nodes need not authenticate here, because the mesh port has verified them
		metrics: m, log: o.Logger, pending: make(map[connKey]*countedConn),
		byPort: make(map[connSource]int64), byAddress: make(map[connSource]int64),
	}
	limits := connlimit.For(o.MaxFiles)
	switch {
	case o.MaxConns > 0:
		limits.Clients, limits.Socket = o.MaxConns, o.MaxConns
	case o.Nodes: // many nodes may share the address of a NAT or a relay
		limits.Clients = limits.Peers
	default:
		l.fair = true
		l.addressFloor, l.portFloor = int64(limits.Unshared), int64(limits.Unshared+limits.Clients)/2
	}
	l.clients.size, l.socket.size, l.probes.size = int64(limits.Clients), int64(limits.Socket), probeSlots
	return l
}

// fitsLocked reports whether pool has a slot for a connection from source.
func (l *connLimiter) fitsLocked(pool *connPool, source connSource) bool {
	open := pool.open.Load()
	free := pool.size - open
	if pool != &l.clients {
		return free > 0
	}
	return (open < l.addressFloor || l.byAddress[source] < addressWeight*free) &&
		(open < l.portFloor || l.byPort[source.port()] < portWeight*free)
}

// countLocked adds n to the connections of the port and the address of c.
func (l *connLimiter) countLocked(c *countedConn, n int64) {
	if !l.fair || c.pool != &l.clients {
		return
	}
	l.byPort[c.source.port()] += n
	if l.byAddress[c.source] += n; l.byAddress[c.source] == 0 {
		delete(l.byAddress, c.source)
	}
}

// ConnUsage describes how close a Server is to its connection limits. Only the node's
// own status reports use it.
type ConnUsage struct {
	Clients, Socket connlimit.Usage
	Port, Address   connlimit.Usage // of the port and the client address with the most connections
}

// ConnUsage returns the current use of the connection limits.
func (m *Meter) ConnUsage() ConnUsage {
	l := m.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	of := func(p *connPool) connlimit.Usage { return connlimit.Usage{Open: int(p.open.Load()), Max: int(p.size)} }
	busiest := func(counts map[connSource]int64, weight, floor int64) connlimit.Usage {
		var source connSource
		var most int64
		for s, n := range counts {
			if n > most {
				source, most = s, n
			}
		}
		others := l.clients.open.Load() - most
		share := (l.clients.size - others + 1) * weight / (weight + 1)
		return connlimit.Usage{Open: int(most), Max: int(max(share, floor-others)), Holder: source.String()}
	}
	return ConnUsage{of(&l.clients), of(&l.socket), busiest(l.byPort, portWeight, l.portFloor), busiest(l.byAddress, addressWeight, l.addressFloor)}
}

// admit assigns a slot to a new connection of the listener at the given address, or returns
// nil if no slot is available. The argument probes is true if the connection may use the
// slots reserved for health probes.
func (l *connLimiter) admit(conn net.Conn, listener string, probes bool) *countedConn {
	pools := []*connPool{&l.clients}
	switch {
	case conn.LocalAddr().Network() == "unix":
		pools[0] = &l.socket
	case probes:
		pools = append(pools, &l.probes)
	}
	remote, _ := netip.ParseAddrPort(fmt.Sprint(conn.RemoteAddr())) // connections without an IP address count as one client
	c := &countedConn{Conn: conn, limiter: l, accepted: time.Now(), source: connSource{listener, remote.Addr().Unmap()}}
	var evicted []*countedConn
	l.mu.Lock()
	for _, pool := range pools {
		if victim := pool.victim(c.accepted); victim != nil && !l.fitsLocked(pool, c.source) {
			l.dropLocked(victim)
			evicted = append(evicted, victim)
		}
		if l.fitsLocked(pool, c.source) {
			l.addLocked(c, pool)
			break
		}
	}
	warn := (c.pool != pools[0] || evicted != nil) && c.accepted.Sub(l.warned) >= shortageLogInterval
	if warn {
		l.warned = c.accepted
	}
	l.mu.Unlock()
	for _, victim := range evicted {
		victim.Conn.Close()
	}
	if warn {
		l.log.Warn("connection limit reached: closing unauthenticated or new connections; look for a client that leaks connections", "limit", pools[0].size, "listener", listener, "client", c.source.address)
	}
	if c.pool == nil {
		l.metrics.rejected(rejectConns)
		return nil
	}
	return c
}

// victim returns the connection to evict if a slot is needed, or nil.
func (p *connPool) victim(now time.Time) *countedConn {
	if oldest := p.evictable.Front(); oldest != nil {
		if c := oldest.Value.(*countedConn); now.Sub(c.accepted) >= evictAfter {
			return c
		}
	}
	return nil
}

func (l *connLimiter) addLocked(c *countedConn, pool *connPool) {
	c.pool = pool
	pool.open.Add(1)
	l.countLocked(c, 1)
	l.metrics.connections.Inc()
	timeout := authTimeout
	switch {
	case pool == &l.probes:
		timeout = probeTimeout
	case pool == &l.socket, !l.secured:
		return
	}
	c.key = connKey{c.LocalAddr().String(), c.RemoteAddr().String()}
	c.element = pool.evictable.PushBack(c)
	c.timer = time.AfterFunc(timeout, c.expire)
	l.pending[c.key] = c
	l.pendingCount.Store(int64(len(l.pending)))
}

// clearPendingLocked exempts a connection from the timeout and from eviction.
func (l *connLimiter) clearPendingLocked(c *countedConn) {
	if c.element == nil {
		return
	}
	c.timer.Stop()
	c.pool.evictable.Remove(c.element)
	c.element, c.timer = nil, nil
	if l.pending[c.key] == c { // the entry may belong to a newer connection, if the peer reset c and reused its port
		delete(l.pending, c.key)
		l.pendingCount.Store(int64(len(l.pending)))
	}
}

// releaseLocked frees the slot of a connection. It may be called more than once.
func (l *connLimiter) releaseLocked(c *countedConn) {
	if c.released {
		return
	}
	c.released = true
	l.clearPendingLocked(c)
	c.pool.open.Add(-1)
	l.countLocked(c, -1)
	l.metrics.connections.Dec()
	if c.pool == &l.probes && !c.probed {
		l.metrics.rejected(rejectConns)
	}
}

// dropLocked releases a pending connection that the caller is about to close.
func (l *connLimiter) dropLocked(c *countedConn) {
	if c.pool == &l.clients {
		l.metrics.rejected(rejectUnauthenticated)
	}
	l.releaseLocked(c)
}

// findPending returns the pending connection with these addresses, or nil.
func (l *connLimiter) findPending(local net.Addr, remote string) *countedConn {
	if l.pendingCount.Load() == 0 || local == nil {
		return nil
	}
	key := connKey{local.String(), remote}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pending[key]
}

// authenticate exempts the connection of principal who from the authentication timeout
// and from eviction, if who has any permission. It reports whether the connection is
// still pending, that is, not exempt.
func (l *connLimiter) authenticate(local net.Addr, who *principal) (pending bool) {
	c := l.findPending(local, who.addr)
	if c == nil {
		return false
	}
	if c.pool == &l.probes || who.permissions().requireAny() != nil {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clearPendingLocked(c)
	return false
}

// isCrowded reports whether three quarters of the slots that one address can get are in use.
func (l *connLimiter) isCrowded() bool {
	size := l.clients.size
	if l.fair {
		size = max(size*addressWeight/(addressWeight+1), l.addressFloor)
	}
	return l.clients.open.Load() > size*3/4
}

// expire closes a connection that is still pending after its timeout.
func (c *countedConn) expire() {
	c.limiter.mu.Lock()
	pending := c.element != nil
	if pending {
		c.limiter.dropLocked(c)
	}
	c.limiter.mu.Unlock()
	if pending {
		c.Conn.Close()
	}
}

// NoWait implements nowait.Conn.
func (c *countedConn) NoWait() *nowait.Writer { return nowait.NewWriter(c.Conn) }

func (c *countedConn) Close() error {
	c.limiter.mu.Lock()
	c.limiter.releaseLocked(c)
	c.limiter.mu.Unlock()
	return c.Conn.Close()
}

// admitRequest applies the connection limits to an HTTP request. If it returns false, it has sent the response.
func (s *Server) admitRequest(w http.ResponseWriter, r *http.Request, path string) bool {
	l := s.limiter
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if c := l.findPending(local, r.RemoteAddr); c != nil && c.pool == &l.probes {
		w.Header().Set("Connection", "close")
		if path != "/livez" && path != "/readyz" && path != "/safe-to-stop" {
			s.fail(w, errTooManyConns)
			return false
		}
		l.mu.Lock()
		c.probed = true
		l.mu.Unlock()
		return true
	}
	// Close the connection after this response if the pool is nearly full, or if the
	// client has not authenticated. In the second case, the authentication timeout
	// could otherwise close it in the middle of a later request.
	if s.guard != nil && l.authenticate(local, s.guard.principal) || l.isCrowded() {
		w.Header().Set("Connection", "close")
	}
	return true
}
