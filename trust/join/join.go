package join

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/meshkv/meshkv/trust"
)

// callTimeout limits a whole enrollment or renewal. It includes up to 30 s that the
// server may wait for the requested node name to become free.
const callTimeout = 2 * time.Minute

// noWaitUnit is the organizational unit in the certificate request of [TryJoin].
const noWaitUnit = "no-wait"

// A Welcome is the result of an enrollment or renewal. A new node must persist all of
// it before it starts.
type Welcome struct {
	Identity  *trust.Identity
	Store     *trust.Store     // all of the cluster's records
	Authority *trust.Authority // the CA, if the node is a server that does not have it yet; otherwise nil
}

// A NotServerError means that the contacted node cannot issue certificates, because it
// is a plain member or a server that has lost the CA's key. Servers lists the mesh
// addresses of servers to try instead.
type NotServerError struct {
	Servers []string
	Lost    bool // the node is a server, but has lost the CA's key
}

// Error implements error.
func (e *NotServerError) Error() string {
	if e.Lost {
		return "this server has lost authority.pem; copy the file from another server"
	}
	return "this node is not a server; the servers are " + strings.Join(e.Servers, ", ")
}

// Join enrolls this machine under the given name, through the node at the other end of
// conn. It sends the token only after authenticating that node as a server of the
// token's cluster. Join closes conn.
//
// The error may be a *NotServerError, or match an error of this package or of package
// trust. trust.ErrForeign means that conn leads to another cluster.
func Join(ctx context.Context, conn net.Conn, token trust.JoinToken, name string, clock trust.Clock) (*Welcome, error) {
	return enroll(ctx, conn, token, pkix.Name{CommonName: name}, clock)
}

// TryJoin is like Join, but asks the server to return ErrNameTaken at once, instead of waiting
// for the name to become free. Servers before version 0.5 wait anyway.
func TryJoin(ctx context.Context, conn net.Conn, token trust.JoinToken, name string, clock trust.Clock) (*Welcome, error) {
	return enroll(ctx, conn, token, pkix.Name{CommonName: name, OrganizationalUnit: []string{noWaitUnit}}, clock)
}

func enroll(ctx context.Context, conn net.Conn, token trust.JoinToken, subject pkix.Name, clock trust.Clock) (*Welcome, error) {
	w, err := requestCertificate(ctx, tls.Client(conn, token.Dial(clock)), token.Text(), subject, netip.Addr{})
	if err != nil {
		return nil, err
	}
	if w.Identity.Kind != token.Kind || trust.HashOf(w.Identity.Authority()) != token.Authority {
		return nil, fmt.Errorf("%w: in the server's answer, the certificate has the wrong kind or CA: it does not match the join token", ErrMessage)
	}
	if (w.Authority != nil) != (token.Kind == trust.Server) || w.Authority != nil && w.Authority.Hash != token.Authority {
		return nil, fmt.Errorf("%w: in the server's answer, the CA key is missing, unexpected or from another CA", ErrMessage)
	}
	return w, nil
}

// Renew requests a certificate with a new key, to replace the node's current identity,
// own. Otherwise it behaves like Join. During a CA rotation, the new CA signs the
// certificate, and a renewing server also receives the new CA's key.
func Renew(ctx context.Context, conn net.Conn, own *trust.Identity, authorities []*x509.Certificate, clock trust.Clock) (*Welcome, error) {
	return RenewMapped(ctx, conn, own, authorities, clock, netip.Addr{})
}

// RenewMapped is like Renew, but also asks for the address mapped in the certificate (see
// trust.Terms.MappedAddr). A server that does not allow this omits the address.
func RenewMapped(ctx context.Context, conn net.Conn, own *trust.Identity, authorities []*x509.Certificate, clock trust.Clock, mapped netip.Addr) (*Welcome, error) {
	return RenewNamed(ctx, conn, own, authorities, clock, mapped, nil)
}

// RenewNamed is like RenewMapped, but also asks for additional host names. The server omits
// those that it does not allow, and servers before version 0.6 omit them all.
func RenewNamed(ctx context.Context, conn net.Conn, own *trust.Identity, authorities []*x509.Certificate, clock trust.Clock, mapped netip.Addr, names []string) (*Welcome, error) {
	w, err := requestCertificate(ctx, tls.Client(conn, own.Dial(authorities, clock, trust.JoinProtocol)), "", pkix.Name{CommonName: own.Name}, mapped, names...)
	if err != nil {
		return nil, err
	}
	signer := trust.HashOf(w.Identity.Authority())
	if w.Identity.ID != own.ID || w.Authority != nil && (own.Kind != trust.Server || w.Authority.Hash != signer) {
		return nil, fmt.Errorf("%w: in the server's answer, the certificate or CA does not match the request", ErrMessage)
	}
	return w, nil
}

// requestCertificate generates a key, requests a certificate for it, and builds the
// Welcome from the answer.
func requestCertificate(ctx context.Context, conn *tls.Conn, token string, subject pkix.Name, mapped netip.Addr, names ...string) (w *Welcome, err error) {
	name := subject.CommonName
	defer conn.NetConn().Close()
	key, err := trust.NewKey()
	if err != nil {
		return nil, err
	}
	csr, err := trust.NewRequest(name, key)
	if err == nil && (mapped.IsValid() || len(names) > 0 || subject.OrganizationalUnit != nil) { // older servers ignore these
		template := &x509.CertificateRequest{Subject: subject, DNSNames: names}
		if mapped.IsValid() {
			template.IPAddresses = []net.IP{mapped.AsSlice()}
		}
		csr, err = x509.CreateCertificateRequest(rand.Reader, template, key)
	}
	if err != nil {
		return nil, err
	}
	var reply answer
	err = withTimeout(ctx, callTimeout, conn.NetConn(), func() error {
		if err := conn.HandshakeContext(ctx); err != nil {
			return trust.Refusal(err)
		}
		peer, err := trust.PresentedID(conn.ConnectionState())
		if err != nil {
			return err
		}
		if peer.Kind == trust.Server { // never send the token to a plain member
			if err := send(conn, request{token: token, csr: csr}.encode()); err != nil {
				return err
			}
		}
		message, err := receive(conn, maxAnswer)
		if err != nil {
			return err
		}
		if len(message) == 0 {
			return fmt.Errorf("%w: the node closed the connection without an answer, and may be stopping", ErrMessage)
		}
		lost := peer.Kind == trust.Server
		if reply, err = parseAnswer(message); err == nil && (!lost || reply.outcome == 0 && len(reply.certificates) == 0) {
			err = &NotServerError{Servers: reply.servers, Lost: lost}
		}
		return err
	})
	if err == nil {
		err = errorOf(reply.outcome)
	}
	if err != nil {
		return nil, err
	}
	w = &Welcome{}
	var chain []*x509.Certificate
	for _, der := range reply.certificates {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMessage, err)
		}
		chain = append(chain, cert)
	}
	if w.Identity, err = trust.NewIdentity(key, chain...); err != nil {
		return nil, err
	}
	if w.Identity.Name != name {
		return nil, fmt.Errorf("%w: in the server's answer, the certificate is for another node, %s", ErrMessage, w.Identity.Name)
	}
	if len(reply.authority) > 0 {
		if w.Authority, err = trust.ParseAuthority(reply.authority); err != nil {
			return nil, err
		}
	}
	records, err := trust.ParseRecords(reply.records)
	if err != nil {
		return nil, err
	}
	w.Store = trust.NewStore(w.Identity.Authority())
	_, err = w.Store.Merge(records...)
	return w, err
}
