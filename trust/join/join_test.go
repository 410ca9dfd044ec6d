package join

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/trust"
)

const cluster trust.ClusterID = 0x7f3a9c21

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A testHost is a Host whose cluster has a live node named "alive" and a server named
// "server".
type testHost struct {
	store     *trust.Store
	identity  *trust.Identity
	authority *trust.Authority // nil for a plain member
	waiting   func()           // if set, called by Free, while the client waits for its name
}

func (h *testHost) Trust(f func(*trust.Store)) { f(h.store) }
func (h *testHost) Servers() []string          { return []string{"10.0.0.1:7950", "10.0.0.2:7950"} }

func (h *testHost) Free(ctx context.Context, name string, kind trust.Kind) error {
	if h.waiting != nil {
		h.waiting()
	}
	switch {
	case name == "server" && kind != trust.Server:
		return ErrServerName
	case name == "alive":
		return ErrNameTaken
	}
	return nil
}

func newHost(a *trust.Authority, kind trust.Kind) *testHost {
	h := &testHost{store: trust.NewStore(a.Certificate()), identity: must(a.Node("host-1", trust.Terms{Kind: kind}, time.Now()))}
	if kind == trust.Server {
		h.authority = a
	}
	must(h.store.Merge(must(h.store.Change(a, trust.Statement{About: trust.AboutPackets}, time.Now()))))
	return h
}

// serve handles one enrollment connection, as the mesh port would.
func (h *testHost) serve(conn net.Conn) (trust.ID, error) {
	defer conn.Close()
	secured := tls.Server(conn, h.identity.Accept(h.store.Authorities(), time.Now))
	if err := secured.Handshake(); err != nil {
		return trust.ID{}, err
	}
	return Serve(context.Background(), secured, h, h.authority, time.Now())
}

// exchange runs client against h over an in-memory connection, and returns the results
// of both sides.
func (h *testHost) exchange(client func(net.Conn) (*Welcome, error)) (w *Welcome, err error, id trust.ID, served error) {
	near, far := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		id, served = h.serve(far)
	}()
	w, err = client(near)
	<-done
	return w, err, id, served
}

func joinWith(token trust.JoinToken, name string) func(net.Conn) (*Welcome, error) {
	return func(conn net.Conn) (*Welcome, error) { return Join(context.Background(), conn, token, name, time.Now) }
}

func TestJoin(t *testing.T) {
	a := must(trust.NewAuthority(cluster, time.Now()))
	h := newHost(a, trust.Server)
	must(h.store.Merge(must(h.store.Revoke(a, trust.AboutNode, "host-9", time.Now()))))
	for _, c := range []struct {
		kind trust.Kind
		name string
		want string
	}{
		{trust.Member, "host-7", "meshkv://7f3a9c21/member/host-7/0"},
		{trust.Member, "host-9", "meshkv://7f3a9c21/member/host-9/1"}, // a revoked name enrolls again
		{trust.Server, "server", "meshkv://7f3a9c21/server/server/0"},
	} {
		token := must(a.JoinToken(trust.JoinToken{Kind: c.kind, Names: []string{"api.example.com"}, LastRevocation: h.store.LastRevocation()}, time.Now()))
		w, err, id, served := h.exchange(joinWith(token, c.name))
		if err != nil || served != nil {
			t.Fatalf("%s: %v, %v", c.name, err, served)
		}
		if got := w.Identity.ID.String(); got != c.want || id != w.Identity.ID {
			t.Errorf("got %s, served %v, want %s", got, id, c.want)
		}
		if w.Store.Digest() != h.store.Digest() {
			t.Errorf("%s: the records differ from the server's", c.name)
		}
		if (w.Authority != nil) != (c.kind == trust.Server) {
			t.Errorf("%s: authority %v", c.name, w.Authority)
		}

		// Renewal preserves the node's ID.
		next, err, _, served := h.exchange(func(conn net.Conn) (*Welcome, error) {
			return Renew(context.Background(), conn, w.Identity, w.Store.Authorities(), time.Now)
		})
		if err != nil || served != nil || next.Identity.ID != w.Identity.ID {
			t.Fatalf("%s renews: %v, %v", c.name, err, served)
		}
	}
}

func TestRejectedRequests(t *testing.T) {
	now := time.Now()
	a, other := must(trust.NewAuthority(cluster, now)), must(trust.NewAuthority(cluster, now))
	h := newHost(a, trust.Server)
	must(h.store.Merge(must(h.store.Revoke(a, trust.AboutJoins, "", now))))
	token := func(by *trust.Authority, t trust.JoinToken, made time.Time) trust.JoinToken {
		return must(by.JoinToken(t, made))
	}
	good := token(a, trust.JoinToken{Kind: trust.Member, Number: 1}, now)
	text := []byte(good.Text())
	if at := len(text) - 10; text[at] != 'a' { // a character within the HMAC
		text[at] = 'a'
	} else {
		text[at] = 'b'
	}
	for _, c := range []struct {
		name  string
		token trust.JoinToken
		as    string
		want  error
	}{
		{"a token of another authority", token(other, trust.JoinToken{Kind: trust.Member, Number: 1}, now), "host-7", trust.ErrForeign},
		{"an expired token", token(a, trust.JoinToken{Kind: trust.Member, Number: 1, Life: time.Hour}, now.Add(-time.Hour)), "host-7", trust.ErrTokenExpired},
		{"a voided token", token(a, trust.JoinToken{Kind: trust.Member}, now), "host-7", trust.ErrTokenVoid},
		{"a changed token", must(trust.ParseJoinToken(string(text))), "host-7", trust.ErrToken},
		{"the name of a node that runs", good, "alive", ErrNameTaken},
		{"the name of a server", good, "server", ErrServerName},
		{"an invalid name", good, "a/b", trust.ErrRequest},
	} {
		w, err, _, served := h.exchange(joinWith(c.token, c.as))
		if !errors.Is(err, c.want) || served == nil || w != nil {
			t.Errorf("%s: got %v, %v, want %v", c.name, w, err, c.want)
		}
	}

	// The token is voided while the client waits for its name.
	h.waiting = func() { must(h.store.Merge(must(h.store.Revoke(a, trust.AboutJoins, "", now)))) }
	if w, err, _, _ := h.exchange(joinWith(good, "host-7")); !errors.Is(err, trust.ErrTokenVoid) {
		t.Errorf("a token that was voided meanwhile: got %v, %v, want ErrTokenVoid", w, err)
	}
	h.waiting = nil
	good = token(a, trust.JoinToken{Kind: trust.Member, Number: 2}, now)

	// Renewal fails for a different name, and for a revoked certificate.
	w, err, _, _ := h.exchange(joinWith(good, "host-7"))
	if err != nil {
		t.Fatal(err)
	}
	renew := func(conn net.Conn) (*Welcome, error) {
		return Renew(context.Background(), conn, w.Identity, w.Store.Authorities(), time.Now)
	}
	if _, err, _, _ := h.exchange(func(conn net.Conn) (*Welcome, error) {
		return requestCertificate(context.Background(), tls.Client(conn, w.Identity.Dial(w.Store.Authorities(), time.Now, trust.JoinProtocol)), "", pkix.Name{CommonName: "host-8"}, netip.Addr{})
	}); !errors.Is(err, trust.ErrRequest) {
		t.Errorf("renewal under another name: got %v, want ErrRequest", err)
	}
	must(h.store.Merge(must(h.store.Revoke(a, trust.AboutNode, "host-7", now))))
	if _, err, _, _ := h.exchange(renew); !errors.Is(err, trust.ErrRevoked) {
		t.Errorf("renewal after a revocation: got %v, want ErrRevoked", err)
	}
	// A request needs a token or a certificate.
	if _, err, _, _ := h.exchange(func(conn net.Conn) (*Welcome, error) {
		return requestCertificate(context.Background(), tls.Client(conn, good.Dial(time.Now)), "", pkix.Name{CommonName: "host-7"}, netip.Addr{})
	}); !errors.Is(err, trust.ErrNoCertificate) {
		t.Errorf("without anything: got %v, want ErrNoCertificate", err)
	}
}

// After a compromise rotation, the new CA refuses to renew certificates issued by the
// stolen one.
func TestStolenAuthorityRenewsNothing(t *testing.T) {
	now := time.Now()
	stolen := must(trust.NewAuthority(cluster, now))
	h := newHost(stolen, trust.Server)
	w, err, _, _ := h.exchange(joinWith(must(stolen.JoinToken(trust.JoinToken{Kind: trust.Server}, now)), "host-7"))
	if err != nil {
		t.Fatal(err)
	}
	next := must(stolen.Successor(now, true))
	must(w.Store.Merge(must(w.Store.Succeed(stolen, next, now))...))
	h = newHost(next, trust.Server)
	must(h.store.Merge(w.Store.Records()...))
	if w, err, _, _ := h.exchange(func(conn net.Conn) (*Welcome, error) {
		return Renew(context.Background(), conn, w.Identity, w.Store.Authorities(), time.Now)
	}); !errors.Is(err, trust.ErrReplaced) {
		t.Errorf("got %v, %v, want ErrReplaced", w, err)
	}
}

// A client sends nothing to a plain member, which could otherwise steal the token by
// posing as a server.
func TestPlainMemberGetsNothing(t *testing.T) {
	a := must(trust.NewAuthority(cluster, time.Now()))
	token := must(a.JoinToken(trust.JoinToken{Kind: trust.Server}, time.Now()))
	h := newHost(a, trust.Member)
	_, err, _, served := h.exchange(joinWith(token, "host-7"))
	var plain *NotServerError
	if !errors.As(err, &plain) || plain.Lost || !slices.Equal(plain.Servers, h.Servers()) || served != nil {
		t.Errorf("got %v, %v, want the servers", err, served)
	}
	h = newHost(a, trust.Server)
	h.authority = nil
	_, err, _, served = h.exchange(joinWith(token, "host-7"))
	if plain = nil; !errors.As(err, &plain) || !plain.Lost || !slices.Equal(plain.Servers, h.Servers()) || served != nil {
		t.Errorf("a server without the authority: got %v, %v, want the other servers", err, served)
	}

	synctest.Test(t, func(t *testing.T) {
		a := must(trust.NewAuthority(cluster, time.Now()))
		h := newHost(a, trust.Member)
		token := must(a.JoinToken(trust.JoinToken{Kind: trust.Server}, time.Now()))
		near, far := net.Pipe()
		joined := make(chan error, 1)
		go func() {
			_, err := Join(context.Background(), near, token, "host-7", time.Now)
			joined <- err
		}()
		conn := tls.Server(far, h.identity.Accept(h.store.Authorities(), time.Now))
		if err := conn.Handshake(); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Second)) // in the bubble, this fires only once all goroutines are blocked
		if got, err := io.ReadAll(conn); len(got) > 0 || err == nil {
			t.Errorf("a plain member got %d bytes, %v", len(got), err)
		}
		far.Close()
		if err := <-joined; err == nil {
			t.Error("joined at a plain member")
		}
	})
}

// TestStalledPeerTimesOut stalls either side at each step of the protocol.
func TestStalledPeerTimesOut(t *testing.T) {
	shown := func(conn net.Conn, h *testHost) *tls.Conn {
		secured := tls.Server(conn, h.identity.Accept(h.store.Authorities(), time.Now))
		_ = secured.Handshake()
		return secured
	}
	for name, stall := range map[string]func(net.Conn, *testHost){
		"before the handshake": func(net.Conn, *testHost) {},
		"before the request":   func(c net.Conn, h *testHost) { shown(c, h) },
		"before the answer":    func(c net.Conn, h *testHost) { _, _ = io.ReadAll(shown(c, h)) },
		"within the answer": func(c net.Conn, h *testHost) {
			s := shown(c, h)
			_, _ = io.ReadAll(s)
			_, _ = s.Write([]byte{0x95})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(must(trust.NewAuthority(cluster, time.Now())), trust.Server)
			near, far := net.Pipe()
			defer far.Close()
			go stall(far, h)
			token := must(h.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
			if _, err := joinWith(token, "host-7")(near); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the server stalls %s: got %v, want a time-out", name, err)
			}
		})
	}
	for name, send := range map[string]string{"before the request": "", "within the request": "\x92"} {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(must(trust.NewAuthority(cluster, time.Now())), trust.Server)
			near, far := net.Pipe()
			defer near.Close()
			token := must(h.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
			go func() {
				conn := tls.Client(near, token.Dial(time.Now))
				_ = conn.Handshake()
				_, _ = io.WriteString(conn, send)
			}()
			if _, err := h.serve(far); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the machine stalls %s: got %v, want a time-out", name, err)
			}
		})
	}
}

// The client rejects answers that a correct server never sends.
func TestInvalidAnswersAreRejected(t *testing.T) {
	a := must(trust.NewAuthority(cluster, time.Now()))
	h := newHost(a, trust.Server)
	token := must(a.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
	for name, c := range map[string]struct {
		reply func(trust.Request) []byte
		want  error
	}{
		"nothing":       {func(trust.Request) []byte { return nil }, ErrMessage},
		"a new refusal": {func(trust.Request) []byte { return answer{outcome: 200}.encode() }, ErrRefused},
		"a certificate as server": {func(r trust.Request) []byte {
			cert := must(a.Issue(&r, trust.Terms{Kind: trust.Server}, time.Now()))
			return answer{certificates: [][]byte{cert.Raw, a.Certificate().Raw}}.encode()
		}, ErrMessage},
		"a certificate alone": {func(r trust.Request) []byte {
			return answer{certificates: [][]byte{must(a.Issue(&r, trust.Terms{Kind: trust.Member}, time.Now())).Raw}}.encode()
		}, trust.ErrIdentity},
		"the certificate of another key": {func(trust.Request) []byte {
			r := must(trust.ReadRequest(must(trust.NewRequest("host-7", must(trust.NewKey())))))
			return answer{certificates: [][]byte{must(a.Issue(r, trust.Terms{Kind: trust.Member}, time.Now())).Raw, a.Certificate().Raw}}.encode()
		}, trust.ErrIdentity},
	} {
		near, far := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer far.Close()
			conn := tls.Server(far, h.identity.Accept(h.store.Authorities(), time.Now))
			asked, err := parseRequest(must(receive(conn, maxRequest)))
			if err != nil {
				t.Error(err)
				return
			}
			if err := send(conn, c.reply(*must(trust.ReadRequest(asked.csr)))); err != nil {
				t.Error(err)
			}
		}()
		if w, err := joinWith(token, "host-7")(near); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, %v, want %v", name, w, err, c.want)
		}
		<-done
	}
}

func TestOutcomes(t *testing.T) {
	for i, err := range outcomes {
		if got := outcomeOf(err); got != uint64(i) || errorOf(got) != err {
			t.Errorf("%v becomes %d, then %v", err, got, errorOf(got))
		}
	}
	if got := errorOf(outcomeOf(errors.New("disk"))); got != ErrRefused {
		t.Errorf("got %v, want ErrRefused", got)
	}
}

func FuzzMessages(f *testing.F) {
	f.Add(request{token: "mkvj_a", csr: []byte{1}}.encode())
	f.Add(answer{outcome: 3, servers: []string{"10.0.0.1:7950"}, certificates: [][]byte{{1}, {2}}, records: []byte{3}, authority: []byte{4}}.encode())
	f.Add([]byte(strings.Repeat("\x95", 9)))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := parseRequest(b); err == nil {
			if again, err := parseRequest(r.encode()); err != nil || again.token != r.token {
				t.Errorf("%v becomes %v, %v", r, again, err)
			}
		} else if !errors.Is(err, ErrMessage) {
			t.Errorf("got %v, want ErrMessage", err)
		}
		if a, err := parseAnswer(b); err == nil {
			if again, err := parseAnswer(a.encode()); err != nil || !slices.Equal(again.servers, a.servers) {
				t.Errorf("%v becomes %v, %v", a, again, err)
			}
		} else if !errors.Is(err, ErrMessage) {
			t.Errorf("got %v, want ErrMessage", err)
		}
	})
}

// A sourceConn is a connection that comes from the given address.
type sourceConn struct {
	net.Conn
	source netip.Addr
}

func (c sourceConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.source, 1))
}

// A certificate names the connection's source, unless that is a node that forwarded it.
func TestCertificateAddress(t *testing.T) {
	a := must(trust.NewAuthority(cluster, time.Now()))
	h, source := newHost(a, trust.Server), netip.MustParseAddr("10.0.0.1")
	token := must(a.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
	for _, forwarded := range []bool{false, true} {
		handle := Serve
		if forwarded {
			handle = ServeForwarded
		}
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			conn := tls.Server(sourceConn{far, source}, h.identity.Accept(h.store.Authorities(), time.Now))
			if conn.Handshake() == nil {
				_, _ = handle(t.Context(), conn, h, a, time.Now()) // the client reports a failure
			}
		}()
		if got := must(joinWith(token, "host-7")(near)).Identity.Terms().Addr; (got == source) == forwarded {
			t.Errorf("forwarded %v: the certificate names %v", forwarded, got)
		}
	}
}
