package consul

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/node/api"
)

// Limits of connections. They match those of the node's own HTTP API.
const (
	readTimeout  = 10 * time.Second // for the header of a request, and again for its body
	writeTimeout = 30 * time.Second
	idleTimeout  = 620 * time.Second
)

// maxHeaderBytes has room for the longest key in percent-encoding.
const maxHeaderBytes = 3*client.MaxStrongKey + 16<<10

// tooManyConnections is the response to a client that exceeds a connection limit.
const tooManyConnections = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n" +
	"too many connections to this port or from this address; close idle connections, or use another agent\n"

// DefaultKeyspace is the strong keyspace that holds Consul's keys and sessions, unless
// the operator chooses another.
const DefaultKeyspace = consulmount.DefaultStrong

// A Node is the part of a *node.Node that a Server uses. Calls on it bypass permission
// checks, so clients receive data only from calls on API.
type Node interface {
	strongkv.Node
	client.StrongCaller
	API() *api.Server
	Name() string
	Lookup(keyspace string) (client.Keyspace, error)
	StrongInfo(ctx context.Context, keyspace string) (client.StrongInfo, error)
}

// Options configure a Server. All fields but NodeMeta and NodeTimeout are required.
type Options struct {
	Keyspace   string            // the strong keyspace for keys and sessions; created if it does not exist
	Datacenter string            // the only datacenter that requests may name
	Domain     string            // the DNS domain of services and nodes
	NodeMeta   map[string]string // of this node
	// NodeTimeout is how long the sessions with the check serfHealth outlive this agent. Zero means
	// twice their TTL, or keptSessionTTL if they have none.
	NodeTimeout time.Duration
	Logger      *slog.Logger
}

// A Server serves Consul's HTTP API for one node. It is safe for concurrent use.
type Server struct {
	node     Node
	keyspace *strongkv.Keyspace
	opts     Options
	http     http.Server
	routes   routeTable
	dnsNames []string // of this agent; see ownDNSNames
	metrics  *metrics
	keeper   *sessionKeeper
	epoch    mountEpoch
	indexes  *localIndexes

	bodyBytes fairshare.Budget // reserved for the bodies of the requests in flight

	lifetime context.Context // canceled by Stop, which ends blocking queries
	cancel   context.CancelFunc
}

// connKey is the context key of a request's net.Conn.
type connKey struct{}

// plainKey is a context key that is true for the requests from a Listener with Plain set.
type plainKey struct{}

// A Listener is one of the addresses of a Server.
type Listener struct {
	net.Listener
	// Plain makes a secured node accept plain HTTP from any address. No client of such a listener
	// has the permissions of "local", because a proxy may connect from loopback on its behalf.
	Plain bool
}

// New returns a server. It does not listen until Serve is called.
func New(n Node, o Options) (*Server, error) {
	s := &Server{node: n, opts: o, routes: newRouteTable(), dnsNames: ownDNSNames(n.Name(), o), metrics: newMetrics(), indexes: newLocalIndexes()}
	if err := n.API().RegisterMetrics(s.metrics.requests, s.metrics.errors, s.metrics.blocking); err != nil {
		return nil, err
	}
	s.lifetime, s.cancel = context.WithCancel(context.Background())
	s.keyspace = strongkv.Open(n, o.Keyspace)
	s.keeper = newSessionKeeper(s.keyspace, n, o)
	s.http = http.Server{
		Handler:           n.API().UnreadReplies().Handler(http.HandlerFunc(s.serveHTTP)),
		ReadHeaderTimeout: readTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(ln net.Listener) context.Context {
			return context.WithValue(context.Background(), plainKey{}, ln.(*Listener).Plain)
		},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
	}
	return s, nil
}

// Serve accepts connections on ln until Stop, and closes ln. It returns nil after Stop.
func (s *Server) Serve(ln net.Listener) error { return s.ServeAll([]Listener{{Listener: ln}}) }

// ServeAll is like Serve, for several listeners. Call only one of the two, once.
func (s *Server) ServeAll(listeners []Listener) error {
	var background, serving sync.WaitGroup
	defer background.Wait()
	defer s.cancel()
	background.Go(func() { s.keeper.run(s.lifetime) })
	background.Go(func() { s.watchMounts(s.lifetime) })
	errs := make([]error, len(listeners))
	for i, ln := range listeners {
		wrap := s.node.API().WrapListenerWithRefusal
		if ln.Plain {
			wrap = s.node.API().WrapPlainListener
		}
		ln.Listener = wrap(ln.Listener, []byte(tooManyConnections), "http/1.1")
		serving.Go(func() {
			if err := s.http.Serve(&ln); !errors.Is(err, http.ErrServerClosed) {
				errs[i] = err
			}
		})
	}
	serving.Wait()
	return errors.Join(errs...)
}

// Stop ends blocking queries immediately, and lets other requests finish until ctx is done.
func (s *Server) Stop(ctx context.Context) {
	s.cancel()
	if s.http.Shutdown(ctx) != nil {
		s.http.Close()
	}
}

func (s *Server) serveHTTP(w http.ResponseWriter, hr *http.Request) {
	start := time.Now()
	route, arg := s.routes.find(hr.URL.Path)
	r := &request{server: s, http: hr, ctx: hr.Context(), header: w.Header(), writer: w, arg: arg}
	defer func() { r.bodyShare().Add(-r.reserved) }()
	defer r.scan.End() // net/http recovers from a panic in a handler

	result, err := r.serve(route)
	status, body := r.encode(result, err)
	r.scan.End()
	// Ignore both errors. They mean that the client has disconnected.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout))
	w.WriteHeader(status)
	_, _ = w.Write(body)

	disconnected := hr.Context().Err() != nil
	s.metrics.record(route.label(), err != nil && !disconnected)
	if report := s.node.API().Reporter(); report != nil {
		report(traceOf(hr, route, start, status, disconnected))
	}
}
