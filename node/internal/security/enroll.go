package security

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

const (
	enrollTimeout       = 2 * time.Minute // total time for finding a server that answers
	enrollRetryInterval = time.Second     // pause between two rounds of requests
	dialTimeout         = 5 * time.Second // for one TCP connect or TLS handshake
	maxEnrollHosts      = 64              // most hosts contacted in one round
)

// dial connects to the mesh port of another node without going through the mesh, which may
// not exist yet.
func (o Options) dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if o.Network != nil {
		return o.Network.DialTCP(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// tokenIsOfSuccessor reports whether the cluster replaced its CA while this node was
// down, and the join token is from the new CA. It performs a TLS handshake with each of
// the token's hosts, and checks whether the host's certificate chain leads from the
// token's CA to a CA that this node trusts. The token itself is not sent.
func (p *Plan) tokenIsOfSuccessor(ctx context.Context, o Options) bool {
	var trusted []*x509.Certificate
	p.stored.Trust(func(s *trust.Store) { trusted = s.Authorities() })
	return slices.ContainsFunc(p.tokenHosts, func(host string) bool {
		conn, err := o.dial(ctx, host)
		if err != nil {
			return false
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		secured := tls.Client(conn, p.token.Dial(o.Now))
		return secured.HandshakeContext(ctx) == nil && slices.ContainsFunc(trusted, func(ca *x509.Certificate) bool {
			return trust.Descends(secured.ConnectionState(), ca)
		})
	})
}

// enroll requests this node's certificate with the join token. It retries until a server
// grants or rejects the request, or until enrollTimeout.
//
// A name may be taken only because its previous owner has not been declared failed yet. So after
// reporting the conflict, enroll sends a second request, which the server holds until the name is free.
func (p *Plan) enroll(parent context.Context, o Options) (*join.Welcome, error) {
	ctx, cancel := context.WithTimeout(parent, enrollTimeout)
	defer cancel()
	for warned := false; ; warned = true {
		began := time.Now()
		w, err := p.enrollOnce(ctx, o, join.TryJoin)
		if errors.Is(err, join.ErrNameTaken) && time.Since(began) < nameReleaseTimeout { // an older server has already waited
			o.Logger.Warn("another node has this name; waiting in case it has just stopped. Otherwise stop that node, or choose another name", "name", o.Name, "for", nameReleaseTimeout)
			w, err = p.enrollOnce(ctx, o, join.Join)
			if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
				return nil, &usererr.Error{
					Text:  fmt.Sprintf("timed out waiting for the name %s: %v; stop that node, or give this one another name. A node that has just stopped keeps its name for up to %v", o.Name, join.ErrNameTaken, nameReleaseTimeout),
					Cause: errors.Join(ErrNoServer, err),
				}
			}
		}
		if err == nil || isPermanent(err) || p.mayKeepStored(o) {
			return w, explainRejection(err, o.Name)
		}
		if !warned {
			attrs := []any{"hosts", p.tokenHosts, "err", err}
			if fix, _ := usererr.Fix(err); fix != "" {
				attrs = append(attrs, "fix", fix)
			}
			o.Logger.Warn("no server of the cluster answers this node's request for a certificate; retrying", attrs...)
		}
		if wait.Sleep(ctx, enrollRetryInterval) != nil {
			if errors.Is(parent.Err(), context.Canceled) {
				return nil, context.Cause(parent) // startup was canceled, which is not the servers' fault
			}
			return nil, fmt.Errorf("%w: %w", ErrNoServer, err)
		}
	}
}

// A joinFunc is join.Join or join.TryJoin.
type joinFunc func(context.Context, net.Conn, trust.JoinToken, string, trust.Clock) (*join.Welcome, error)

// enrollOnce asks the token's hosts for a certificate, and then the servers to which they
// redirect. If such a server cannot be reached, the host that named it is asked to forward
// the request.
func (p *Plan) enrollOnce(ctx context.Context, o Options, send joinFunc) (*join.Welcome, error) {
	request := func(host, forwardTo string) (*join.Welcome, error) {
		conn, err := o.dial(ctx, host)
		if err != nil {
			return nil, err
		}
		if forwardTo != "" {
			if err := mesh.RequestForwarding(conn, forwardTo); err != nil {
				conn.Close()
				return nil, err
			}
		}
		w, err := send(ctx, conn, p.token, o.Name, o.Now)
		return w, explainWrongPort(err)
	}
	namedBy := make(map[string]string) // by server address
	return requestCertificate(p.tokenHosts, func(host string) (*join.Welcome, error) {
		w, err := request(host, "")
		var redirect *join.NotServerError
		switch {
		case errors.As(err, &redirect):
			for _, server := range redirect.Servers {
				namedBy[server] = host
			}
		case err != nil && !isPermanent(err) && namedBy[host] != "":
			w, forwarded := request(namedBy[host], host)
			if forwarded == nil || isPermanent(forwarded) {
				return w, forwarded
			}
			err = fmt.Errorf("%w; through %s: %w", err, namedBy[host], forwarded)
		}
		return w, err
	})
}

// explainWrongPort rewords the error of a TLS handshake with a listener of another protocol.
func explainWrongPort(err error) error {
	if !oldmessage.OtherTLSProtocol.In(err) && !errors.As(err, new(tls.RecordHeaderError)) {
		return err
	}
	return &usererr.Error{Text: "this is not a mesh port, and may be the API's; use the node's mesh port (" + peers.MeshPort + " by default), as 'meshkv join-token' prints it", Cause: err}
}

// errNoAuthority indicates that every server has lost the CA key. Retrying does not help.
var errNoAuthority = setting.Errorf("no server has authority.pem, the CA key that signs certificates: copy it to one of them, or start a server with %s FILE", setting.Authority)

// requestCertificate calls the function request for each host, until a host grants or
// rejects the certificate. A host that cannot sign redirects to the servers it knows,
// and those servers are tried too. If no host decides, the result is the last error or
// errNoAuthority.
//
// A host with a different CA does not end the search: while the CA is being replaced,
// only some servers have the new CA.
func requestCertificate(hosts []string, request func(host string) (*join.Welcome, error)) (_ *join.Welcome, err error) {
	queue := slices.Clone(hosts)
	err = errors.New("no server is known from which to request a certificate")
	keyLost, unreachable := false, false
	var foreign error
	for i := 0; i < min(len(queue), maxEnrollHosts); i++ {
		w, hostErr := request(queue[i])
		if errors.Is(hostErr, trust.ErrForeign) || errors.Is(hostErr, trust.ErrTokenForeign) {
			foreign = hostErr
			continue
		}
		err = hostErr
		if err == nil || isPermanent(err) {
			return w, err
		}
		var redirect *join.NotServerError
		if errors.As(err, &redirect) {
			keyLost = keyLost || redirect.Lost
			for _, server := range redirect.Servers {
				if !slices.Contains(queue, server) {
					queue = append(queue, server)
				}
			}
		}
		unreachable = unreachable || redirect == nil
		err = fmt.Errorf("%s: %w", queue[i], err)
		if peers.Port(queue[i]) == peers.APIPort {
			err = usererr.WithFix(err, "port "+peers.APIPort+" is for the API; a node joins at the mesh address, whose default port is "+peers.MeshPort)
		}
	}
	if foreign != nil && !unreachable {
		return nil, foreign
	}
	if keyLost && !unreachable {
		return nil, errNoAuthority
	}
	return nil, err
}

// permanentErrors are the enrollment errors that a retry cannot fix.
var permanentErrors = []error{
	trust.ErrForeign, trust.ErrToken, trust.ErrTokenForeign, trust.ErrTokenExpired, trust.ErrTokenVoid, trust.ErrRequest, trust.ErrRevoked,
	trust.ErrNoCertificate, trust.ErrExpired, join.ErrNameTaken, join.ErrServerName, join.ErrRefused, errNoAuthority,
	trust.ErrTokenPredatesRevocation,
}

func isPermanent(err error) bool {
	return slices.ContainsFunc(permanentErrors, func(p error) bool { return errors.Is(err, p) })
}

// ExplainRevocation adds advice for the operator to an error that matches trust.ErrRevoked.
// It returns other errors unchanged.
func ExplainRevocation(err error) error {
	if errors.Is(err, trust.ErrRevoked) {
		return setting.Errorf("%w: %w: join again with %s; %s", ErrNotAdmitted, err, setting.JoinToken, tokenAdvice)
	}
	return err
}

// explainRejection adds advice for the operator to the error of a rejected enrollment.
func explainRejection(err error, name string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, trust.ErrForeign):
		return ErrWrongCluster
	case errors.Is(err, join.ErrNameTaken):
		return fmt.Errorf("%w: %w; stop that node, or give this one a name other than %s", ErrNotAdmitted, err, name)
	case errors.Is(err, join.ErrServerName):
		return fmt.Errorf("%w: %w; give this node a name other than %s, or, if it is that server, use a join token from 'meshkv join-token --server'", ErrNotAdmitted, err, name)
	case errors.Is(err, trust.ErrTokenExpired), errors.Is(err, trust.ErrTokenVoid), errors.Is(err, trust.ErrTokenForeign), errors.Is(err, trust.ErrToken),
		errors.Is(err, trust.ErrTokenPredatesRevocation):
		return fmt.Errorf("%w: %w: %s", ErrNotAdmitted, err, tokenAdvice)
	}
	return fmt.Errorf("%w: %w", ErrNotAdmitted, err)
}
