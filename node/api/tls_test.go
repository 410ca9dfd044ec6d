package api

import (
	"bufio"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tcptest"
	"github.com/meshkv/meshkv/trust/vault"
)

// A remoteConn appears to come from another machine.
type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 2), Port: 4711} }

// A oneConn is a listener that returns a single connection.
type oneConn struct {
	net.Listener
	conn chan net.Conn
}

func (l oneConn) Accept() (net.Conn, error) {
	if c := <-l.conn; c != nil {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l oneConn) Close() error { close(l.conn); return nil }

// Plain HTTP from another machine fails at the TLS handshake.
func TestRemotePlainHTTPIsRejected(t *testing.T) {
	v, err := vault.Begin("", "s1", netip.Addr{}, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	near, far := tcptest.Pair(t)
	ln := oneConn{conn: make(chan net.Conn, 1)}
	ln.conn <- remoteConn{far}
	secure := newSecureListener(ln, v, false)
	srv := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was served") })}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(secure) }()
	if _, err := io.WriteString(near, "GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(near), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), "HTTPS") {
		t.Errorf("got %d %s", resp.StatusCode, text)
	}
	srv.Close()
	<-served
}
