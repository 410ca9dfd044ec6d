package etcd

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/meshkv/meshkv/node/api"
)

// handshakeTimeout limits the TLS handshake and the arrival of a connection's first
// bytes.
const handshakeTimeout = 10 * time.Second

// A connInfo describes a client connection. gRPC passes it to handlers as the peer's
// AuthInfo.
type connInfo struct {
	credentials.CommonAuthInfo
	api.Visit
	api  *api.Server // the API with the permissions of the connection itself; used for requests without an auth token
	conn net.Conn
}

// hangUp closes the connection and all of its streams. That is the only way to end a
// stream whose client has stopped reading.
func (v *connInfo) hangUp() {
	if v.conn != nil {
		v.conn.Close()
	}
}

// AuthType implements credentials.AuthInfo.
func (*connInfo) AuthType() string { return "meshkv" }

// A connSniffer inspects each connection before gRPC serves it. It identifies the
// client, and diverts those that are not gRPC to the JSON gateway. It implements
// credentials.TransportCredentials, so that gRPC calls it for every new connection.
type connSniffer struct {
	api      *api.Server
	web      *httpServer
	lifetime context.Context // canceled when the server stops
}

// ServerHandshake implements credentials.TransportCredentials.
func (d connSniffer) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, nil, err
	}
	silent := context.AfterFunc(d.lifetime, func() { conn.Close() }) // abort the handshake on Stop, because gRPC's shutdown waits for pending handshakes
	defer silent()
	v := &connInfo{Visit: api.Visit{Local: conn.LocalAddr(), Remote: conn.RemoteAddr()}}
	if secure, ok := conn.(*tls.Conn); ok {
		if err := secure.Handshake(); err != nil {
			return nil, nil, err
		}
		state := secure.ConnectionState()
		v.TLS, v.SecurityLevel = &state, credentials.PrivacyAndIntegrity
	}
	v.api = d.api.For(v.Visit)
	first := make([]byte, len(http2Prefix))
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil, nil, err
	}
	isGRPC := bytes.Equal(first, http2Prefix)
	if isGRPC && v.TLS != nil { // without TLS, ordinary HTTP clients do not use HTTP/2
		var err error
		if isGRPC, first, err = sniffHTTP2(conn); err != nil {
			return nil, nil, err
		}
		if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil { // gRPC clears it after its own handshake
			return nil, nil, err
		}
	}
	peeked := &peekedConn{Conn: conn, peeked: first}
	v.conn = peeked
	if isGRPC {
		return peeked, v, nil
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, nil, err
	}
	d.web.take(&httpConn{peeked, v})
	return nil, nil, credentials.ErrConnDispatched
}

// http2Prefix is the start of the HTTP/2 connection preface. No HTTP/1 method starts
// with it.
var http2Prefix = []byte("PRI ")

// A peekedConn is a connection that replays its first bytes, which have already been
// read.
type peekedConn struct {
	net.Conn
	peeked []byte // bytes that were read ahead, and that Read has not returned yet
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// ClientHandshake implements credentials.TransportCredentials.
func (connSniffer) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, credentials.ErrConnDispatched
}

// Info implements credentials.TransportCredentials.
func (connSniffer) Info() credentials.ProtocolInfo { return credentials.ProtocolInfo{} }

// Clone implements credentials.TransportCredentials.
func (d connSniffer) Clone() credentials.TransportCredentials { return d }

// OverrideServerName implements credentials.TransportCredentials.
func (connSniffer) OverrideServerName(string) error { return nil }

// connInfoOf returns the connection of the request in ctx.
func (s *Server) connInfoOf(ctx context.Context) *connInfo {
	if p, ok := peer.FromContext(ctx); ok {
		if v, ok := p.AuthInfo.(*connInfo); ok {
			return v
		}
	}
	return &connInfo{api: s.opts.API.For(api.Visit{})} // unreachable: every connection passes connSniffer
}

// store returns the keyspace with the permissions of the client that sent the request
// in ctx.
func (s *Server) store(ctx context.Context) *store {
	v := s.connInfoOf(ctx)
	if token := metadata.ValueFromIncomingContext(ctx, "token"); len(token) > 0 && token[0] != "" {
		visit := v.Visit
		visit.Token = token[0]
		return &store{s, s.opts.API.For(visit)}
	}
	return &store{s, v.api}
}
