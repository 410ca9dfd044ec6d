// Package streams is part of meshkv's engine; applications use packages node and client.
//
// It multiplexes one listener among the Raft groups of a node. Each stream
// (a connection) starts with a header that names its group:
//
//	version u8 (1), length of the name u8, name
//
// A [Mux] accepts streams, reads the header and passes each stream to the [Layer]
// registered under that name. A Layer also dials streams to other nodes. Both types are
// safe for concurrent use.
//
// The package does not authenticate peers; the listener must already have done so.
package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
)

// Errors returned by this package. Match them with errors.Is.
var (
	// ErrTaken means that a Layer with that name is already open.
	ErrTaken = errors.New("group already has a stream layer")
	// ErrName means that a group name is empty or longer than 255 bytes.
	ErrName = errors.New("invalid group name")
)

const (
	version = 1
	// headerTimeout is how long a peer may take to send the stream header.
	headerTimeout = 5 * time.Second
	// maxAwaitingHeader limits the accepted streams whose header has not arrived yet.
	// Further streams are closed.
	maxAwaitingHeader = 64
	// backlog limits the streams that wait for a Layer's Accept. Further streams are
	// closed.
	backlog = 64
)

// A Dialer opens a stream to the node at addr.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

// A Mux shares a listener among Raft groups. It is safe for concurrent use.
type Mux struct {
	ln   net.Listener
	dial Dialer
	// Refused counts the streams that were closed because their header was malformed or
	// late, because their group has no Layer here, or because too many streams were
	// waiting.
	Refused atomic.Uint64

	mu     sync.Mutex // protects the fields below
	layers map[string]*Layer
}

// New returns a Mux that accepts streams from ln and opens streams with dial. It
// accepts nothing until Run is called.
func New(ln net.Listener, dial Dialer) *Mux {
	return &Mux{ln: ln, dial: dial, layers: make(map[string]*Layer)}
}

// Run accepts streams until ctx is done, in which case it returns nil, or until the
// listener fails. It closes the listener. Streams that were already passed to a Layer
// stay open.
func (m *Mux) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = m.ln.Close() })()
	slots := make(chan struct{}, maxAwaitingHeader)
	for {
		conn, err := m.ln.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = conn.Close()
			}
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept a connection from another server: %w", err)
		}
		select {
		case slots <- struct{}{}:
		default:
			m.refuse(conn)
			continue
		}
		readers.Go(func() {
			defer func() { <-slots }()
			// Closing the stream interrupts the header read, so Run returns promptly.
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			l := m.readHeader(conn)
			if !stop() || l == nil || !l.offer(conn) {
				m.refuse(conn)
			}
		})
	}
}

func (m *Mux) refuse(conn net.Conn) {
	m.Refused.Add(1)
	_ = conn.Close()
}

// readHeader reads the stream header and returns the Layer that it names. It returns
// nil if the header is invalid or late, or if there is no such Layer.
func (m *Mux) readHeader(conn net.Conn) *Layer {
	var head [2]byte
	if conn.SetReadDeadline(time.Now().Add(headerTimeout)) != nil {
		return nil
	}
	if _, err := io.ReadFull(conn, head[:]); err != nil || head[0] != version || head[1] == 0 {
		return nil
	}
	name := make([]byte, head[1])
	if _, err := io.ReadFull(conn, name); err != nil || conn.SetReadDeadline(time.Time{}) != nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.layers[string(name)]
}

// Layer registers and returns the Layer that receives the streams of the named group.
// Closing the Layer frees the name. The error matches ErrTaken or ErrName.
func (m *Mux) Layer(name string) (*Layer, error) {
	if name == "" || len(name) > 255 {
		return nil, fmt.Errorf("%w: must have 1 to 255 bytes, not %d", ErrName, len(name))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.layers[name] != nil {
		return nil, ErrTaken
	}
	l := &Layer{mux: m, name: name, accepted: make(chan net.Conn, backlog)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	m.layers[name] = l
	return l, nil
}

// A Layer accepts and dials the streams of one Raft group.
type Layer struct {
	mux      *Mux
	name     string
	accepted chan net.Conn
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc
	// offerMu serializes the offer method with the cancellation of ctx, so that no
	// stream is queued after Close.
	offerMu sync.Mutex
}

// A stream is a connection that is closed when its Layer is closed.
type stream struct {
	net.Conn
	detach func() bool
}

// NoWait implements nowait.Conn.
func (s *stream) NoWait() *nowait.Writer { return nowait.NewWriter(s.Conn) }

func (s *stream) Close() error {
	s.detach()
	return s.Conn.Close()
}

// offer queues conn for Accept. It returns false if the Layer is closed or its backlog
// is full.
func (l *Layer) offer(conn net.Conn) bool {
	l.offerMu.Lock()
	defer l.offerMu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	select {
	case l.accepted <- conn:
		return true
	default:
		return false
	}
}

// adopt wraps conn so that closing the Layer closes it too.
func (l *Layer) adopt(conn net.Conn) (net.Conn, error) {
	if l.ctx.Err() != nil {
		return nil, errors.Join(net.ErrClosed, conn.Close())
	}
	return &stream{conn, context.AfterFunc(l.ctx, func() { _ = conn.Close() })}, nil
}

// Accept waits for the next incoming stream of this group. After Close, it returns an
// error that matches net.ErrClosed.
func (l *Layer) Accept() (net.Conn, error) {
	select {
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	case conn := <-l.accepted:
		return l.adopt(conn)
	}
}

// Dial opens a stream to the Layer called name on the node at addr. It succeeds even if
// that node has no such Layer; the first read then fails. Closing l closes the stream.
func (l *Layer) Dial(ctx context.Context, name, addr string) (net.Conn, error) {
	if name == "" || len(name) > 255 {
		return nil, fmt.Errorf("%w: must have 1 to 255 bytes, not %d", ErrName, len(name))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)() // closing the layer aborts the dial
	conn, err := l.mux.dial(ctx, addr)
	if err == nil {
		deadline, _ := ctx.Deadline() // zero if ctx has no deadline
		err = conn.SetWriteDeadline(deadline)
		if err == nil {
			_, err = conn.Write(append([]byte{version, byte(len(name))}, name...))
		}
		if err = errors.Join(err, conn.SetWriteDeadline(time.Time{})); err != nil {
			err = errors.Join(err, conn.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open stream to another server: %w", err)
	}
	return l.adopt(conn)
}

// Close closes all streams of the group. It is safe to call more than once.
func (l *Layer) Close() error {
	l.offerMu.Lock()
	l.cancel()
	l.offerMu.Unlock()
	l.mux.mu.Lock()
	if l.mux.layers[l.name] == l {
		delete(l.mux.layers, l.name)
	}
	l.mux.mu.Unlock()
	for {
		select {
		case conn := <-l.accepted:
			_ = conn.Close()
		default:
			return nil
		}
	}
}
