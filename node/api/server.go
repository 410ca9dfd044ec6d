package api

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/base/features/prometheus"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/services/hold"
	"github.com/meshkv/meshkv/trust/vault"
)

// Options configure a Server. Zero values select the defaults.
type Options struct {
	// Registry is served at /metrics, and the server registers its own metrics in it. A
	// registry can be used by only one Server. Default: a new registry.
	Registry *prometheus.Registry
	// SparseMetrics omits from /metrics the counters and histograms that have counted
	// nothing, if they have a label other than keyspace or group.
	SparseMetrics bool
	// Logger receives debug messages about misbehaving connections. Default: discard.
	Logger *slog.Logger
	// Host is the host name on which the server listens, if any. To prevent DNS
	// rebinding attacks, a request to a loopback address is accepted only if its Host
	// header is this name, another name of the machine, or an IP address.
	Host string
	// Security holds the clients' permissions and the node's TLS certificate. Default:
	// none, so every client may do everything.
	Security *vault.Vault
	// RotateAuthority executes one step of a CA rotation, such as
	// client.AuthorityRenew. Default: rotations are rejected.
	RotateAuthority func(ctx context.Context, step string) error
	// CheckRevocation returns an error if the named node should not be revoked. It is
	// skipped if the caller forces the revocation. Default: no check.
	CheckRevocation func(ctx context.Context, name string) error
	// CheckClock returns an error if the wall clock is too unreliable to compute a
	// token's expiry time. Default: no check.
	CheckClock func() error
	// Nodes means that the server's connections come from other nodes through the mesh
	// port, which has verified their certificates.
	Nodes bool
	// Permissive accepts plain HTTP from any address, and lets clients without
	// credentials do everything. It keeps existing clients working while a running
	// cluster is being converted to a secured one.
	Permissive bool
	// Audit receives the administrative calls and denials of a secured node. Default:
	// no audit log.
	Audit *audit.Log
	// Served, if set, is called after each request. It must not block.
	Served func(Request)
	// IsStrong reports whether a keyspace is strong, as far as the node knows. Endpoints use it to translate a
	// request into the right call, so it must be cheap. Default: no keyspace is strong.
	IsStrong func(keyspace string) bool
	// PlacementID returns the ID of the placement table, within which the revisions of a strong
	// keyspace do not repeat. Default: clients are told none.
	PlacementID func() string
	// ProtocolVersion returns the highest protocol version that all nodes of the
	// cluster support. The first release of meshkv has protocol version 0. By default,
	// the server assumes that no node runs that release.
	ProtocolVersion func() int
	// NotReady returns the reasons why /readyz fails. It must be cheap. Default: the node is always ready.
	NotReady func() []string
	// Warnings returns the problems that /readyz?verbose reports even though the node is ready. Default: none.
	Warnings func() []string
	// Flush returns once the node's writes to eventual keyspaces would survive a crash of the
	// process. The server calls it before it acknowledges a write. Default: it does not wait.
	Flush func() error
	// Keyspaces serves the HTTP requests that join or leave a keyspace, or that
	// override the circuit breaker for mass deletions. Default: such requests are
	// rejected.
	Keyspaces KeyspaceAdmin
	// Services and Holds serve the service catalog and the entries that are bound to a
	// connection. Only package node can set them. Default: such requests are rejected.
	Services *services.Catalog
	Holds    *hold.Table

	// Timeout limits an HTTP request that has no timeout parameter. Default 10s.
	Timeout time.Duration
	// Heartbeat is the idle time after which an HTTP watch sends a heartbeat event.
	// Default 15s.
	Heartbeat time.Duration
	// IdleTimeout closes native connections on which nothing arrives. Live clients send
	// pings. Default 60s.
	IdleTimeout time.Duration
	// KeepAlive closes idle HTTP connections. It must exceed the idle timeout of load
	// balancers, which is up to 10 minutes; otherwise they send requests on connections
	// that the server is closing. Default 620s.
	KeepAlive time.Duration
	// WriteTimeout closes connections whose client stops reading. Default 30s.
	WriteTimeout time.Duration
	// MaxConns bounds the network connections of Serve and WrapListener together. Unix
	// sockets have a separate limit of the same size, and health probes have a
	// small reserve. By default, the limits derive from MaxFiles, and one port or client
	// address gets only a share of the connections.
	MaxConns int
	// MaxFiles is the number of file descriptors from which the default connection limits
	// derive. Default: the limit of the process.
	MaxFiles int
	// MaxWatches limits the watches on all connections together. Further ones are
	// rejected as overloaded, except for a reserve of a tenth for client addresses that
	// have few, and another tenth for clients of a Unix socket. Default 10,000.
	MaxWatches int
	// MaxInflight limits the requests in flight on one native connection. Further ones
	// are rejected as overloaded. Default 1024.
	MaxInflight int
	// MaxInflightBytes limits the total size of the requests in flight. Further ones
	// are rejected as overloaded, with reserves as for MaxWatches. Default 256 MiB.
	MaxInflightBytes int64
	// MaxMemory returns the memory limit of the process in bytes, or 0 if it has none. Replies
	// that clients have not read yet may use a quarter of it, or else 1 GiB.
	MaxMemory func() int64
	// LimitReads rejects the Consul, etcd and Redis reads that could exceed MaxMemory.
	LimitReads bool
	// Meter, if not nil, is the result of [NewMeter]. It must not be shared between servers.
	Meter *Meter
}

func (o Options) withDefaults() Options {
	setDefault(&o.Timeout, 10*time.Second)
	setDefault(&o.Heartbeat, 15*time.Second)
	setDefault(&o.IdleTimeout, 60*time.Second)
	setDefault(&o.KeepAlive, 620*time.Second)
	setDefault(&o.WriteTimeout, 30*time.Second)
	setDefault(&o.MaxFiles, connlimit.Files())
	setDefault(&o.MaxWatches, 10_000)
	setDefault(&o.MaxInflight, 1024)
	setDefault(&o.MaxInflightBytes, 256<<20)
	if o.MaxMemory == nil {
		o.MaxMemory = func() int64 { return 0 }
	}
	if o.PlacementID == nil {
		o.PlacementID = func() string { return "" }
	}
	if o.IsStrong == nil {
		o.IsStrong = func(string) bool { return false }
	}
	if o.ProtocolVersion == nil {
		o.ProtocolVersion = func() int { return 1 }
	}
	if o.NotReady == nil {
		o.NotReady = func() []string { return nil }
	}
	if o.Warnings == nil {
		o.Warnings = func() []string { return nil }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func setDefault[T int | int64 | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

// A Server serves the API of one node. Safe for concurrent use.
type Server struct {
	*service
	guard *guard // checks the permissions of one client; nil allows everything
}

// A service is the state that all per-client views of a Server share.
type service struct {
	node client.Caller // executes the calls
	opts Options
	log  *slog.Logger
	*Meter
	browsers *browserGuard
	draining context.Context // canceled by Shutdown
	drain    context.CancelFunc

	files         fileShortage
	signIns       signIns
	unread        *unread.Budget
	watches       fairshare.Budget // open watches on all connections
	inflightBytes fairshare.Budget // size of the requests in flight on all connections
	burstPages    pageSlots

	mu       sync.Mutex // protects the fields below
	requests int        // HTTP requests in flight, excluding watches and leave
	idle     chan struct{}
	native   map[*nativeConn]struct{}
	servers  map[*http.Server]struct{}
	conns    sync.WaitGroup // counts the open native protocol connections
}

// New returns a Server that passes the requests of its clients to node. It does not listen
// until Serve or Handler is used.
func New(node client.Caller, o Options) *Server {
	o = o.withDefaults()
	draining, drain := context.WithCancel(context.Background())
	meter := o.Meter
	if meter == nil {
		meter = NewMeter(o)
	}
	o.Registry = meter.metrics.export(o.Registry)
	return &Server{service: &service{
		Meter:    meter,
		unread:   newReplyBudget(o, meter.metrics),
		files:    fileShortage{log: o.Logger},
		node:     node,
		opts:     o,
		log:      o.Logger,
		browsers: newBrowserGuard(o.Host),
		draining: draining,
		drain:    drain,
		native:   make(map[*nativeConn]struct{}),
		servers:  make(map[*http.Server]struct{}),

		burstPages: make(pageSlots, maxBurstPages),
	}}
}

// as returns a view of the server that checks the permissions of principal v.
func (s *Server) as(v *principal) *Server { return &Server{s.service, &guard{s.service, v}} }

// Handler serves the HTTP API and, at /v1/native, upgrades to the native
// protocol.
func (s *Server) Handler() http.Handler { return s.unread.Handler(http.HandlerFunc(s.serveHTTP)) }

// Serve accepts connections on ln until Shutdown or an error of ln, and closes
// ln. After Shutdown it returns nil, possibly before Shutdown has returned.
func (s *Server) Serve(ln net.Listener) error {
	srv := &http.Server{
		Handler:           s.Handler(),
		ConnContext:       withPeer,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       s.opts.KeepAlive,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	s.mu.Lock()
	if s.isDraining() {
		s.mu.Unlock()
		ln.Close()
		return nil
	}
	s.servers[srv] = struct{}{}
	s.mu.Unlock()
	ln = s.bound(ln, !s.opts.Nodes, nil)
	if s.opts.Security != nil && !s.opts.Nodes {
		ln = newSecureListener(ln, s.opts.Security, s.opts.Permissive)
	}
	err := srv.Serve(ln)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	s.mu.Lock()
	delete(s.servers, srv)
	s.mu.Unlock()
	return err
}

// Shutdown stops the server gracefully. New requests and open watches fail with
// client.ErrDraining. Requests in flight may finish until ctx is done; then Shutdown
// closes their connections and returns ctx.Err(). It may be called more than once.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.drain()
	var idle chan struct{}
	if s.requests > 0 {
		if s.idle == nil {
			s.idle = make(chan struct{})
		}
		idle = s.idle
	}
	native, servers := slices.Collect(maps.Keys(s.native)), slices.Collect(maps.Keys(s.servers))
	s.mu.Unlock()

	var wg sync.WaitGroup
	defer wg.Wait()
	for _, srv := range servers {
		wg.Go(func() {
			if srv.Shutdown(ctx) != nil {
				srv.Close()
			}
		})
	}
	for _, c := range native {
		wg.Go(func() { c.drain(ctx) })
	}
	if idle != nil {
		select {
		case <-idle:
		case <-ctx.Done():
		}
	}
	wg.Wait()
	s.conns.Wait()
	return ctx.Err()
}

// isDraining reports whether Shutdown was called.
func (s *Server) isDraining() bool { return s.draining.Err() != nil }

// beginRequest counts an HTTP request as in flight. It reports false if the server is
// shutting down.
func (s *Server) beginRequest() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isDraining() {
		return false
	}
	s.requests++
	return true
}

func (s *Server) endRequest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests--
	if s.requests == 0 && s.idle != nil {
		close(s.idle)
		s.idle = nil
	}
}

// shareOf returns the share in b of the client at addr. On a Unix socket, the limit lies above
// all that network clients can hold, so that they cannot lock out the operator.
func (s *Server) shareOf(b *fairshare.Budget, addr string, limit int64) fairshare.Share {
	if s.guard != nil && s.guard.principal.via == viaSocket {
		limit = fairshare.Capacity(limit) + limit/10
	}
	return b.Share(addr, limit)
}

// inflightShare returns the share of MaxInflightBytes for the client at addr.
func (s *Server) inflightShare(addr string) fairshare.Share {
	return s.shareOf(&s.inflightBytes, addr, s.opts.MaxInflightBytes)
}

// admitWatch reserves one of the MaxWatches slots for the client at addr, or returns an error.
func (s *Server) admitWatch(t transport, addr string) (release func(), err error) {
	share := s.shareOf(&s.watches, addr, int64(s.opts.MaxWatches))
	if !share.Acquire(1) {
		s.metrics.rejected(rejectWatches)
		return nil, errTooManyWatches
	}
	s.metrics.watches[t].Inc()
	return func() {
		share.Add(-1)
		s.metrics.watches[t].Dec()
	}, nil
}
