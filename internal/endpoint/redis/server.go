package redis

import (
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/endpoint/redis/script"
	"github.com/meshkv/meshkv/node/api"
)

// DefaultKeyspace is the default of Options.Keyspace.
const DefaultKeyspace = "redis"

// Options configure a Server. Zero values select the defaults.
type Options struct {
	// Keyspace is the keyspace of database 0. Database N is this name followed by "-N".
	// Default: DefaultKeyspace.
	Keyspace string
	// Strong declares which numbered databases must be strong. Commands on such a
	// database fail if its keyspace is eventual. See also [Options.StrongKeyspaces]. A
	// database that is not declared has the mode of its keyspace.
	Strong [16]bool
	// LenientScripts makes a Redis feature that meshkv lacks an ordinary error in a script: pcall
	// catches it, and the script's earlier writes are kept. By default, the script is stopped and
	// changes nothing.
	LenientScripts bool
	// Fsync tells the server that the node syncs writes to eventual keyspaces to disk
	// before it acknowledges them. It affects only what CONFIG GET reports.
	Fsync bool
	// Version is the meshkv version that INFO reports.
	Version string
	// Logger receives warnings and debug messages about misbehaving clients. Default:
	// discard.
	Logger *slog.Logger
	// Timeout limits calls that other nodes execute, and how long a command is retried
	// while the node is overloaded. Default 10s.
	Timeout time.Duration
	// WriteTimeout closes connections whose client stops reading. Default 30s.
	WriteTimeout time.Duration
}

// A Server serves Redis clients on one node. It is safe for concurrent use.
type Server struct {
	api      *api.Server
	opts     Options
	started  time.Time
	commands map[string]*command // never modified
	get, set *command            // the commands that have a fast path
	metrics  *metrics
	locks    keyLocks
	groups   setGroups
	cursors  cursors
	scripts  *script.Runner
	notify   atomic.Pointer[string] // the stored value of notify-keyspace-events

	readAhead fairshare.Budget // bytes of input that connections have buffered; see input

	stopped chan struct{} // closed by Stop

	mu        sync.Mutex // protects the fields below
	ended     bool       // whether stopped is closed
	listeners []net.Listener
	conns     map[*conn]struct{}
	lastID    int64
	trackers  map[string]*tracker  // by keyspace
	warned    map[string]time.Time // when each warning was last logged
	wg        sync.WaitGroup       // counts the connections in conns
}

// NewServer returns a server for Redis clients of node. Create at most one per API
// server, because it registers metrics there.
func NewServer(node *api.Server, o Options) (*Server, error) {
	if o.Keyspace == "" {
		o.Keyspace = DefaultKeyspace
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Timeout <= 0 {
		o.Timeout = 10 * time.Second
	}
	if o.WriteTimeout <= 0 {
		o.WriteTimeout = 30 * time.Second
	}
	if err := client.CheckKeyspaceName(o.Keyspace); err != nil {
		return nil, err
	}
	s := &Server{api: node, opts: o, started: time.Now(), stopped: make(chan struct{}), conns: make(map[*conn]struct{})}
	s.trackers, s.warned = make(map[string]*tracker), make(map[string]time.Time)
	s.groups.open = make(map[groupID]*setGroup)
	s.locks.seed = maphash.MakeSeed()
	s.commands = newCommands()
	s.get, s.set = s.commands["get"], s.commands["set"]
	s.metrics = newMetrics(s.commands)
	s.notify.Store(new(string))
	s.scripts = script.NewRunner()
	errs := []error{s.metrics.register(node)}
	for _, m := range scriptMetrics(s.scripts) {
		errs = append(errs, node.RegisterMetrics(m))
	}
	return s, errors.Join(errs...)
}

// acceptRetryDelay is how long Serve waits after a temporary error, such as a lack of
// file descriptors.
const acceptRetryDelay = 100 * time.Millisecond

// Serve accepts connections on ln until Stop, and then returns nil. It closes ln.
func (s *Server) Serve(ln net.Listener) error {
	ln = s.api.WrapListenerWithRefusal(ln, []byte("-ERR max number of clients reached\r\n"))
	defer ln.Close()
	s.mu.Lock()
	s.listeners = append(s.listeners, ln)
	ended := s.ended
	s.mu.Unlock()
	for !ended {
		nc, err := ln.Accept()
		if err == nil {
			ended = !s.startConn(nc)
			continue
		}
		select {
		case <-s.stopped:
			return nil
		case <-time.After(acceptRetryDelay):
		}
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		s.opts.Logger.Debug("cannot accept a Redis connection; retrying", "err", err)
	}
	return nil
}

// startConn serves nc in a new goroutine. If the server has stopped, it closes nc and
// returns false.
func (s *Server) startConn(nc net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		nc.Close()
		return false
	}
	s.lastID++
	c := newConn(s, nc, s.lastID)
	s.conns[c] = struct{}{}
	s.metrics.connections.Inc()
	s.wg.Go(func() {
		defer func() {
			s.mu.Lock()
			delete(s.conns, c)
			s.mu.Unlock()
			s.metrics.connections.Dec()
		}()
		c.serve()
	})
	return true
}

// Stop closes each connection after its current batch of commands, or when ctx is done,
// and waits for all of them. It may be called more than once.
func (s *Server) Stop(ctx context.Context) {
	s.mu.Lock()
	if !s.ended {
		s.ended = true
		close(s.stopped)
	}
	for _, ln := range s.listeners {
		ln.Close()
	}
	for c := range s.conns {
		c.end()
	}
	s.mu.Unlock()
	cut := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for c := range s.conns {
			c.abort(client.ErrDraining)
			c.net.Close()
		}
	})
	defer cut()
	s.wg.Wait()
}

// accepted returns the number of connections accepted so far.
func (s *Server) accepted() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastID
}

// clients returns the number of open connections.
func (s *Server) clients() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}
