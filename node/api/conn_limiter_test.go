package api_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

// A unixListener makes the connections of the test network look like those of the admin socket.
type unixListener struct{ net.Listener }

func (l unixListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return unixConn{c}, nil
}

type unixConn struct{ net.Conn }

func (unixConn) LocalAddr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "meshkv.sock"} }

// isOpen reports whether the server has left an idle connection open.
func isOpen(c net.Conn) bool {
	c.SetReadDeadline(time.Now().Add(time.Millisecond))
	_, err := c.Read(make([]byte, 1))
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// serveOtherProtocol serves a toy protocol, in which a client sends "!" to authenticate
// with token, and anything else to stay anonymous. It returns a function that connects
// and sends a greeting.
func serveOtherProtocol(s *secured, server *api.Server, token string) func(greeting string) net.Conn {
	ln := server.WrapListener(s.listen())
	s.Cleanup(func() { ln.Close() })
	return func(greeting string) net.Conn {
		c := must(s.host.DialTCP(s.Context(), ln.Addr().String()))
		must(c.Write([]byte(greeting)))
		accepted := must(ln.Accept())
		s.Cleanup(func() { c.Close(); accepted.Close() })
		visit := api.Visit{Local: accepted.LocalAddr(), Remote: accepted.RemoteAddr()}
		if greeting == "!" {
			visit.Token = token
		}
		server.For(visit)
		return c
	}
}

func TestConnectionLimitSparesSocketAndProbes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("app", "read k")
		port, socket := s.listen(), s.listen()
		server := serve(t, port, s.node, api.Options{Security: s.vault, MaxConns: 2})
		go server.Serve(unixListener{socket}) // until the cleanup of serve
		connect := serveOtherProtocol(s, server, token.Text())
		clients := []net.Conn{connect("!"), connect("!")}
		time.Sleep(time.Minute)

		s.addr = port.Addr().String()
		for _, path := range []string{"/livez", "/readyz"} {
			if status, body := s.http("GET", path, "", nil); status != http.StatusOK {
				t.Errorf("%s: got %d %s", path, status, body)
			}
		}
		if status, body := s.http("GET", "/v1/kv/k/key", "", &token); status != http.StatusTooManyRequests {
			t.Errorf("a request beyond the limit: got %d %s, want 429", status, body)
		}
		// Silent connections cannot hold the reserve either.
		for range 100 {
			defer must(s.host.DialTCP(t.Context(), s.addr)).Close()
		}
		time.Sleep(2 * time.Second)
		if status, body := s.http("GET", "/livez", "", nil); status != http.StatusOK {
			t.Errorf("/livez with a full reserve: got %d %s", status, body)
		}
		s.addr = socket.Addr().String()
		if status, body := s.http("GET", "/v1/members", "", nil); status != http.StatusOK {
			t.Errorf("admin socket: got %d %s", status, body)
		}
		if !isOpen(clients[0]) || !isOpen(clients[1]) {
			t.Error("an authenticated connection was closed")
		}
	})
}

func TestUnauthenticatedConnectionsAreClosed(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("app", "read k")
		port := s.listen()
		s.addr = port.Addr().String()
		connect := serveOtherProtocol(s, serve(t, port, s.node, api.Options{Security: s.vault, MaxConns: 3}), token.Text())
		authenticated, oldest, newest := connect("!"), connect("?"), connect("?")
		time.Sleep(2 * time.Second)

		remote := must(s.dial(token))
		synctest.Wait()
		if isOpen(oldest) || !isOpen(newest) {
			t.Errorf("at the limit: the oldest anonymous connection is open: %v, the newest: %v; want only the oldest evicted", isOpen(oldest), isOpen(newest))
		}
		time.Sleep(30 * time.Second)
		if isOpen(newest) || !isOpen(authenticated) {
			t.Errorf("after the timeout: the anonymous connection is open: %v, the authenticated one: %v", isOpen(newest), isOpen(authenticated))
		}
		if _, err := remote.Members(t.Context()); err != nil {
			t.Errorf("native client after the timeout: %v", err)
		}
		resp := must(s.web.Get("http://" + s.addr + "/livez"))
		resp.Body.Close()
		if !resp.Close {
			t.Error("an anonymous HTTP connection was kept alive")
		}
	})
}

// Neither one address nor one port gets all connections, so other clients and the operator
// can still connect.
func TestGreedyClientsLeaveRoom(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		port := s.listen()
		s.addr = port.Addr().String()
		server := serve(t, port, s.node, api.Options{MaxFiles: 64}) // 60 connections
		ln := server.WrapListenerWithRefusal(s.listen(), []byte("full"))
		defer ln.Close()
		accepted := make(chan net.Conn, 60)
		go func() {
			for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
				accepted <- c
			}
		}()
		flood := func(name string) (admitted int) {
			for host := cluster.Net.Host(name); ; admitted++ {
				c := must(host.DialTCP(t.Context(), ln.Addr().String()))
				t.Cleanup(func() { c.Close() })
				c.SetReadDeadline(time.Now().Add(time.Second))
				if text, _ := io.ReadAll(c); string(text) == "full" {
					return admitted
				}
			}
		}
		if got, u := flood("a"), server.ConnUsage(); got != 57 || u.Address.Max != 57 || !u.Address.High() {
			t.Errorf("the first address got %d connections, want 57; usage: %+v", got, u)
		}
		if got, u := flood("b")+flood("c"), server.ConnUsage(); got != 1 || u.Port.Max != 58 || !u.Port.High() {
			t.Errorf("further addresses got %d connections, want 1; usage: %+v", got, u)
		}
		if status, body := s.http("GET", "/v1/members", "", nil); status != http.StatusOK {
			t.Errorf("another port: got %d %s", status, body)
		}
		for len(accepted) > 0 {
			(<-accepted).Close()
		}
		if got := flood("d"); got == 0 {
			t.Error("closed connections were not given to another address")
		}
	})
}
