package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/trust"
)

const (
	tlsRecord      = 22 // first byte of a TLS stream
	maxEnrollments = 64 // concurrent enrollment connections; one source address may use a quarter

	// A starved node serves maxHandshakes at once, and ignores a connection that has waited for handshakeWait.
	maxHandshakes = 4
	handshakeWait = 1500 * time.Millisecond
)

// A peerConn is a TLS connection to an authenticated peer. It is closed when the peer
// is no longer trusted.
type peerConn struct {
	*nowait.TLS
	peer    trust.Peer
	t       *transport
	reverse bool // the dialed node could not be reached, and opened the connection itself; see detour.Conn
}

func (c *peerConn) Close() error {
	c.t.mu.Lock()
	delete(c.t.peers, c)
	c.t.mu.Unlock()
	return c.TLS.Close()
}

// peerOf returns the authenticated peer of conn. ok is false for a plaintext
// connection.
func peerOf(conn net.Conn) (peer trust.Peer, ok bool) {
	if c, ok := conn.(*peerConn); ok {
		return c.peer, true
	}
	return trust.Peer{}, false
}

// checkCertificate checks the handshake message h against the certificate presented on
// conn, if any. The node names must match, and only servers may open Raft connections.
func checkCertificate(conn net.Conn, kind byte, h hello) refusal {
	peer, ok := peerOf(conn)
	switch {
	case ok && !peer.Bears(h.name):
		return refusedCertificate
	case ok && kind == kindServer && peer.Kind != trust.Server:
		return refusedNotServer
	}
	return accepted
}

// authenticate identifies the peer after the TLS handshake and registers c with
// watchTrust. It returns an error if the peer is not trusted.
func (c *peerConn) authenticate() (err error) {
	if c.peer, err = c.t.security.Peer(c.ConnectionState()); err != nil {
		return err
	}
	c.t.mu.Lock()
	c.t.peers[c] = struct{}{}
	c.t.mu.Unlock()
	return c.t.security.CheckPeer(c.peer) // recheck: watchTrust may have run before c was registered
}

// watchTrust closes connections to peers that are no longer trusted, each time the
// trust store changes.
func (t *transport) watchTrust() {
	for {
		changed := t.security.Changed()
		t.mu.Lock()
		var ended []*peerConn
		for c := range t.peers {
			if t.security.CheckPeer(c.peer) != nil {
				ended = append(ended, c)
			}
		}
		t.mu.Unlock()
		for _, c := range ended {
			t.count.inc(&t.count.StreamsEnded)
			c.Close()
		}
		select {
		case <-changed:
		case <-t.ctx.Done():
			return
		}
	}
}

// receive detects the protocol of an inbound stream, performs the TLS handshake if
// needed, and dispatches the stream. The peer must complete its hello within
// sniffTimeout. Until then the stream counts against the limit t.unidentified; receive
// calls release to stop counting it.
func (t *transport) receive(conn net.Conn, release func()) {
	stop := context.AfterFunc(t.ctx, func() { conn.Close() })
	timeout := time.AfterFunc(sniffTimeout, func() { conn.Close() })
	identified := func() { timeout.Stop(); stop(); release() }
	defer identified()
	first := make([]byte, 1)
	_, err := io.ReadFull(conn, first)
	forwarded := err == nil && t.security != nil && first[0] == forwardedByte
	if forwarded {
		_, err = io.ReadFull(conn, first)
	}
	if err != nil {
		t.dropUnidentified(conn, err)
		return
	}
	switch {
	case t.security != nil && first[0] == enrollmentByte:
		t.onForwardEnrollment(conn, identified)
		return
	case t.security != nil && first[0] == tlsRecord:
	case t.security == nil || t.permissive:
		t.dispatch(conn, first[0], identified)
		return
	default:
		t.count.inc(&t.count.StreamsPlain)
		conn.Close()
		return
	}
	endTurn, ok := t.admitHandshake()
	if !ok {
		release()
		timeout.Reset(2 * sniffTimeout)
		t.ignore(conn)
		return
	}
	c := &peerConn{TLS: nowait.Server(conn, first, t.security.Accept()), t: t, reverse: isReverseConn(conn)}
	err = c.Handshake()
	endTurn()
	if err == nil && c.ConnectionState().NegotiatedProtocol == trust.JoinProtocol {
		t.handleEnrollment(c.TLS, forwarded || c.reverse, identified)
		return
	}
	if err != nil && isConnError(err) {
		t.dropUnidentified(c, err)
		return
	}
	if err == nil {
		err = c.authenticate()
	}
	if err != nil {
		defer c.Close()
		t.count.authFailed(trust.Refusal(err))
		if _, e := io.ReadFull(c, first); e == nil && first[0] == magicByte && errors.Is(err, trust.ErrRevoked) {
			t.onRevoked(c, c.peer.Name)
		}
		return
	}
	if _, err := io.ReadFull(c, first); err != nil {
		t.dropUnidentified(c, err)
		return
	}
	t.dispatch(c, first[0], identified)
}

// admitHandshake waits until this node has CPU time for an inbound TLS handshake; see [admission.Gate.Admit].
func (t *transport) admitHandshake() (endTurn func(), ok bool) {
	if !t.router.local().LimitsHandshakes() {
		return func() {}, true
	}
	return t.handshakes.Admit(t.ctx)
}

// ignore lets the dialer of conn time out and back off. It would take a closed connection for a node without TLS.
func (t *transport) ignore(conn net.Conn) {
	defer conn.Close()
	t.count.inc(&t.count.StreamsOverLimit)
	if release, ok := t.ignored.acquire(conn); ok {
		defer release()
		_, _ = io.Copy(io.Discard, conn)
	}
}

// refuseRevoked answers the hello of a revoked node with a refusal that contains the
// revocation record.
func (m *Mesh) refuseRevoked(conn net.Conn, name string) {
	_, peer, err := readHandshake(io.MultiReader(strings.NewReader(magic[:1]), conn))
	if err != nil {
		return
	}
	var proof []byte
	m.cfg.Security.Trust(func(s *trust.Store) {
		if r := s.Proof(name); r != nil {
			proof = r.AppendBinary(nil)
		}
	})
	m.refuse(conn, refusedRevoked, string(proof), peer)
}

// handleRevocation handles a peer's claim that this node has been revoked. It stops Run
// only if proof is a valid revocation record for this node, because any peer can make
// the claim, but only the CA can sign the record.
func (m *Mesh) handleRevocation(by, proof string) {
	r, err := trust.ParseRecord([]byte(proof))
	if err != nil || m.cfg.Security == nil {
		return
	}
	own, revoked := m.cfg.Security.ID(), false
	m.cfg.Security.Trust(func(s *trust.Store) { revoked = s.Revokes(r, own) })
	if revoked {
		m.cfg.Security.KeepProof(r)
		select {
		case m.revoked <- fmt.Errorf("%w: peer %s presented the revocation record for %s, which is this node", trust.ErrRevoked, by, own.Name):
		default:
		}
	}
}

// handleEnrollment passes the connection of a node that is enrolling, or renewing its
// certificate, to Config.Joining.
func (t *transport) handleEnrollment(conn *nowait.TLS, forwarded bool, identified func()) {
	defer conn.Close()
	release, ok := t.enrolling.acquire(conn)
	if !ok || t.onJoining == nil {
		t.count.inc(&t.count.StreamsOverLimit)
		return
	}
	defer release()
	defer context.AfterFunc(t.ctx, func() { conn.Close() })()
	identified()
	t.onJoining(context.WithValue(t.ctx, forwardedKey{}, forwarded), conn.Conn)
}

// dial opens a stream to the node at addr, directly or by one of the detours that the
// target allows. A secured node authenticates the peer before sending any data.
func (t *transport) dial(ctx context.Context, addr string, to target) (net.Conn, error) {
	encrypted, known := t.usesEncryption(addr)
	if !encrypted && known {
		return t.connect(ctx, addr, to)
	}
	conn, err := t.dialTLS(ctx, addr, to)
	if err != nil && !known && isPlaintextPeer(err) {
		return t.connect(ctx, addr, to)
	}
	return conn, err
}

func (t *transport) dialTLS(ctx context.Context, addr string, to target) (net.Conn, error) {
	conn, err := t.connect(ctx, addr, to)
	if err != nil {
		return nil, err
	}
	c := &peerConn{TLS: nowait.Client(conn, t.security.Dial(trust.Protocol)), t: t, reverse: isReverseConn(conn)}
	if err = c.HandshakeContext(ctx); err == nil {
		if err = c.authenticate(); err == nil {
			return c, nil
		}
	}
	c.Close()
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, errHandshakeHung{err}
	}
	return nil, fmt.Errorf("%w: %w", errPeerAuth, trust.Refusal(err))
}

// An errHandshakeHung is an errPeerAuth whose text does not point to the certificates.
type errHandshakeHung struct{ cause error }

func (errHandshakeHung) Error() string     { return "the peer accepted the connection, but did not answer" }
func (e errHandshakeHung) Unwrap() []error { return []error{errPeerAuth, e.cause} }

// errPeerAuth means that the peer did not prove that it is a node of this cluster.
var errPeerAuth = errors.New("peer authentication failed")

// isConnError reports whether a TLS handshake failed because the connection broke or
// was abandoned, rather than because of a certificate.
func isConnError(err error) bool {
	var op *net.OpError
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &op) && !isHandshakeRejected(err)
}

// isPlaintextPeer reports whether a TLS handshake failed because the peer does not
// speak TLS.
func isPlaintextPeer(err error) bool {
	var header tls.RecordHeaderError
	return errors.Is(err, errPeerAuth) &&
		(errors.As(err, &header) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || oserr.Is(err, syscall.ECONNRESET, syscall.EPIPE))
}

// isHandshakeRejected reports whether err is a TLS alert from the peer. A client sees
// the rejection of its certificate only on its first read.
func isHandshakeRejected(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// usesEncryption reports whether traffic to addr must be encrypted. If this node
// accepts both encrypted and plaintext traffic (permissive mode) and knows no member at
// addr, it cannot tell, and known is false. The caller must then try TLS to find out.
func (t *transport) usesEncryption(addr string) (encrypted, known bool) {
	if t.security == nil || !t.permissive {
		return t.security != nil, true
	}
	if members := t.encryptedAddrs.Load(); members != nil {
		encrypted, known = (*members)[addr]
	}
	return encrypted, known
}

// encrypt encrypts packet b for the node at addr, or returns b unchanged if that node
// needs plaintext.
func (t *transport) encrypt(b []byte, addr string) ([]byte, error) {
	if encrypted, _ := t.usesEncryption(addr); !encrypted { // unknown nodes get plaintext, which permissive nodes also accept
		return b, nil
	}
	return t.security.Seal(make([]byte, 0, len(b)+trust.PacketOverhead), b)
}

// decrypt returns the plaintext of packet b. If it rejects the packet, it counts the
// reason and returns nil.
func (t *transport) decrypt(b []byte) []byte {
	if len(b) > 0 && swim.IsTraffic(b[0]) {
		if t.permissive {
			return b
		}
		t.count.inc(&t.count.PacketsPlain)
		return nil
	}
	opened, err := t.security.Open(nil, b)
	switch {
	case err == nil:
		return opened
	case errors.Is(err, trust.ErrPacketKey):
		t.count.inc(&t.count.PacketsOtherKey)
	case errors.Is(err, trust.ErrPacketAgain):
		t.count.inc(&t.count.PacketsAgain)
	default:
		t.count.inc(&t.count.PacketsForged)
	}
	return nil
}

// encryptedMembers maps each member's address to whether that member accepts encrypted
// traffic.
func (r *roster) encryptedMembers() *map[string]bool {
	members := make(map[string]bool, len(r.order))
	for _, rec := range r.order {
		if m := rec.member; m.Status != StatusUnknown && m.Status != StatusReaped {
			members[m.Addr] = m.Secured || members[m.Addr]
		}
	}
	return &members
}
