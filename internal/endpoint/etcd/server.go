package etcd

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/node/api"
)

// maxRequest is etcd's request size limit, plus its margin for gRPC overhead.
const maxRequest = 1536<<10 + 512<<10

// termInterval is how often followTerm runs.
const termInterval = 5 * time.Second

// workers is the number of reusable goroutines for gRPC requests. A new goroutine has
// to grow and copy its stack during a call, which costs more than starting it.
const workers = 128

// window is the HTTP/2 flow-control window of a stream. A fixed size stops gRPC from
// sending extra pings to estimate one.
const window = 1 << 20

// Options configure a Server.
type Options struct {
	API       *api.Server    // executes the clients' calls, with their permissions
	Cluster   client.Cluster // for the server's own calls; a *node.Node lets it serve reads and watches without a server
	Keyspace  string         // the strong keyspace to serve; created on first use
	ClusterID string
	Name      string // the node's name
	Logger    *slog.Logger
	// MaxTxnOps limits the compares, and the operations of each branch, in a transaction,
	// like etcd's --max-txn-ops. Default 128.
	MaxTxnOps int
}

// A Server serves one strong keyspace to etcd clients. It is safe for concurrent use.
type Server struct {
	opts     Options
	keyspace *strongkv.Keyspace
	grpc     *grpc.Server
	web      *httpServer
	ids      headerState

	lastInfo atomic.Pointer[client.StrongInfo] // the Raft group's last known status; never nil

	snapshots chan struct{} // semaphore that allows one snapshot at a time

	lifetime context.Context // canceled by Stop; streams then fail with errStopped
	end      context.CancelFunc
}

// errStopped is the error of streams that end because the server stops.
var errStopped = rpctypes.ErrGRPCStopped

// New returns a server. It does not listen until Serve is called.
func New(o Options) *Server {
	o.MaxTxnOps = cmp.Or(o.MaxTxnOps, defaultMaxTxnOps)
	s := &Server{opts: o, keyspace: strongkv.Open(o.Cluster, o.Keyspace), snapshots: make(chan struct{}, 1)}
	s.lifetime, s.end = context.WithCancel(context.Background())
	s.lastInfo.Store(&client.StrongInfo{})
	s.ids.member = memberID(o.Name)
	s.ids.term.Store(1)
	services := newGateway(s)
	s.web = newHTTPServer(o.API.UnreadReplies().Handler(services))
	m := newMetrics(func() float64 { return s.keyspace.Contact().Age.Seconds() })
	if err := o.API.RegisterMetrics(m.requests, m.errors, m.age); err != nil && o.Logger != nil {
		o.Logger.Warn("cannot register the etcd request metrics", "err", err)
	}
	s.grpc = grpc.NewServer(
		grpc.Creds(connSniffer{o.API, s.web, s.lifetime}),
		grpc.ChainUnaryInterceptor(s.addressUnary, m.call, s.reportCall, s.checkLeaderUnary, explainUnary),
		grpc.ChainStreamInterceptor(s.addressStream, m.stream, s.reportStream, s.checkLeaderStream, explainStream),
		grpc.ForceServerCodecV2(budgetCodec{encoding.GetCodecV2(protocodec.Name)}),
		grpc.MaxRecvMsgSize(maxRequest), grpc.MaxSendMsgSize(1<<31-1),
		grpc.MaxConcurrentStreams(1<<20),
		grpc.NumStreamWorkers(workers),
		grpc.StaticStreamWindowSize(window), grpc.StaticConnWindowSize(16*window),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	)
	s.registerServices(services)
	(&election{s, &kvService{s}}).register(services)
	healthpb.RegisterHealthServer(s.grpc, &healthService{s: s})
	return s
}

// Serve accepts connections on ln until Stop, and closes ln. It returns nil after Stop.
func (s *Server) Serve(ln net.Listener) error {
	var web sync.WaitGroup
	defer web.Wait()
	web.Go(s.web.serve)
	web.Go(s.followTerm)
	defer s.web.close()
	if err := s.grpc.Serve(s.opts.API.WrapListener(ln, "h2", "http/1.1")); !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// followTerm periodically refreshes the cluster ID and the Raft term that response headers
// report. Every reply of the keyspace carries the term, except those of servers that run
// an older version. followTerm does nothing if there were no requests since its last run.
func (s *Server) followTerm() {
	ticker := time.NewTicker(termInterval)
	defer ticker.Stop()
	for {
		select {
		case <-s.lifetime.Done():
			return
		case <-s.web.ended:
			return
		case <-ticker.C:
		}
		if !s.ids.used.Swap(false) {
			continue
		}
		s.refreshClusterID()
		s.refreshTerm(s.lifetime)
	}
}

// untilStop returns a context for blocking calls that is also canceled when the server
// stops.
func (s *Server) untilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.lifetime, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// unlessStopped returns errStopped if the server has stopped, and otherwise err.
func (s *Server) unlessStopped(err error) error {
	if s.lifetime.Err() != nil {
		return errStopped
	}
	return err
}

// Stop ends streams immediately, and lets other requests finish until ctx is done.
func (s *Server) Stop(ctx context.Context) {
	s.end()
	var web sync.WaitGroup
	defer web.Wait()
	web.Go(func() { s.web.stop(ctx) })
	cut := context.AfterFunc(ctx, s.grpc.Stop)
	defer cut()
	s.grpc.GracefulStop()
}
