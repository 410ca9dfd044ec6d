package api

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"
)

// shortageLogInterval is the minimum time between log lines about a shortage of file
// descriptors or connection slots.
const shortageLogInterval = time.Minute

// A fileShortage counts and logs failures to accept a connection because the process is
// out of file descriptors. The affected clients get no response, so the log is the only
// evidence.
type fileShortage struct {
	log *slog.Logger

	mu       sync.Mutex // protects the fields below
	count    uint64
	last     time.Time
	logged   time.Time
	reported uint64 // value of count at the last log line
}

func (f *fileShortage) record(now time.Time) {
	f.mu.Lock()
	f.count++
	f.last = now
	due := now.Sub(f.logged) >= shortageLogInterval
	attempts := f.count - f.reported
	if due {
		f.logged, f.reported = now, f.count
	}
	f.mu.Unlock()
	if due {
		f.log.Warn("out of file descriptors: clients cannot connect; raise the limit of open files (ulimit -n, LimitNOFILE)", "attempts", attempts)
	}
}

// OutOfFiles returns how often accepting a connection failed for lack of file
// descriptors, and when it last did.
func (s *Server) OutOfFiles() (count uint64, last time.Time) {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	return s.files.count, s.files.last
}

// A boundedListener accepts the connections that the server's connLimiter admits, and closes the others at once.
type boundedListener struct {
	net.Listener
	service *service
	probes  bool   // the listener serves health probes, and may use the slots reserved for them
	addr    string // the listener's address
	refusal []byte // sent to a client before its connection is closed; may be empty
}

// bound applies the server's connection limits to ln.
func (s *service) bound(ln net.Listener, probes bool, refusal []byte) net.Listener {
	return &boundedListener{Listener: ln, service: s, probes: probes, addr: ln.Addr().String(), refusal: refusal}
}

func (l *boundedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
			l.service.metrics.rejected(rejectFiles)
			l.service.files.record(time.Now())
		}
		if err != nil {
			return nil, err // net/http retries temporary errors with backoff
		}
		if counted := l.service.limiter.admit(c, l.addr, l.probes); counted != nil {
			return counted, nil
		}
		if len(l.refusal) > 0 {
			_, _ = c.Write(l.refusal) // does not block, because the socket's buffer is empty
		}
		c.Close()
	}
}
