package api

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/meshkv/meshkv/internal/base/features/prometheus"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/trust"
)

// A Visit holds the addresses and credentials of a client that connects through another
// protocol, such as etcd or Redis.
type Visit struct {
	Local, Remote net.Addr
	TLS           *tls.ConnectionState // nil for a plaintext connection
	Token         string               // the access token that the client presented, if any
	// NeverLocal denies the client the permissions of "local", even if Remote is a loopback address.
	NeverLocal bool
}

// principalFor identifies the principal that presents the credentials in v.
func (s *service) principalFor(v Visit) *principal {
	who := &principal{vault: s.opts.Security, via: viaNothing, permissive: s.opts.Permissive}
	if v.Remote != nil {
		who.addr = v.Remote.String()
	}
	switch {
	case v.Token != "": // an invalid token is an error; it does not fall back to other credentials
		who.via = viaToken
		if token, err := trust.ParseAccessToken(v.Token); err == nil {
			who.credential = token.Secret()
		} else if token, err := trust.SuppliedAccessToken(v.Token); err == nil {
			who.credential = token.Secret()
		}
	case v.Local != nil && v.Local.Network() == "unix":
		who.via, who.addr = viaSocket, "" // a Unix socket peer has no address
	case v.TLS != nil && len(v.TLS.PeerCertificates) > 0:
		who.via, who.credential = viaCertificate, trust.KeyOf(v.TLS.PeerCertificates[0])
	case isLoopback(who.addr) && !v.NeverLocal:
		who.via = viaLocal
	}
	return who
}

// For returns a view of the server for one client. The view's Call, StrongCall, Watch
// and RequireAnyPermission methods check that client's permissions at the time of each
// call.
func (s *Server) For(v Visit) *Server {
	if s.opts.Security == nil {
		return s
	}
	who := s.principalFor(v)
	who.untracked = true
	s.limiter.authenticate(v.Local, who)
	return s.as(who)
}

// CheckCrossSite rejects a cross-site request from a web browser. On a secured node, it
// also rejects the request of a health check. The error matches client.ErrDenied.
func (s *Server) CheckCrossSite(r *http.Request) error {
	return cmp.Or(s.browsers.check(r), s.checkNotProbe(r))
}

// Metrics returns a handler that serves the node's metrics. On a view from
// [Server.For], it serves only the metrics that the view's client may see.
func (s *Server) Metrics() http.Handler { return http.HandlerFunc(s.serveMetrics) }

// RequireAnyPermission returns an error that matches client.ErrDenied if the client
// bound to s (see [Server.For]) has no permissions at all.
func (s *Server) RequireAnyPermission() error {
	if s.guard == nil {
		return nil
	}
	return s.guard.requireAnyPermission()
}

// Secured reports whether clients need permissions.
func (s *Server) Secured() bool { return s.opts.Security != nil }

// IsStrong reports whether a keyspace is strong, as far as this node knows.
func (s *Server) IsStrong(keyspace string) bool { return s.opts.IsStrong(keyspace) }

// RegisterMetrics registers another protocol's metrics with the server's registry. It does
// nothing in a build without metrics.
func (s *Server) RegisterMetrics(metrics ...prometheus.Collector) error {
	return register(s.opts.Registry, metrics)
}

// UnreadReplies returns the budget for replies that clients have not read yet. Only the node's
// own endpoints use it.
func (s *Server) UnreadReplies() *unread.Budget { return s.unread }

// WrapListener applies the connection limits of Serve to ln, the listener of another
// protocol such as etcd or Redis.
//
// On a secured node, connections use TLS and offer the given protocols by ALPN;
// plaintext is accepted only from this machine. A connection must also authenticate
// within 30 s, or it is closed. To authenticate it, call [Server.For] with its
// addresses and a valid credential.
func (s *Server) WrapListener(ln net.Listener, protocols ...string) net.Listener {
	return s.WrapListenerWithRefusal(ln, nil, protocols...)
}

// WrapListenerWithRefusal is like WrapListener, but sends refusal, a short error in the
// listener's protocol, to a client that exceeds a connection limit. It is sent in plaintext,
// so a client that uses TLS sees only a failed handshake.
func (s *Server) WrapListenerWithRefusal(ln net.Listener, refusal []byte, protocols ...string) net.Listener {
	return s.wrapListener(ln, refusal, s.opts.Permissive, protocols)
}

// WrapPlainListener is like WrapListenerWithRefusal, but accepts plaintext from any address.
func (s *Server) WrapPlainListener(ln net.Listener, refusal []byte, protocols ...string) net.Listener {
	return s.wrapListener(ln, refusal, true, protocols)
}

func (s *Server) wrapListener(ln net.Listener, refusal []byte, plain bool, protocols []string) net.Listener {
	ln = s.bound(ln, false, refusal)
	if s.opts.Security != nil {
		ln = newSecureListener(ln, s.opts.Security, plain, protocols...)
	}
	return ln
}
