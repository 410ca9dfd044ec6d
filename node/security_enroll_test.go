package node

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

// A hangUpConn is a client connection that closes itself instead of reading the reply to its
// enrollment request.
type hangUpConn struct {
	net.Conn
	readOnce  bool // the TLS handshake has received data
	requested bool // the client has written since then
}

func (c *hangUpConn) Write(b []byte) (int, error) {
	c.requested = c.readOnce
	return c.Conn.Write(b)
}

func (c *hangUpConn) Read(b []byte) (int, error) {
	if c.requested {
		c.Conn.Close()
		return 0, io.EOF
	}
	c.readOnce = true
	return c.Conn.Read(b)
}

// A certificate is audited even if its recipient disconnects before reading it. A client that
// disconnects without a request is logged only at debug level.
func TestEnrollmentWithEarlyDisconnect(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		var log bytes.Buffer // read only after the node has stopped
		dir := t.TempDir()
		n := started(t, network, Config{Name: "a", DataDir: dir, Init: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		token := must(n.credentials.Vault().Authority().JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		for _, runClient := range []func(net.Conn){
			func(conn net.Conn) {
				if _, err := join.Join(t.Context(), &hangUpConn{Conn: conn}, token, "b", time.Now); err == nil {
					t.Error("joined without an answer")
				}
			},
			func(conn net.Conn) {
				anonymous := tls.Client(conn, token.Dial(time.Now))
				if err := anonymous.Handshake(); err != nil {
					t.Error(err)
				}
				anonymous.Close()
			},
		} {
			clientEnd, serverEnd := net.Pipe()
			served := make(chan struct{})
			go func() {
				defer close(served)
				conn := tls.Server(serverEnd, n.credentials.Vault().Accept())
				if err := conn.Handshake(); err != nil {
					t.Error(err)
				}
				n.credentials.AcceptEnrollment(t.Context(), conn)
			}()
			runClient(clientEnd)
			<-served
		}
		if err := n.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		lines, err := os.ReadFile(filepath.Join(dir, "audit.log"))
		if err != nil {
			t.Fatal(err)
		}
		if text := string(lines); !strings.Contains(text, `"client":"b","via":"node","address":"pipe","call":"join","outcome":"done"`) {
			t.Errorf("the audit log does not say that b has a certificate: %s", text)
		}
		if strings.Contains(log.String(), "enrollment failed") {
			t.Error("an unauthenticated client caused a log record above debug level")
		}
	})
}
