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
	"github.com/meshkv/meshkv/node/api"
)

// DefaultKeyspace is that of database 0, if none is named.
const DefaultKeyspace = "redis"

// Options of a Server. Zero values are usable.
type Options struct {
	// Keyspace is database 0. Database N is the keyspace of that name with "-N" behind it. Default: DefaultKeyspace.
	Keyspace string
	// Version is what INFO tells of the program.
	Version string
	// Logger receives debug records of connections that misbehave. Default: discard.
	Logger *slog.Logger
	// Timeout bounds calls that other nodes carry out, and how long commands wait while the node has too much to do. Default 10s.
	Timeout time.Duration
	// WriteTimeout ends connections whose client does not read. Default 30s.
	WriteTimeout time.Duration
}

// A Server serves the clients of one node. Safe for concurrent use.
type Server struct {
	api      *api.Server
	opts     Options
	started  time.Time
	commands map[string]*command // never modified
	set      *command            // of them, the one that waits for others of its kind
	metrics  *metrics
	locks    locks
	cursors  cursors
	notify   atomic.Pointer[string] // notify-keyspace-events, as it was set

	stopped chan struct{} // closed by Stop

	mu        sync.Mutex // protects the fields below
	ended     bool       // stopped is closed
	listeners []net.Listener
	conns     map[*conn]struct{}
	lastID    int64
	wg        sync.WaitGroup // one for each of conns
}

// NewServer makes a server for the clients of a node. An API server has one.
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
	s.locks.seed = maphash.MakeSeed()
	s.commands = newCommands()
	s.set = s.commands["set"]
	s.metrics = newMetrics(s.commands)
	s.notify.Store(new(string))
	return s, s.metrics.show(node)
}

// acceptPause is how long Serve waits after an error that may pass, such as a want of file descriptors.
const acceptPause = 100 * time.Millisecond

// Serve accepts connections on ln until Stop, and then returns nil. It closes ln.
func (s *Server) Serve(ln net.Listener) error {
	ln = s.api.Door(ln)
	defer ln.Close()
	s.mu.Lock()
	s.listeners = append(s.listeners, ln)
	ended := s.ended
	s.mu.Unlock()
	for !ended {
		nc, err := ln.Accept()
		if err == nil {
			ended = !s.begin(nc)
			continue
		}
		select {
		case <-s.stopped:
			return nil
		case <-time.After(acceptPause):
		}
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		s.opts.Logger.Debug("redis connection not accepted", "err", err)
	}
	return nil
}

// begin serves a connection, unless the server has ended.
func (s *Server) begin(nc net.Conn) bool {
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

// Stop ends all connections after what they carry out, or when ctx ends. It returns when they have ended, and may be called twice.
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
			c.cut(client.ErrDraining)
			c.net.Close()
		}
	})
	defer cut()
	s.wg.Wait()
}

// accepted is how many connections there have been.
func (s *Server) accepted() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastID
}

// clients is how many connections there are.
func (s *Server) clients() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}
