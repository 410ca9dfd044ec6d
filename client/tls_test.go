package client

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/trust"
)

func newAuthority(t *testing.T) *trust.Authority {
	t.Helper()
	a, err := trust.NewAuthority(7, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// listen passes each accepted connection to f until the test ends.
func listen(t *testing.T, network, addr string, f func(net.Conn)) net.Addr {
	t.Helper()
	ln, err := net.Listen(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			go f(nc)
		}
	}()
	return ln.Addr()
}

// secured starts a TLS listener with a node certificate from a, and returns its
// address.
func secured(t *testing.T, a *trust.Authority, f func(*tls.Conn)) string {
	t.Helper()
	id, err := a.Node("host-1", trust.Terms{Kind: trust.Server}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: id.Accept(nil, time.Now).Certificates, NextProtos: []string{alpn}, ClientAuth: tls.RequireAnyClientCert}
	return listen(t, "tcp", "127.0.0.1:0", func(nc net.Conn) { f(tls.Server(nc, config)) }).String()
}

// deny responds like a node that does not know the client.
func deny(nc net.Conn) {
	defer nc.Close()
	if _, err := http.ReadRequest(bufio.NewReader(nc)); err != nil {
		return
	}
	body := `{"error":{"code":"denied","message":"no such client"}}`
	fmt.Fprintf(nc, "HTTP/1.1 401 Unauthorized\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

// A client presents the key derived from its access token, never the secret, and only
// to nodes of the token's cluster.
func TestDialWithAccessToken(t *testing.T) {
	authority := newAuthority(t)
	token := trust.NewAccessToken(authority.Hash)
	shown := make(chan trust.Fingerprint, 1)
	addr := secured(t, authority, func(nc *tls.Conn) {
		if nc.Handshake() == nil {
			shown <- trust.KeyOf(nc.ConnectionState().PeerCertificates[0])
			serve(nc)
		}
	})
	c, err := Dial(t.Context(), addr, &DialOptions{AccessToken: token.Text() + "\n"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	own, err := token.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	if got := <-shown; got != trust.KeyOf(own.Leaf) || c.Addr() != "https://"+addr {
		t.Errorf("the client presented the wrong key, or has the wrong address %s", c.Addr())
	}

	foreign := trust.NewAccessToken(newAuthority(t).Hash)
	if _, err := Dial(t.Context(), addr, &DialOptions{AccessToken: foreign.Text()}); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "does not belong") {
		t.Errorf("with the token of another cluster: got %v", err)
	}
	plain := listen(t, "tcp", "127.0.0.1:0", func(nc net.Conn) {
		http.ReadRequest(bufio.NewReader(nc))
		fmt.Fprint(nc, "HTTP/1.1 400 Bad Request\r\n\r\n")
		nc.Close()
	}).String()
	if _, err := Dial(t.Context(), plain, &DialOptions{AccessToken: token.Text()}); !errors.Is(err, ErrBadRequest) || !strings.Contains(err.Error(), "does not use TLS") {
		t.Errorf("at a node without TLS: got %v", err)
	}
	for text, want := range map[string]string{"mkvt_aaaa": "invalid", token.Text()[:30]: "truncated"} {
		if _, err := Dial(t.Context(), addr, &DialOptions{AccessToken: text}); !errors.Is(err, ErrBadRequest) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q and no token", err, want)
		}
	}
	joins, err := authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Dial(t.Context(), addr, &DialOptions{AccessToken: joins.Text()}); !errors.Is(err, ErrBadRequest) || !strings.Contains(err.Error(), "for nodes") {
		t.Errorf("with a join token: got %v", err)
	}
}

// With TLS, as without, a request on an idle connection is written directly by the
// calling goroutine.
func TestTLSRequestIsWrittenDirectly(t *testing.T) {
	authority := newAuthority(t)
	addr := secured(t, authority, func(nc *tls.Conn) { serve(nc) })
	c, err := Dial(t.Context(), addr, &DialOptions{AccessToken: trust.NewAccessToken(authority.Hash).Text()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.conn.net.(nowait.Conn); !ok {
		t.Errorf("the sender cannot write directly to a %T", c.conn.net)
	}
}

// Dialing a secured node without an access token returns an error that says so.
func TestDialWithoutAccessToken(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	id, err := newAuthority(t).Node("host-1", trust.Terms{Kind: trust.Server}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	server := http.Server{TLSConfig: &tls.Config{Certificates: id.Accept(nil, time.Now).Certificates}, ErrorLog: log.New(io.Discard, "", 0)}
	defer server.Close()
	go server.ServeTLS(ln, "", "")
	if _, err := Dial(t.Context(), ln.Addr().String(), nil); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "access token") {
		t.Errorf("got %v", err)
	}
}

// Once a client is removed, its calls fail with ErrDenied without waiting for their
// deadline, and its watches fail permanently.
func TestRemovedClient(t *testing.T) {
	authority := newAuthority(t)
	var removed atomic.Bool
	end := make(chan struct{})
	addr := secured(t, authority, func(nc *tls.Conn) {
		if removed.Load() {
			deny(nc)
			return
		}
		if _, err := http.ReadRequest(bufio.NewReader(nc)); err != nil {
			return
		}
		fmt.Fprintf(nc, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", wire.Protocol)
		<-end
		nc.Close()
	})
	c, err := Dial(t.Context(), addr, &DialOptions{AccessToken: trust.NewAccessToken(authority.Hash).Text(), Timeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	removed.Store(true)
	close(end)
	if _, err := c.Status(t.Context()); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "no such client") {
		t.Errorf("a call: got %v", err)
	}
	if watchRetryable(fmt.Errorf("connect: %w", ErrDenied)) {
		t.Error("a denied watch would be retried")
	}
	if _, err := Dial(t.Context(), addr, &DialOptions{AccessToken: trust.NewAccessToken(authority.Hash).Text()}); !errors.Is(err, ErrDenied) || errors.Is(err, ErrUnavailable) {
		t.Errorf("a dial: got %v", err)
	}
}

// A Unix socket never uses TLS, even if the client has an access token.
func TestDialSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	hosts := make(chan string, 3)
	listen(t, "unix", path, func(nc net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(nc))
		if err != nil {
			t.Error(err)
			return
		}
		hosts <- req.Host
		fmt.Fprintf(nc, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", wire.Protocol)
	})
	for _, token := range []string{"", trust.NewAccessToken(newAuthority(t).Hash).Text()} {
		c, err := Dial(t.Context(), "unix://"+path, &DialOptions{AccessToken: token})
		if err != nil {
			t.Fatal(err)
		}
		if got := <-hosts; got != "localhost" || c.Addr() != "unix://"+path {
			t.Errorf("got Host %q at %s", got, c.Addr())
		}
		c.Close()
	}
}
