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

// An authorized cluster has a certificate authority.
type authorized struct {
	*cluster
	authority *trust.Authority
	first     *vault.Vault // of a server that does not run: it makes the records
}

func newAuthorized(t *testing.T) *authorized { return newCluster(t).authorize() }

// authorize creates a new certificate authority for nodes on the network of c.
func (c *cluster) authorize() *authorized {
	a := must(trust.NewAuthority(7, time.Now()))
	return &authorized{cluster: c, authority: a, first: must(vault.Found("", a, "first", netip.Addr{}, time.Now))}
}

// vault is that of a node that has just joined.
func (c *authorized) vault(kind trust.Kind, name string) *vault.Vault {
	c.t.Helper()
	return c.vaultOf(time.Now(), kind, name)
}

// vaultOf is vault with a certificate of that day.
func (c *authorized) vaultOf(day time.Time, kind trust.Kind, name string) *vault.Vault {
	c.t.Helper()
	w := &join.Welcome{Identity: must(c.authority.Node(name, trust.Terms{Kind: kind}, day)), Store: trust.NewStore(c.authority.Certificate())}
	if kind == trust.Server {
		w.Authority = c.authority
	}
	c.first.Trust(func(s *trust.Store) { must(w.Store.Merge(s.Records()...)) })
	return must(vault.Keep("", w, time.Now))
}

func (c *authorized) run(kind trust.Kind, name string, inc uint64, edit func(*Config), seeds ...string) *node {
	c.t.Helper()
	v := c.vault(kind, name)
	return c.start(name, inc, func(cfg *Config) {
		cfg.Security = v
		if edit != nil {
			edit(cfg)
		}
	}, seeds...)
}

// revoke makes the record; whoever merges it knows.
func (c *authorized) revoke(name string) *trust.Record {
	c.t.Helper()
	return must(c.first.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, time.Now())
	}))
}

// dialTLS is a stream with the certificate of v, as any program could open it.
func (c *cluster) dialTLS(v *vault.Vault, addr string) net.Conn {
	t := c.t
	t.Helper()
	tr := &transport{network: c.visitor(), security: v, peers: make(map[*peerConn]struct{})}
	conn := must(tr.dialTLS(t.Context(), addr, ""))
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	return conn
}

// handshake completes a TLS handshake from the visitor, as far as a client can tell.
func (c *cluster) handshake(addr string, config *tls.Config) *tls.Conn {
	c.t.Helper()
	conn := tls.Client(c.dial(addr), config)
	if err := conn.Handshake(); err != nil {
		c.t.Fatal(err)
	}
	return conn
}

func TestSecuredNodesMeet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		d := c.run(trust.Member, "d", 13, nil, a.Addr())
		meet(patience, a, b, d)
		for _, n := range []*node{a, b, d} {
			for _, m := range n.Members() {
				if !m.Secured {
					t.Errorf("%s: %s is not secured", n.self.name, m.Name)
				}
			}
		}
		d.kill()
		a.sees(patience, StatusFailed, "d") // so pings and their answers come
		b.sees(patience, StatusFailed, "d")
		for _, n := range []*node{a, b} {
			if s := n.Stats(); s.StreamsPlain+s.PacketsPlain+s.PacketsForged+s.PacketsOtherKey+s.PacketsAgain != 0 || s.StreamsDistrusted != (Distrusted{}) {
				t.Errorf("%s counted %+v", n.self.name, s)
			}
		}
	})
}

// Machines whose clocks are behind their certificates, as if they began in 1970, have links with processes that were born since, and
// understand their packets. Here the certificates and the processes are of next year.
func TestClockBeginsIn1970(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		day := time.Now().AddDate(1, 0, 0)
		run := func(kind trust.Kind, name string, seeds ...string) *node {
			v := c.vaultOf(day, kind, name)
			return c.start(name, uint64(crdt.NewInc(day.UnixMilli(), 1)), func(cfg *Config) { cfg.Security = v }, seeds...)
		}
		a := run(trust.Server, "a")
		b := run(trust.Member, "b", a.Addr())
		d := run(trust.Member, "d", a.Addr())
		meet(patience, a, b, d)
		b.kill()
		for _, n := range []*node{a, d} {
			n.sees(patience, StatusFailed, "b") // so pings and their answers come
			if s := n.Stats(); s.PacketsForged+s.PacketsOtherKey+s.PacketsAgain != 0 || s.StreamsDistrusted != (Distrusted{}) {
				t.Errorf("%s counted %+v", n.self.name, s)
			}
		}
	})
}

// counted waits for a counter: the other end closes a stream before or after it counts it.
func (n *node) counted(what string, want int64, count func(Stats) int64) {
	n.t.Helper()
	n.until(what, patience, func() bool { return count(n.Stats()) >= want })
	if got := count(n.Stats()); got != want {
		n.t.Errorf("%s: got %d, want %d", what, got, want)
	}
}

// ended is how a stream ends without an answer.
func ended(t *testing.T, name string, conn net.Conn) {
	t.Helper()
	if n, err := conn.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s: got %d bytes, %v, want the end", name, n, err)
	}
}

func TestSecuredNodeTakesNoPlainStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.start("b", 12, nil, a.Addr()) // it has no certificate
		for i, first := range []string{magic, "\x00", "\x0b", "GET / HTTP/1.1\r\n\r\n"} {
			conn := c.dial(a.Addr())
			must(conn.Write([]byte(first)))
			ended(t, first, conn)
			a.until("count", patience, func() bool { return a.Stats().StreamsPlain > int64(i) })
		}
		b.until("a reason", patience, func() bool { return b.Seeds()[0].Problem != "" })
		if len(a.Members()) != 1 || len(b.Members()) != 1 {
			t.Errorf("they know %v and %v", a.Members(), b.Members())
		}
	})
}

// Who has no certificate of a node of this cluster gets no further than the handshake.
func TestStrangersAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		other := c.authorize()
		a := c.run(trust.Server, "a", 11, nil)

		foreign := other.run(trust.Server, "b", 12, nil, a.Addr())
		foreign.until("the reason", patience, func() bool { return strings.Contains(foreign.Seeds()[0].Problem, trust.ErrForeign.Error()) })

		// It trusts a, and a does not trust it.
		mixed := must(other.authority.Node("c", trust.Terms{Kind: trust.Server}, time.Now())).Dial([]*x509.Certificate{c.authority.Certificate()}, time.Now, trust.Protocol)
		conn := c.handshake(a.Addr(), mixed)
		if _, err := conn.Read(make([]byte, 1)); !refusedHandshake(err) {
			t.Errorf("foreign certificate: got %v", err)
		}
		a.counted("foreign", 1, func(s Stats) int64 { return s.StreamsDistrusted.Foreign })

		// Without a certificate, as a client of the protocol for joining, which this node does not offer.
		token := must(c.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		joiner := c.handshake(a.Addr(), token.Dial(time.Now))
		ended(t, "joiner", joiner)
		if len(a.Members()) != 1 {
			t.Errorf("it knows %v", a.Members())
		}
	})
}

// A stream for joining reaches Joining, with or without a certificate, and nothing else, whatever it says.
func TestJoiningLeadsNowhereElse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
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
			must(conn.Write(appendGreeting(nil, kindServer, b)))
			if got, err := io.ReadAll(conn); string(got) != magic[:3] {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
			select {
			case got := <-joined:
				if got.NegotiatedProtocol != trust.JoinProtocol {
					t.Errorf("%s: got %q", name, got.NegotiatedProtocol)
				}
			default:
				t.Errorf("%s: it leads elsewhere", name)
			}
		}
		if s := a.Stats(); s.Server.Made+s.Server.Refused+s.LinksRefused+s.LinksMade != 0 {
			t.Errorf("it led to %+v", s)
		}
	})
}

// A node is who its certificate says, and only servers speak with the consensus of others.
func TestHelloIsHeldToCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		a := c.run(trust.Server, "a", 11, nil)
		for _, say := range []struct {
			kind byte
			by   *vault.Vault
			name string
			want refusal
		}{
			{kindHello, c.vault(trust.Server, "b"), "d", refusedCertificate},
			{kindAPI, c.vault(trust.Member, "b"), "d", refusedCertificate},
			{kindServer, c.vault(trust.Server, "b"), "d", refusedCertificate},
			{kindServer, c.vault(trust.Member, "b"), "b", refusedMember},
			{kindServer, c.vault(trust.Server, "b"), "b", accepted},
			{kindAPI, c.vault(trust.Member, "b"), "b", accepted},
			{kindAPI, c.vault(trust.Member, "b"), trust.SecondName("b", 1), accepted},
			{kindAPI, c.vault(trust.Member, "b"), trust.SecondName("d", 1), refusedCertificate},
		} {
			conn := c.dialTLS(say.by, a.Addr())
			must(conn.Write(appendGreeting(nil, say.kind, hello{cluster: "test", name: say.name, inc: 12, addr: "127.0.0.1:1"})))
			_, err := readHello(conn)
			var refused *refusedError
			if errors.As(err, &refused); refused == nil && (err != nil || say.want != accepted) || refused != nil && refused.code != say.want {
				t.Errorf("%v says %q, kind %d: got %v, want %v", say.by.ID(), say.name, say.kind, err, say.want)
			}
		}

		// The dialing end looks as well: whoever answers as somebody else is not believed.
		l := must(c.visitor().ListenTCP(":0"))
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
					if _, _, err := readOpening(conn); err == nil {
						conn.Write(appendHello(nil, hello{cluster: "test", name: "b", inc: 12, addr: l.Addr().String()}))
						io.Copy(io.Discard, conn)
					}
				}()
			}
		}()
		self := a.identity()
		if conn, peer, err := a.greet(t.Context(), kindHello, l.Addr().String(), self); !errors.Is(err, errProof) {
			t.Errorf("a link with %v, %v, %v", conn, peer, err)
		}
		if _, _, err := a.greet(t.Context(), kindServer, l.Addr().String(), self); !errors.Is(err, ErrRefused) {
			t.Errorf("consensus with a plain member: %v", err)
		}
		if err := a.knock(t.Context(), l.Addr().String(), "b"); !errors.Is(err, errProof) {
			t.Errorf("another node is taken for b: %v", err)
		}
	})
}
