package join

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/trust"
)

const (
	requestTimeout = 5 * time.Second // for the client to send its request
	answerTimeout  = time.Minute     // for the client to read the answer, which can reach 64 MiB
)

// A Host gives Serve access to the node's view of the cluster. It must be safe for
// concurrent use.
//
// Serve grants the address in a request of [RenewMapped] only if the Host also has a method
// GrantMappedAddr(name string, addr netip.Addr) bool that returns true, because it cannot verify
// the address. Likewise, it grants a host name in a request of [RenewNamed] only if the method
// GrantHostName(name string) bool returns true.
type Host interface {
	// Trust calls f with the record store, which f must not modify or retain.
	Trust(f func(*trust.Store))
	// Servers returns the mesh addresses of the cluster's servers.
	Servers() []string
	// Free returns nil once the given name is available to an enrolling machine. If a
	// live node has the name, Free waits for a while, or until ctx is done, and then
	// returns ErrNameTaken.
	// Free returns ErrServerName if the name belongs to a server, running or not, and
	// the machine does not enroll as a server.
	Free(ctx context.Context, name string, kind trust.Kind) error
}

// A RevokedNameError is returned by Serve when a machine with a valid join token asks
// for a name that was revoked after the token was issued. It matches
// trust.ErrTokenPredatesRevocation.
type RevokedNameError struct{ Name string }

// Error implements error.
func (e *RevokedNameError) Error() string { return e.Name + ": " + e.Unwrap().Error() }

// Unwrap returns trust.ErrTokenPredatesRevocation.
func (e *RevokedNameError) Unwrap() error { return trust.ErrTokenPredatesRevocation }

// Serve handles a trust.JoinProtocol connection after its TLS handshake. authority is
// nil on a plain member. Serve returns the ID of the node that it issued a certificate
// to, for the audit log. The caller closes conn.
func Serve(ctx context.Context, conn *tls.Conn, host Host, authority *trust.Authority, now time.Time) (trust.ID, error) {
	remote, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // the zero value on other networks than IP
	return serve(ctx, conn, remote.Addr(), host, authority, now)
}

// ServeForwarded is like Serve, for a connection that another node has passed on. The
// certificate omits the connection's remote address, which belongs to that node.
func ServeForwarded(ctx context.Context, conn *tls.Conn, host Host, authority *trust.Authority, now time.Time) (trust.ID, error) {
	return serve(ctx, conn, netip.Addr{}, host, authority, now)
}

// serve implements Serve. The certificate names addr, if it is valid.
func serve(ctx context.Context, conn *tls.Conn, addr netip.Addr, host Host, authority *trust.Authority, now time.Time) (trust.ID, error) {
	if authority == nil {
		servers := host.Servers()
		return trust.ID{}, withTimeout(ctx, answerTimeout, conn.NetConn(), func() error {
			// This node cannot issue certificates, but the client may send a request
			// anyway. Read and discard it, because closing a TCP connection with unread
			// data resets the connection, and the client could then lose our answer.
			drained := make(chan struct{})
			go func() {
				defer close(drained)
				_, _ = io.Copy(io.Discard, io.LimitReader(conn, maxRequest+1))
			}()
			err := send(conn, answer{servers: servers[:min(len(servers), maxServers)]}.encode())
			if err != nil {
				_ = conn.NetConn().Close()
			}
			<-drained
			return err
		})
	}
	var message []byte
	err := withTimeout(ctx, requestTimeout, conn.NetConn(), func() (err error) {
		message, err = receive(conn, maxRequest)
		return err
	})
	if err != nil {
		return trust.ID{}, err
	}
	id, reply, err := admit(ctx, conn, addr, message, host, authority, now)
	reply.outcome = outcomeOf(err)
	sent := withTimeout(ctx, answerTimeout, conn.NetConn(), func() error { return send(conn, reply.encode()) })
	return id, errors.Join(err, sent)
}

// admit validates a request and, if it is allowed, issues the certificate.
func admit(ctx context.Context, conn *tls.Conn, addr netip.Addr, message []byte, host Host, authority *trust.Authority, now time.Time) (id trust.ID, reply answer, err error) {
	req, err := parseRequest(message)
	if err != nil {
		return id, reply, err
	}
	var terms trust.Terms
	var renewer trust.Peer
	var token trust.JoinToken
	host.Trust(func(s *trust.Store) {
		if req.token == "" {
			renewer, err = s.Renewer(conn.ConnectionState())
			terms = trust.Terms{Kind: renewer.Kind, Revocations: renewer.Revocations, Names: renewer.Names}
			return
		}
		token, err = authority.CheckJoinToken(req.token, s.Revocations(trust.AboutJoins, ""), now)
		terms = trust.Terms{Kind: token.Kind, Names: token.Names}
	})
	if err != nil {
		return id, reply, err
	}
	csr, err := trust.ReadRequest(req.csr)
	if err != nil {
		return id, reply, err
	}
	if req.token == "" && csr.Name != renewer.Name {
		return id, reply, trust.ErrRequest
	}
	if req.token == "" && renewer.Authority != authority.Hash && authority.Apart() {
		return id, reply, trust.ErrReplaced
	}
	if req.token != "" {
		host.Trust(func(s *trust.Store) { err = s.CheckReadmission(token, csr.Name) })
		if err != nil {
			return id, reply, &RevokedNameError{csr.Name}
		}
		if err := claimName(ctx, host, req.csr, csr.Name, terms.Kind); err != nil {
			return id, reply, err
		}
	}
	host.Trust(func(s *trust.Store) { // check again: the records may have changed while waiting for the name
		if req.token == "" {
			err = s.Check(renewer.ID)
		} else {
			_, err = authority.CheckJoinToken(req.token, s.Revocations(trust.AboutJoins, ""), now)
			err = cmp.Or(err, s.CheckReadmission(token, csr.Name))
			terms.Revocations = s.Revocations(trust.AboutNode, csr.Name)
		}
		reply.records = trust.AppendRecords(nil, s.Records())
	})
	if err != nil {
		return id, answer{}, err
	}
	terms.Addr, terms.MappedAddr = addr, grantedAddr(host, csr.Name, req.csr)
	terms.Names = withGrantedNames(host, terms.Names, req.csr)
	cert, err := authority.Issue(csr, terms, now)
	if err != nil {
		return id, answer{}, err
	}
	reply.certificates = [][]byte{cert.Raw}
	for _, ca := range authority.Chain() {
		reply.certificates = append(reply.certificates, ca.Raw)
	}
	if terms.Kind == trust.Server && renewer.Authority != authority.Hash { // send the CA's key to a new server, or to a server that has only the previous CA
		if reply.authority, err = authority.Encode(); err != nil {
			return id, answer{}, err
		}
	}
	return trust.ID{Cluster: authority.Cluster, Kind: terms.Kind, Name: csr.Name, Revocations: terms.Revocations}, reply, nil
}

// claimName calls host.Free. For a request of [TryJoin], it leaves the host no time to wait.
func claimName(ctx context.Context, host Host, der []byte, name string, kind trust.Kind) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if csr, err := x509.ParseCertificateRequest(der); err == nil && slices.Contains(csr.Subject.OrganizationalUnit, noWaitUnit) {
		cancel()
	}
	return host.Free(ctx, name, kind)
}

// grantedAddr returns the mapped address that a valid request asks for, if the host allows it.
func grantedAddr(host Host, name string, der []byte) netip.Addr {
	policy, ok := host.(interface {
		GrantMappedAddr(name string, addr netip.Addr) bool
	})
	if csr, err := x509.ParseCertificateRequest(der); ok && err == nil && len(csr.IPAddresses) == 1 {
		if addr, _ := netip.AddrFromSlice(csr.IPAddresses[0]); policy.GrantMappedAddr(name, addr.Unmap()) {
			return addr
		}
	}
	return netip.Addr{}
}

// withGrantedNames adds the host names that a valid request asks for to names, if the host
// allows them, up to the certificate's limit of names.
func withGrantedNames(host Host, names []string, der []byte) []string {
	policy, ok := host.(interface{ GrantHostName(name string) bool })
	if csr, err := x509.ParseCertificateRequest(der); ok && err == nil {
		granted := slices.DeleteFunc(csr.DNSNames, func(name string) bool { return !policy.GrantHostName(name) })
		return trust.AppendNames(names, granted...)
	}
	return names
}

// withTimeout calls f, and interrupts it by closing conn when ctx is done or the
// timeout expires.
func withTimeout(ctx context.Context, timeout time.Duration, conn net.Conn, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	err := f()
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
