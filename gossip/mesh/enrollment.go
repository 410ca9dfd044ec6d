package mesh

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

// A machine that has no certificate yet is no member, so it cannot use a gateway. If it
// reaches no server, it asks the node that it does reach to forward its enrollment:
//
//	[0xD7] [len u16] [the server's mesh address] [TLS stream]
//
// The node forwards only TLS, and only to a live server. The server admits a client
// without a certificate to nothing but enrollment, and the forwarding node never sees
// the join token.
//
// A server puts the source address of an enrollment into the certificate, but the source
// of a forwarded stream is the forwarding node. That node therefore starts the stream with
// forwardedByte, and so does a gateway. Servers below protocol.Gateways close such a stream.
const (
	enrollmentByte = 0xD7
	forwardedByte  = 0xD8
	serverRole     = "server"
	// forwardedEnrollmentTimeout exceeds the time that an enrolling machine waits for
	// its answer.
	forwardedEnrollmentTimeout = 3 * time.Minute
	// A server counts all enrollments that a node forwards under that node's address, so
	// these limits stay below the server's limit per source. That leaves room for renewals.
	maxForwarded          = 12
	maxForwardedPerSource = 4
)

type forwardedKey struct{}

// IsForwarded reports whether another node passed on the connection that [Config.Joining]
// received together with ctx. The remote address is then not that of the client.
func IsForwarded(ctx context.Context) bool { return ctx.Value(forwardedKey{}) == true }

// markForwarded sends forwardedByte on a new raw stream that this node opened for another
// machine. A detour.Conn needs none: the last gateway on its path has sent the byte, or the
// other end has dialed out.
func markForwarded(conn net.Conn) (err error) {
	if !isReverseConn(conn) {
		_, err = conn.Write([]byte{forwardedByte})
	}
	return err
}

// RequestForwarding asks the secured node at the other end of conn, a new connection to
// its mesh port, to connect conn to the server with the given mesh address. The caller
// then enrolls over conn. A node that cannot forward the connection closes it, as does
// one of version 0.3 or earlier.
func RequestForwarding(conn net.Conn, server string) error {
	_, err := conn.Write(appendString([]byte{enrollmentByte}, server))
	return err
}

// DialEnrollment opens a raw connection to the live server with the given mesh address,
// through relays or gateways if necessary. The caller uses it to renew a certificate.
// DialEnrollment returns ErrUnknownMember if there is no such server.
func (m *Mesh) DialEnrollment(ctx context.Context, server string) (net.Conn, error) {
	m.mu.Lock()
	var name string
	for _, rec := range m.roster.order {
		if o := rec.member; o.Addr == server && o.Status == StatusAlive && o.Secured && slices.Contains(o.Roles, serverRole) {
			name = o.Name
		}
	}
	running := m.phase == phaseRunning
	m.mu.Unlock()
	switch {
	case !running:
		return nil, ErrNotRunning
	case name == "":
		return nil, fmt.Errorf("%w: no live server has the address %q", ErrUnknownMember, server)
	}
	return m.transport.connect(ctx, server, anyRoute(name))
}

// forwardEnrollment serves a stream that starts with enrollmentByte, which has been
// read, and closes it. It calls identified once it has read the request.
func (m *Mesh) forwardEnrollment(ctx context.Context, conn net.Conn, identified func()) {
	defer conn.Close()
	release, ok := m.transport.forwarding.acquire(conn)
	if !ok {
		m.count.inc(&m.count.StreamsOverLimit)
		return
	}
	defer release()
	server, ok := readForwardingRequest(conn)
	if !ok {
		m.count.inc(&m.count.StreamsUnknown)
		return
	}
	identified()
	ctx, cancel := context.WithTimeout(ctx, forwardedEnrollmentTimeout)
	defer cancel()
	dialing, stop := context.WithTimeout(ctx, m.transport.detourTimeout())
	other, err := m.DialEnrollment(dialing, server)
	stop()
	if err != nil {
		m.cfg.Logger.Debug("cannot forward an enrollment", "from", conn.RemoteAddr().String(), "err", err)
		return
	}
	defer other.Close()
	defer context.AfterFunc(ctx, func() { conn.Close(); other.Close() })()
	if markForwarded(other) != nil {
		return
	}
	if _, err := other.Write([]byte{tlsRecord}); err == nil {
		// Hide CloseWrite, so that the client cannot keep its slot after the server has closed.
		m.transport.copier.Copy(struct{ net.Conn }{conn}, other)
	}
}

// readForwardingRequest reads the server's address and the first byte after it, which
// must start a TLS stream.
func readForwardingRequest(r io.Reader) (server string, ok bool) {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return "", false
	}
	n := int(binary.BigEndian.Uint16(head[:]))
	if n > maxAddr {
		return "", false
	}
	b := make([]byte, n+1)
	_, err := io.ReadFull(r, b)
	return string(b[:n]), err == nil && b[n] == tlsRecord
}
