package mesh

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
	"github.com/meshkv/meshkv/trust/vault"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A securedCluster is a test cluster with a certificate authority.
type securedCluster struct {
	*cluster
	authority *trust.Authority
	first     *vault.Vault // vault of a server that never runs; it signs the trust records
}

func newSecuredCluster(t *testing.T) *securedCluster { return newCluster(t).withNewCA() }

// withNewCA creates a new certificate authority for nodes on the network of c.
func (c *cluster) withNewCA() *securedCluster {
	a := must(trust.NewAuthority(7, time.Now()))
	return &securedCluster{cluster: c, authority: a, first: must(vault.Found("", a, "first", netip.Addr{}, time.Now))}
}

// vault returns the vault of a newly enrolled node.
func (c *securedCluster) vault(kind trust.Kind, name string) *vault.Vault {
	c.t.Helper()
	return c.vaultAt(time.Now(), kind, name)
}

// vaultAt is like vault, but the certificate is issued at the given time.
func (c *securedCluster) vaultAt(day time.Time, kind trust.Kind, name string) *vault.Vault {
	c.t.Helper()
	w := &join.Welcome{Identity: must(c.authority.Node(name, trust.Terms{Kind: kind}, day)), Store: trust.NewStore(c.authority.Certificate())}
	if kind == trust.Server {
		w.Authority = c.authority
	}
	c.first.Trust(func(s *trust.Store) { must(w.Store.Merge(s.Records()...)) })
	return must(vault.Keep("", w, time.Now))
}

func (c *securedCluster) run(kind trust.Kind, name string, inc uint64, edit func(*Config), seeds ...string) *node {
	c.t.Helper()
	v := c.vault(kind, name)
	return c.start(name, inc, func(cfg *Config) {
		cfg.Security = v
		if edit != nil {
			edit(cfg)
		}
	}, seeds...)
}

// revoke returns a revocation record for the named node. It takes effect on the nodes
// that merge it.
func (c *securedCluster) revoke(name string) *trust.Record {
	c.t.Helper()
	return must(c.first.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, time.Now())
	}))
}

// dialTLS opens a TLS stream from the outsider host with v's certificate, and sends no
// hello.
func (c *cluster) dialTLS(v *vault.Vault, addr string) net.Conn {
	t := c.t
	t.Helper()
	tr := &transport{network: c.outsider(), security: v, peers: make(map[*peerConn]struct{})}
	conn := must(tr.dialTLS(t.Context(), addr, target{}))
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return conn
}

// handshake performs the client side of a TLS handshake from the outsider host. The
// server may still reject the certificate afterwards.
func (c *cluster) handshake(addr string, config *tls.Config) *tls.Conn {
	c.t.Helper()
	conn := tls.Client(c.dial(addr), config)
	if err := conn.Handshake(); err != nil {
		c.t.Fatal(err)
	}
	return conn
}

func TestSecuredClusterForms(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		d := c.run(trust.Member, "d", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d)
		for _, n := range []*node{a, b, d} {
			for _, m := range n.Members() {
				if !m.Secured {
					t.Errorf("%s: %s is not secured", n.self.name, m.Name)
				}
			}
		}
		d.kill()
		a.sees(waitTimeout, StatusFailed, "d") // shows that encrypted SWIM packets get through
		b.sees(waitTimeout, StatusFailed, "d")
		for _, n := range []*node{a, b} {
			if s := n.Stats(); s.StreamsPlain+s.PacketsPlain+s.PacketsForged+s.PacketsOtherKey+s.PacketsAgain != 0 || s.StreamsDistrusted != (Distrusted{}) {
				t.Errorf("%s counted %+v", n.self.name, s)
			}
		}
	})
}

// Nodes whose clocks are behind their certificates, as after booting in 1970, still
// link with processes that started later and accept their packets. The test dates the
// certificates and incarnations one year ahead.
func TestClockBehindCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		day := time.Now().AddDate(1, 0, 0)
		run := func(kind trust.Kind, name string, seeds ...string) *node {
			v := c.vaultAt(day, kind, name)
			return c.start(name, uint64(crdt.NewInc(day.UnixMilli(), 1)), func(cfg *Config) { cfg.Security = v }, seeds...)
		}
		a := run(trust.Server, "a")
		b := run(trust.Member, "b", a.Addr())
		d := run(trust.Member, "d", a.Addr())
		waitFullMesh(waitTimeout, a, b, d)
		b.kill()
		for _, n := range []*node{a, d} {
			n.sees(waitTimeout, StatusFailed, "b") // shows that encrypted SWIM packets get through
			if s := n.Stats(); s.PacketsForged+s.PacketsOtherKey+s.PacketsAgain != 0 || s.StreamsDistrusted != (Distrusted{}) {
				t.Errorf("%s counted %+v", n.self.name, s)
			}
		}
	})
}

// counted waits for a counter to reach want. It must wait because a node may close a
// stream before counting it.
func (n *node) counted(what string, want int64, count func(Stats) int64) {
	n.t.Helper()
	n.until(what, waitTimeout, func() bool { return count(n.Stats()) >= want })
	if got := count(n.Stats()); got != want {
		n.t.Errorf("%s: got %d, want %d", what, got, want)
	}
}

// expectClosed fails the test unless the peer closes conn without sending anything.
func expectClosed(t *testing.T, name string, conn net.Conn) {
	t.Helper()
	if n, err := conn.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s: got %d bytes, %v; want a closed connection", name, n, err)
	}
}

func TestSecuredNodeRejectsPlaintextStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.start("b", 12, nil, a.Addr()) // b has no certificate
		for i, first := range []string{magic, "\x00", "\x0b", "GET / HTTP/1.1\r\n\r\n"} {
			conn := c.dial(a.Addr())
			must(conn.Write([]byte(first)))
			expectClosed(t, first, conn)
			a.until("count", waitTimeout, func() bool { return a.Stats().StreamsPlain > int64(i) })
		}
		b.until("a reason", waitTimeout, func() bool { return b.Seeds()[0].Problem != "" })
		if len(a.Members()) != 1 || len(b.Members()) != 1 {
			t.Errorf("each node should list only itself, got %v and %v", a.Members(), b.Members())
		}
	})
}

// A peer without a node certificate from this cluster's CA gets no further than the TLS
// handshake.
func TestUnauthenticatedPeersAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		other := c.withNewCA()
		a := c.run(trust.Server, "a", 11, nil)

		foreign := other.run(trust.Server, "b", 12, nil, a.Addr())
		foreign.until("the reason", waitTimeout, func() bool { return strings.Contains(foreign.Seeds()[0].Problem, trust.ErrForeign.Error()) })

		// This client trusts a's CA, but presents a certificate from another CA.
		mixed := must(other.authority.Node("c", trust.Terms{Kind: trust.Server}, time.Now())).Dial([]*x509.Certificate{c.authority.Certificate()}, time.Now, trust.Protocol)
		conn := c.handshake(a.Addr(), mixed)
		if _, err := conn.Read(make([]byte, 1)); !isHandshakeRejected(err) {
			t.Errorf("foreign certificate: got %v", err)
		}
		a.counted("foreign", 1, func(s Stats) int64 { return s.StreamsDistrusted.Foreign })

		// This client has no certificate and requests enrollment, which a does not
		// offer.
		token := must(c.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		joiner := c.handshake(a.Addr(), token.Dial(time.Now))
		expectClosed(t, "joiner", joiner)
		if len(a.Members()) != 1 {
			t.Errorf("a should list only itself, got %v", a.Members())
		}
	})
}

// An enrollment stream reaches only Config.Joining, even if it presents a certificate
// and sends a mesh hello.
func TestEnrollmentStreamIsIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		joined := make(chan tls.ConnectionState, 2)
		a := c.run(trust.Server, "a", 11, func(cfg *Config) {
			cfg.Joining = func(_ context.Context, conn *tls.Conn) {
				joined <- conn.ConnectionState()
				io.Copy(conn, io.LimitReader(conn, 3))
			}
		})
		token := must(c.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		for name, config := range map[string]*tls.Config{
			"with a token":       token.Dial(time.Now),
			"with a certificate": c.vault(trust.Server, "b").Dial(trust.JoinProtocol),
		} {
			conn := c.handshake(a.Addr(), config)
			b := hello{cluster: "test", name: "b", inc: 12, addr: "127.0.0.1:1"}
			must(conn.Write(appendHelloKind(nil, kindServer, b)))
			if got, err := io.ReadAll(conn); string(got) != magic[:3] {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
			select {
			case got := <-joined:
				if got.NegotiatedProtocol != trust.JoinProtocol {
					t.Errorf("%s: got %q", name, got.NegotiatedProtocol)
				}
			default:
				t.Errorf("%s: Config.Joining was not called", name)
			}
		}
		if s := a.Stats(); s.Server.Made+s.Server.Refused+s.LinksRefused+s.LinksMade != 0 {
			t.Errorf("the enrollment stream reached another service: %+v", s)
		}
	})
}

// The name in a hello must match the certificate, and only servers may use the
// consensus service.
func TestHelloMustMatchCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		a := c.run(trust.Server, "a", 11, nil)
		for _, tc := range []struct {
			kind byte
			by   *vault.Vault
			name string
			want refusal
		}{
			{kindHello, c.vault(trust.Server, "b"), "d", refusedCertificate},
			{kindAPI, c.vault(trust.Member, "b"), "d", refusedCertificate},
			{kindServer, c.vault(trust.Server, "b"), "d", refusedCertificate},
			{kindServer, c.vault(trust.Member, "b"), "b", refusedNotServer},
			{kindServer, c.vault(trust.Server, "b"), "b", accepted},
			{kindAPI, c.vault(trust.Member, "b"), "b", accepted},
			{kindAPI, c.vault(trust.Member, "b"), trust.SecondName("b", 1), accepted},
			{kindAPI, c.vault(trust.Member, "b"), trust.SecondName("d", 1), refusedCertificate},
		} {
			conn := c.dialTLS(tc.by, a.Addr())
			must(conn.Write(appendHelloKind(nil, tc.kind, hello{cluster: "test", name: tc.name, inc: 12, addr: "127.0.0.1:1"})))
			_, err := readHello(conn)
			var refused *refusedError
			if errors.As(err, &refused); refused == nil && (err != nil || tc.want != accepted) || refused != nil && refused.code != tc.want {
				t.Errorf("%v claims to be %q, kind %d: got %v, want %v", tc.by.ID(), tc.name, tc.kind, err, tc.want)
			}
		}

		// The dialer checks too: it rejects an answer whose name does not match the
		// certificate.
		l := must(c.outsider().ListenTCP(":0"))
		defer l.Close()
		liar := c.vault(trust.Member, "liar")
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer conn.Close()
					conn := tls.Server(conn, liar.Accept())
					if _, _, err := readHandshake(conn); err == nil {
						conn.Write(appendHello(nil, hello{cluster: "test", name: "b", inc: 12, addr: l.Addr().String()}))
						io.Copy(io.Discard, conn)
					}
				}()
			}
		}()
		self := a.currentHello()
		if conn, peer, err := a.handshake(t.Context(), kindHello, l.Addr().String(), self); !errors.Is(err, errPeerAuth) {
			t.Errorf("handshake with a mismatched certificate: got %v, %v, %v; want errPeerAuth", conn, peer, err)
		}
		if _, _, err := a.handshake(t.Context(), kindServer, l.Addr().String(), self); !errors.Is(err, ErrRefused) {
			t.Errorf("consensus handshake with a non-server: got %v, want ErrRefused", err)
		}
		if err := a.probe(t.Context(), l.Addr().String(), "b"); !errors.Is(err, errPeerAuth) {
			t.Errorf("probe of another node as b: got %v, want errPeerAuth", err)
		}
	})
}
