package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/admission"
	"github.com/meshkv/meshkv/gossip/mesh/internal/detour"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust/vault"
)

const (
	sniffTimeout = 5 * time.Second
	maxSniffing  = 256
	udpBuffer    = 64 << 10
	udpRecvSpace = 2 << 20
)

// transport multiplexes the mesh port. It reads the first byte of each packet or stream
// to decide whether to pass it to package swim or to one of this package's handlers, such
// as onLink.
type transport struct {
	network     Network
	count       *counters
	dialTimeout time.Duration
	tcp         net.Listener
	udp         net.PacketConn // nil if the network has no UDP
	ip          net.IP         // advertised IP address at startup
	port        int

	// onLink handles a mesh stream, in the stream's own goroutine, after the magic byte
	// has been read. It must call the function known once it has read the hello.
	onLink       func(conn net.Conn, known func())
	handshakes   admission.Gate // see admitHandshake
	unidentified *connLimiter   // limits inbound streams whose protocol is not yet known
	swim         *swim.Agent

	router    router
	routes    atomic.Pointer[routeTable] // nil if all members are reached directly
	distance  atomic.Int64               // the longest round trip of a link without queueing, in ns
	nextRelay atomic.Uint32              // round-robin counter for choosing a relay or gateway

	copier       *detour.Copier
	rendezvous   *detour.Rendezvous
	reverseDials *detour.Inbox

	security            *vault.Vault // nil if traffic is not encrypted
	permissive          bool
	onJoining           func(context.Context, *tls.Conn)
	onRevoked           func(conn net.Conn, name string)  // like onLink, for a stream from a revoked node
	onForwardEnrollment func(conn net.Conn, known func()) // like onLink; see enrollment.go
	enrolling           *connLimiter
	ignored             *connLimiter                    // rejected handshakes whose connections are still open
	forwarding          *connLimiter                    // enrollments that this node forwards
	encryptedAddrs      atomic.Pointer[map[string]bool] // which member addresses accept encryption; used if this node also accepts plaintext

	ctx    context.Context // canceled by Shutdown
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex             // protects the fields below
	peers map[*peerConn]struct{} // open TLS connections to authenticated peers
}

// A router opens the streams that take a detour, and records what a transport learns about
// paths. The Mesh implements it.
type router interface {
	local() liveness.Local
	reverseDial(ctx context.Context, name string) (net.Conn, error)
	dialThrough(ctx context.Context, g gatewayRoute, to target) (_ net.Conn, hops byte, err error)
	noteBlocked(name string)
	noteGateway(name, gateway string, reached bool)
	noteDatagram(from net.Addr, at time.Time)
}

// listen binds TCP and UDP to the same port.
func listen(n Network, bind string) (net.Listener, net.PacketConn, error) {
	_, port, err := net.SplitHostPort(bind)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	for attempt := 0; ; attempt++ {
		tcp, err := n.ListenTCP(bind)
		if err != nil {
			return nil, nil, bindError(bind, "TCP", err)
		}
		udp, err := n.ListenUDP(boundAddr(bind, tcp.Addr()))
		if errors.Is(err, errors.ErrUnsupported) {
			return tcp, nil, nil
		}
		if err == nil {
			if c, ok := udp.(interface{ SetReadBuffer(int) error }); ok {
				for size := udpRecvSpace; size > 0 && c.SetReadBuffer(size) != nil; size /= 2 {
				}
			}
			return tcp, udp, nil
		}
		tcp.Close()
		// With port 0, the port that the kernel chose for TCP may be in use for UDP;
		// try another.
		if port != "0" || attempt == 16 || !oserr.Is(err, syscall.EADDRINUSE) {
			return nil, nil, bindError(bind, "UDP", err)
		}
	}
}

func bindError(bind, what string, err error) error {
	if oserr.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w: cannot listen on %s %s: stop the process that uses it, or bind the mesh to another port", ErrAddrInUse, what, bind)
	}
	return fmt.Errorf("mesh: listen on %s %s: %w", what, bind, err)
}

func newTransport(n Network, bind string, count *counters, dialTimeout time.Duration) (*transport, error) {
	tcp, udp, err := listen(n, bind)
	if err != nil {
		return nil, err
	}
	copier := new(detour.Copier)
	t := &transport{
		network: n, count: count, dialTimeout: dialTimeout, tcp: tcp, udp: udp,
		handshakes:   admission.NewGate(maxHandshakes, handshakeWait),
		unidentified: newConnLimiter(maxSniffing, maxSniffing),
		copier:       copier, rendezvous: detour.NewRendezvous(copier), reverseDials: detour.NewInbox(),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

// secure enables TLS and packet encryption. It must be called before start.
func (t *transport) secure(c *Config) {
	t.security, t.permissive, t.onJoining = c.Security, c.Permissive, c.Joining
	t.unidentified = newConnLimiter(maxSniffing, maxSniffing/4)
	t.ignored = newConnLimiter(maxSniffing, maxSniffing)
	t.enrolling = newConnLimiter(maxEnrollments, maxEnrollments/4)
	t.forwarding = newConnLimiter(maxForwarded, maxForwardedPerSource)
	t.peers = make(map[*peerConn]struct{})
}

// start begins accepting streams and packets. The callbacks, such as onLink, must
// already be set.
func (t *transport) start() {
	if t.security != nil {
		t.wg.Go(t.watchTrust)
	}
	t.wg.Go(t.acceptStreams)
	if t.udp != nil {
		t.wg.Go(t.readPackets)
	}
}

func (t *transport) acceptStreams() {
	var delay time.Duration
	for {
		conn, err := t.tcp.Accept()
		if err != nil {
			delay = backoff.Next(delay, 5*time.Millisecond, time.Second) // most likely out of file descriptors
			if wait.Sleep(t.ctx, delay) != nil {
				return
			}
			continue
		}
		delay = 0
		t.handleConn(conn)
	}
}

// handleConn starts a goroutine that identifies an inbound stream, or closes the stream
// if too many are unidentified.
func (t *transport) handleConn(conn net.Conn) {
	release, ok := t.unidentified.acquire(conn)
	if !ok {
		t.count.inc(&t.count.StreamsOverLimit)
		conn.Close()
		return
	}
	t.wg.Go(func() { t.receive(conn, release) })
}

// handleReverseConn is like handleConn, but may be called from a goroutine that t.wg
// does not track.
func (t *transport) handleReverseConn(conn net.Conn) {
	t.mu.Lock()
	ended := t.ctx.Err() != nil
	if !ended {
		t.wg.Add(1) // add under t.mu, so that the Add happens before Shutdown calls Wait
	}
	t.mu.Unlock()
	if ended {
		conn.Close()
		return
	}
	defer t.wg.Done()
	t.handleConn(conn)
}

// dropUnidentified closes a stream that failed before its protocol was identified.
func (t *transport) dropUnidentified(conn net.Conn, err error) {
	conn.Close()
	if !errors.Is(err, io.EOF) { // EOF is normal: peers probe this node by connecting and closing
		t.count.inc(&t.count.StreamsUnknown)
	}
}

// dispatch passes a stream to onLink or to memberlist, depending on its first byte,
// which has already been read.
func (t *transport) dispatch(conn net.Conn, first byte, identified func()) {
	switch {
	case first == magicByte:
		t.onLink(conn, identified)
	case swim.IsTraffic(first):
		identified()
		if !t.swim.HandleStream(t.ctx, conn, first) {
			t.count.inc(&t.count.StreamsOverLimit)
		}
	default:
		t.count.inc(&t.count.StreamsUnknown)
		conn.Close()
	}
}

func (t *transport) readPackets() {
	buf := make([]byte, udpBuffer)
	for {
		n, from, err := t.udp.ReadFrom(buf)
		at := time.Now()
		if err != nil {
			select {
			case <-t.ctx.Done():
				return
			case <-time.After(5 * time.Millisecond): // probably an ICMP error caused by an earlier write
			}
			continue
		}
		b := buf[:n]
		if t.security != nil {
			if b = t.decrypt(b); b == nil {
				continue
			}
		}
		if len(b) > 0 && swim.IsTraffic(b[0]) {
			t.swim.HandlePacket(b, from, at)
			t.router.noteDatagram(from, at)
		} else {
			t.handleOwnPacket(b)
		}
	}
}

// Shutdown closes all sockets and waits for the transport's goroutines to exit.
func (t *transport) Shutdown() error {
	t.mu.Lock() // see handleReverseConn
	t.cancel()
	t.mu.Unlock()
	t.tcp.Close()
	if t.udp != nil {
		t.udp.Close()
	}
	t.wg.Wait()
	return nil
}
