package trust

import (
	"bytes"
	"crypto/x509"
	"errors"
	"net"
	"testing"
	"time"
)

// intermediate has ca sign a, with the changes that edit makes to a 100-day certificate with pathlen:0.
func (c externalCA) intermediate(a *Authority, edit func(*x509.Certificate)) *Authority {
	return must(a.Signed(c.sign(must(a.SigningRequest()), edit), today))
}

func allowSuccessor(c *x509.Certificate) { c.MaxPathLenZero = false }

func TestExtend(t *testing.T) {
	ca := newExternalCA()
	a := ca.intermediate(newAuthority(t), func(*x509.Certificate) {})
	if _, err := a.Successor(today, false); !errors.Is(err, ErrNoSuccessor) {
		t.Errorf("successor with pathlen:0: got %v, want ErrNoSuccessor", err)
	}
	request := must(a.SigningRequest())
	longer := func(c *x509.Certificate) { c.NotAfter = today.Add(3 * year) }
	for name, edit := range map[string]func(*x509.Certificate){
		"same expiry":     func(*x509.Certificate) {},
		"changed subject": func(c *x509.Certificate) { longer(c); c.Subject.Organization = []string{"Example"} },
	} {
		if _, err := a.Extend(ca.sign(request, edit), today); !errors.Is(err, ErrAuthority) {
			t.Errorf("%s: got %v, want ErrAuthority", name, err)
		}
	}
	next := must(a.Extend(ca.sign(request, longer), today))

	before, after := NewStore(a.cert), NewStore(next.cert)
	record := must(after.Announce(next, today))
	must(before.Merge(record))
	must(after.Merge(record))
	if got := before.Extension(); got == nil || !got.Equal(next.cert) || before.Successor() != nil || len(before.Authorities()) != 1 {
		t.Error("a node with the old certificate does not see exactly one extension")
	}
	if after.Extension() != nil || must(after.Announce(next, today)) != nil || must(after.Announce(a, today)) != nil {
		t.Error("a node with the new certificate still reports pending work")
	}
	if err := connectNodes(a.node(t, Member, "a", 0), next.node(t, Server, "b", 0), before, after); err != nil {
		t.Errorf("nodes on either side of the extension: %v", err)
	}
}

func TestAccessTokenOutlivesItsAuthority(t *testing.T) {
	old := newExternalCA().intermediate(newAuthority(t), allowSuccessor)
	next := must(old.Successor(today, false))
	token, later := NewAccessToken(old.Hash), old.cert.NotAfter.Add(day)
	dial := func(server *Identity, now time.Time) error {
		near, _ := handshake(must(token.Dial(clockAt(now), "http/1.1")), server.Serve(clockAt(now)))
		return near.err
	}
	if err := dial(next.node(t, Server, "b", 0), later); err != nil {
		t.Errorf("a node of the successor: %v", err)
	}
	if dial(old.node(t, Server, "b", 0), later) == nil || dial(next.node(t, Server, "b", 0), today.Add(2*year)) == nil {
		t.Error("the client accepts an expired node certificate")
	}
}

// OpenSSL treats a certificate whose subject equals its issuer as self-signed.
func TestSuccessorIsNotSelfIssued(t *testing.T) {
	a := newAuthority(t)
	for range 2 {
		next := must(a.Successor(today, false))
		if bytes.Equal(next.cert.RawSubject, next.cert.RawIssuer) || !bytes.Equal(next.cert.AuthorityKeyId, a.cert.SubjectKeyId) {
			t.Errorf("subject %q, issuer %q, authority key ID %x", next.cert.Subject, next.cert.Issuer, next.cert.AuthorityKeyId)
		}
		a = next
	}
}

func TestAnchor(t *testing.T) {
	a := newExternalCA().intermediate(newAuthority(t), func(*x509.Certificate) {})
	anchor := must(a.Anchor())
	if !selfSigned(anchor) || !extends(anchor, a.cert) || !anchor.MaxPathLenZero || !anchor.Equal(must(a.Anchor())) {
		t.Errorf("got an anchor for %q, issued by %q, until %v, path length %d", anchor.Subject, anchor.Issuer, anchor.NotAfter, anchor.MaxPathLen)
	}
}

func TestLoopbackRespectsNameConstraints(t *testing.T) {
	_, private, _ := net.ParseCIDR("10.0.0.0/8")
	a := newExternalCA().intermediate(newAuthority(t), func(c *x509.Certificate) { c.PermittedIPRanges = []*net.IPNet{private} })
	if ips := a.node(t, Member, "a", 0).chain[0].IPAddresses; len(ips) > 0 {
		t.Errorf("the certificate names %v, which its CA forbids", ips)
	}
}

func TestNamesRespectNameConstraints(t *testing.T) {
	a := newExternalCA().intermediate(newAuthority(t), func(c *x509.Certificate) {
		c.PermittedDNSDomains = []string{nodeHost, "localhost", "trial", "a", ".example.com"}
		c.ExcludedDNSDomains = []string{"secret.example.com"}
	})
	id, err := a.Node("a", Terms{Kind: Member, Names: []string{"consul.service.consul", "API.Example.com", "example.com", "db.secret.example.com"}}, today)
	if err != nil {
		t.Fatal(err)
	}
	if names := id.Terms().Names; len(names) != 1 || names[0] != "API.Example.com" {
		t.Errorf("got the names %q, want only the one that the CA allows", names)
	}
}
