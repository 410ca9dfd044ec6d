package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/trust"
)

// alpn is the API's ALPN protocol. The native protocol also starts as HTTP/1.1, and
// then upgrades.
const alpn = "http/1.1"

// tlsConfig returns the TLS configuration for an access token, or nil if text is empty.
// The client authenticates with a key derived from the token, and never sends the token
// itself.
func tlsConfig(text string, roots *x509.CertPool) (*tls.Config, error) {
	if text == "" {
		return nil, nil
	}
	text = strings.TrimSpace(text)
	if t, err := trust.SuppliedAccessToken(text); err == nil {
		return t.DialVerified(roots, time.Now, alpn)
	}
	t, err := trust.ParseAccessToken(text)
	if err != nil {
		if _, joins := trust.ParseJoinToken(text); joins == nil {
			return nil, fmt.Errorf("%w: access token: this is a join token, which is for nodes; clients need an access token (mkvt_...)", ErrBadRequest)
		}
		if strings.HasPrefix(text, "Bearer ") {
			return nil, fmt.Errorf(`%w: access token: it starts with "Bearer ", which belongs only in an HTTP header; remove that word`, ErrBadRequest)
		}
		return nil, usererr.WithFix(fmt.Errorf("%w: access token: %w", ErrBadRequest, err), usererr.CopyAccessToken)
	}
	return t.Dial(time.Now, alpn)
}

// handshake performs the TLS handshake on nc, and closes nc if it fails. The error
// matches ErrDenied if the node does not belong to the access token's cluster.
func handshake(ctx context.Context, nc net.Conn, config *tls.Config, addr string) (net.Conn, error) {
	if config.ServerName == "" { // a supplied secret
		config = config.Clone()
		config.ServerName = hostOf(addr)
		if host, _, err := net.SplitHostPort(config.ServerName); err == nil {
			config.ServerName = host
		}
	}
	secured := nowait.Client(nc, config).Conn
	err := secured.HandshakeContext(ctx)
	if err == nil {
		return secured, nil
	}
	nc.Close()
	if errors.As(err, new(x509.HostnameError)) {
		return nil, fmt.Errorf("connect to %s: %w: %w; with a supplied secret as the access token, use a name or address from the node's certificate", addr, ErrDenied, err)
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return nil, setting.ForGo(setting.Errorf("connect to %s: %w: %w; the access token does not start with mkvt_, so it does not identify the cluster: "+
			"set %s that 'meshkv ca show' prints on a node", addr, ErrDenied, err, setting.RootCAsToCertificate))
	}
	err = trust.Refusal(err)
	var plain tls.RecordHeaderError
	switch {
	case errors.As(err, &plain):
		err = fmt.Errorf("%w: the node does not use TLS: for an unsecured node, omit the access token, and use an address without https://", ErrBadRequest)
	case errors.Is(err, trust.ErrForeign), errors.Is(err, trust.ErrNoCertificate), errors.Is(err, trust.ErrID):
		err = fmt.Errorf("%w: the node does not belong to this access token's cluster", ErrDenied)
	case errors.Is(err, trust.ErrExpired):
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	default:
		err = fmt.Errorf("%w: %w", ErrUnavailable, netCause(err))
	}
	return nil, fmt.Errorf("connect to %s: %w", addr, err)
}

// plainMember returns the remote node's name if its certificate identifies it as a
// non-server, and "" otherwise.
func plainMember(nc net.Conn) string {
	if secured, ok := nc.(*tls.Conn); ok {
		if id, err := trust.PresentedID(secured.ConnectionState()); err == nil && id.Kind != trust.Server {
			return id.Name
		}
	}
	return ""
}

// serverOnly reports whether the call is one that only servers execute for remote
// clients. Any other node rejects such a call, so a successful reply from a non-server
// must be forged.
func (c *Call) serverOnly() bool {
	if c.Op == OpCreateKeyspace || c.Op == OpStartEpoch || c.Op == OpSupersede || c.Op < adminOperations && c.Op != OpLeave && c.Op != OpForceLeave && c.Op != OpSettings {
		return false
	}
	return slices.ContainsFunc(c.Scopes(), func(s Scope) bool { return s.Right == RightAdmin })
}
