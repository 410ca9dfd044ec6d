package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"go/ast"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

func clockAt(t time.Time) Clock { return func() time.Time { return t } }

// A handshakeResult is the outcome of a TLS handshake on one side.
type handshakeResult struct {
	state tls.ConnectionState
	err   error
}

// handshake connects a TLS client and server in memory. It also transfers one byte,
// because a TLS 1.3 client learns only on its first read whether the server accepted
// its certificate.
func handshake(client, server *tls.Config) (c, s handshakeResult) {
	near, far := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer far.Close()
		conn := tls.Server(far, server)
		if s.err = conn.Handshake(); s.err == nil {
			_, s.err = conn.Write([]byte{1})
		}
		s.state = conn.ConnectionState()
	}()
	conn := tls.Client(near, client)
	if c.err = conn.Handshake(); c.err == nil {
		_, c.err = conn.Read(make([]byte, 1))
	}
	c.state = conn.ConnectionState()
	near.Close()
	<-done
	return c, s
}

func TestMutualAuthentication(t *testing.T) {
	a := newAuthority(t)
	s := NewStore(a.cert)
	b, c := a.node(t, Server, "b", 0), a.node(t, Member, "c", 0)
	clock := clockAt(time.Unix(0, 0)) // both clocks read 1970
	near, far := handshake(c.Dial(s.Authorities(), clock, Protocol), b.Accept(s.Authorities(), clock))
	if err := errors.Join(near.err, far.err); err != nil {
		t.Fatal(err)
	}
	if p, err := s.Peer(near.state); err != nil || p.ID != b.ID {
		t.Errorf("the client sees %v, %v", p, err)
	}
	if p, err := s.Peer(far.state); err != nil || p.ID != c.ID {
		t.Errorf("the server sees %v, %v", p, err)
	}
	if _, err := s.Renewer(far.state); !errors.Is(err, ErrProtocol) {
		t.Errorf("Renewer on a node-to-node connection: got %v, want ErrProtocol", err)
	}

	// The node is revoked between the handshake and the call to Peer. A certificate
	// issued afterwards is valid again.
	must(s.Merge(must(s.Revoke(a, AboutNode, "c", today))))
	if _, err := s.Peer(far.state); !errors.Is(err, ErrRevoked) {
		t.Errorf("got %v, want ErrRevoked", err)
	}
	back := a.node(t, Member, "c", 1)
	if err := s.Check(back.ID); err != nil {
		t.Error(err)
	}
	there := NewStore(a.cert) // c's store, which lacks the revocation
	proof := must(ParseRecord(s.Proof("c").AppendBinary(nil)))
	if proof.secret != nil || !there.Revokes(proof, c.ID) || there.Revokes(proof, back.ID) || there.Revokes(proof, b.ID) {
		t.Error("a revocation proof must apply only to that node's earlier certificates")
	}
	foreignCA := newAuthority(t)
	if there.Revokes(must(NewStore(foreignCA.cert).Revoke(foreignCA, AboutNode, "c", today)), c.ID) || s.Proof("b") != nil {
		t.Error("a foreign CA's revocation was accepted, or an unrevoked node has a proof")
	}

	// The CA stops being trusted between the handshake and the call to Peer.
	if _, err := NewStore(foreignCA.cert).Peer(far.state); !errors.Is(err, ErrForeign) {
		t.Errorf("got %v, want ErrForeign", err)
	}
}

func TestRejectedPeers(t *testing.T) {
	a, foreignCA, ca := newAuthority(t), newAuthority(t), newExternalCA()
	below := must(a.Signed(ca.sign(must(a.SigningRequest()), func(*x509.Certificate) {}), today))
	b, c := below.node(t, Server, "b", 0), below.node(t, Member, "c", 0)
	odd := func(uris ...string) *Identity {
		return &Identity{ID: c.ID, key: a.key, chain: []*x509.Certificate{below.certWithURIs(uris...), below.cert}}
	}
	// The external CA signs a second intermediate for the same cluster, as a malicious
	// insider might.
	other := must(foreignCA.Signed(ca.sign(must(foreignCA.SigningRequest()), func(*x509.Certificate) {}), today))
	none := c.Dial([]*x509.Certificate{below.cert}, clockAt(today), Protocol)
	none.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{}, nil }
	s := NewStore(below.cert)
	dial := func(i *Identity, protocol string) *tls.Config {
		return i.Dial(s.Authorities(), clockAt(today), protocol)
	}
	for _, x := range []struct {
		name   string
		client *tls.Config
		now    time.Time
		want   error
	}{
		{"valid", dial(c, Protocol), today, nil},
		{"another authority", dial(foreignCA.node(t, Member, "c", 0), Protocol), today, ErrForeign},
		{"another authority below the same CA", dial(other.node(t, Member, "c", 0), Protocol), today, ErrForeign},
		{"an expired certificate", dial(c, Protocol), today.Add(366 * day), ErrExpired},
		{"another spelling", dial(odd("MESHKV://7f3a9c21/member/c/0"), Protocol), today, ErrID},
		{"two identities", dial(odd("meshkv://7f3a9c21/member/c/0", "meshkv://7f3a9c21/server/b/0"), Protocol), today, ErrID},
		{"another cluster", dial(odd("meshkv://7f3a9c22/member/c/0"), Protocol), today, ErrForeign},
		{"a stream for joining", dial(c, JoinProtocol), today, ErrProtocol},
		{"a token on a stream between nodes", must(NewAccessToken(a.Hash).Dial(clockAt(today), Protocol)), today, ErrForeign},
	} {
		_, far := handshake(x.client, b.Accept(s.Authorities(), clockAt(x.now)))
		err := Refusal(far.err)
		if err == nil {
			_, err = s.Peer(far.state)
		}
		if !errors.Is(err, x.want) {
			t.Errorf("%s: got %v, want %v", x.name, err, x.want)
		}
	}
	for _, protocol := range [][]string{{Protocol}, nil, {Protocol, JoinProtocol}, {"http/1.1"}} {
		none.NextProtos = protocol
		if _, far := handshake(none, b.Accept(s.Authorities(), clockAt(today))); far.err == nil {
			t.Errorf("%q: accepted without a certificate", protocol)
		}
	}
	old := dial(c, Protocol)
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if _, far := handshake(old, b.Accept(s.Authorities(), clockAt(today))); far.err == nil {
		t.Error("TLS 1.2 was accepted")
	}
	// The client also rejects a server of another CA.
	near, _ := handshake(dial(c, Protocol), foreignCA.node(t, Server, "b", 0).Accept(s.Authorities(), clockAt(today)))
	if err := Refusal(near.err); !errors.Is(err, ErrForeign) {
		t.Errorf("a server of another authority: got %v, want ErrForeign", err)
	}
}

func TestTokenPinsItsCA(t *testing.T) {
	a, foreignCA := newAuthority(t), newAuthority(t)
	join := must(a.JoinToken(JoinToken{Kind: Member}, today.Add(-5*year)))
	access := must(NewAccessToken(a.Hash).Dial(clockAt(today), JoinProtocol))
	b := a.node(t, Server, "b", 0)
	// posing presents the real CA's certificate after a leaf that another CA signed.
	posing := foreignCA.node(t, Server, "b", 0)
	posing.chain = []*x509.Certificate{posing.chain[0], a.cert}
	behind := foreignCA.node(t, Server, "b", 0)
	behind.chain = append(slices.Clone(behind.chain), b.chain...)
	for _, x := range []struct {
		name   string
		client *tls.Config
		server *Identity
		good   bool
	}{
		{"join token, five years old, no clock", join.Dial(clockAt(time.Unix(0, 0))), b, true},
		{"access token", access, b, true},
		{"join token, expired certificate", join.Dial(clockAt(today.Add(366 * day))), b, false},
		{"join token, other authority", join.Dial(clockAt(today)), foreignCA.node(t, Server, "b", 0), false},
		{"access token, other authority", access, foreignCA.node(t, Server, "b", 0), false},
		{"join token, posing node", join.Dial(clockAt(today)), posing, false},
		{"join token, posing node with a true chain behind its own", join.Dial(clockAt(today)), behind, false},
	} {
		near, _ := handshake(x.client, x.server.Accept([]*x509.Certificate{a.cert}, clockAt(today)))
		if x.name == "access token" { // the mesh port rejects client certificates; only the server's identity matters here
			near.err = nil
		}
		id, err := PresentedID(near.state)
		if good := near.err == nil && err == nil && id == b.ID; good != x.good {
			t.Errorf("%s: got %v, %v", x.name, near.err, err)
		}
	}
}

// TestVerificationIsSwitchedOffOnce checks that only one place in the repository's non-test
// code sets InsecureSkipVerify by itself. A health check sets it only if its definition asks.
func TestVerificationIsSwitchedOffOnce(t *testing.T) {
	var found []string
	gosource.InspectTree(t, "..", func(path string, n ast.Node) {
		if strings.HasPrefix(path, "../compat/kubernetes/") { // a test harness
			return
		}
		if id, ok := n.(*ast.Ident); ok && id.Name == "InsecureSkipVerify" {
			found = append(found, path)
		}
	})
	if want := []string{"../internal/services/probe.go", "../trust/tls.go"}; !slices.Equal(found, want) {
		t.Errorf("InsecureSkipVerify is used in %q, want %q", found, want)
	}
}
