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

	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

// hangsUp is the connection of a machine that ends it when the answer to its request comes.
type hangsUp struct {
	net.Conn
	heard, asked bool
}

func (c *hangsUp) Write(b []byte) (int, error) {
	c.asked = c.heard
	return c.Conn.Write(b)
}

func (c *hangsUp) Read(b []byte) (int, error) {
	if c.asked {
		c.Conn.Close()
		return 0, io.EOF
	}
	c.heard = true
	return c.Conn.Read(b)
}

// TestWhoHangsUp has one machine end its stream with the certificate in its hands, and a stranger before it asks for anything.
func TestWhoHangsUp(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		var log bytes.Buffer // read after the node has ended
		dir := t.TempDir()
		n := started(t, network, Config{Name: "a", DataDir: dir, Init: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		token := must(n.security.vault.Authority().JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		for _, visit := range []func(net.Conn){
			func(conn net.Conn) {
				if _, err := join.Join(t.Context(), &hangsUp{Conn: conn}, token, "b", time.Now); err == nil {
					t.Error("joined without an answer")
				}
			},
			func(conn net.Conn) {
				stranger := tls.Client(conn, token.Dial(time.Now))
				if err := stranger.Handshake(); err != nil {
					t.Error(err)
				}
				stranger.Close()
			},
		} {
			near, far := net.Pipe()
			served := make(chan struct{})
			go func() {
				defer close(served)
				conn := tls.Server(far, n.security.vault.Accept())
				if err := conn.Handshake(); err != nil {
					t.Error(err)
				}
				n.security.admit(t.Context(), conn)
			}()
			visit(near)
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
		if strings.Contains(log.String(), "did not get") {
			t.Error("strangers fill the log")
		}
	})
}
