package trust

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	// nodeHost is a DNS name in every node certificate. Nodes verify this name instead
	// of the peer's address.
	nodeHost = "node.meshkv"

	certificateLifetime = year
	renewAfter          = 30 * day

	maxNames = 16 // limit on additional host names in a certificate
)

// Errors about certificate requests and host names.
var (
	// ErrRequest means that a certificate request is invalid.
	ErrRequest = errors.New("malformed certificate request")
	// ErrName means that a host name cannot be used in a certificate.
	ErrName = errors.New("invalid host name")
)

// A Request is a verified certificate signing request. It contains only a node name and
// a public key; the signer decides everything else (see [Terms]).
type Request struct {
	Name string
	key  *ecdsa.PublicKey
}

// NewRequest returns a DER certificate signing request for the given node name and key.
// ReadRequest parses it.
func NewRequest(name string, key *ecdsa.PrivateKey) ([]byte, error) {
	if !nodeName.MatchString(name) {
		return nil, fmt.Errorf("%w: invalid node name %.80q", ErrRequest, name)
	}
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}}, key)
}

// ReadRequest parses a DER certificate signing request and verifies its signature,
// which proves possession of the private key. Errors match ErrRequest.
func ReadRequest(der []byte) (*Request, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRequest, err)
	}
	key, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, fmt.Errorf("%w: the key is not an ECDSA P-256 key", ErrRequest)
	}
	if !nodeName.MatchString(csr.Subject.CommonName) {
		return nil, fmt.Errorf("%w: invalid node name %.80q", ErrRequest, csr.Subject.CommonName)
	}
	return &Request{Name: csr.Subject.CommonName, key: key}, nil
}

// Terms are the properties of a node certificate that the CA decides.
type Terms struct {
	Kind        Kind
	Revocations uint64     // the current revocation count of the node's name
	Addr        netip.Addr // the node's IP address, added to the certificate; the zero value adds none
	Names       []string   // additional host names, for clients such as browsers and curl
	// MappedAddr is an additional IP address from which a port is mapped to the node, such as
	// that of a container's host. The zero value adds none.
	MappedAddr netip.Addr
}

// CheckNames checks that names can be added to a certificate as host names. The error
// matches ErrName.
func CheckNames(names []string) error {
	if len(names) > maxNames {
		return fmt.Errorf("%w: got %d names, at most %d are allowed in a certificate", ErrName, len(names), maxNames)
	}
	for _, name := range names {
		if !hostName.MatchString(name) {
			return fmt.Errorf("%w: %.80q", ErrName, name)
		}
	}
	return nil
}

// AppendNames returns names followed by each valid host name in more that it lacks, up to the
// certificate's limit of names. It does not modify names.
func AppendNames(names []string, more ...string) []string {
	for _, name := range more {
		if next := append(slices.Clip(names), name); !slices.Contains(names, name) && CheckNames(next) == nil {
			names = next
		}
	}
	return names
}

// Issue signs a node certificate. It is valid from one year before now until one year
// after, or until the CA expires if that is sooner. It omits the additional host names that the
// CA's name constraints forbid.
func (a *Authority) Issue(r *Request, terms Terms, now time.Time) (*x509.Certificate, error) {
	if err := CheckNames(terms.Names); err != nil {
		return nil, err
	}
	id := ID{Cluster: a.Cluster, Kind: terms.Kind, Name: r.Name, Revocations: terms.Revocations}
	if _, err := ParseID(id.String()); err != nil {
		return nil, err
	}
	uri, err := url.Parse(id.String())
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: r.Name},
		NotBefore:   now.Add(-backdate),
		NotAfter:    earliest(now.Add(certificateLifetime), a.cert.NotAfter),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		URIs:        []*url.URL{uri},
		DNSNames:    []string{nodeHost, "localhost"},
	}
	for _, name := range terms.Names {
		if a.permitsName(name) {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	if hostName.MatchString(r.Name) { // a valid node name, such as "a..b", may not be a valid host name
		template.DNSNames = append(template.DNSNames, r.Name)
	}
	if terms.Addr.IsValid() {
		template.IPAddresses = append(template.IPAddresses, terms.Addr.Unmap().AsSlice())
	}
	if ip := terms.MappedAddr.Unmap().AsSlice(); ip != nil && a.permits(ip) {
		template.IPAddresses = append(template.IPAddresses, ip)
	}
	// Add the loopback addresses last, because Identity.Terms takes the first address
	// to be the node's own.
	for _, ip := range []net.IP{{127, 0, 0, 1}, net.IPv6loopback} {
		if a.permits(ip) && !slices.ContainsFunc(template.IPAddresses, ip.Equal) {
			template.IPAddresses = append(template.IPAddresses, ip)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, r.key, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", r.Name, err)
	}
	return x509.ParseCertificate(der)
}

// permits reports whether the name constraints in the CA's chain allow ip. A
// certificate that contains even one forbidden name or address is invalid as a whole.
func (a *Authority) permits(ip net.IP) bool {
	contains := func(n *net.IPNet) bool { return n.Contains(ip) }
	return !slices.ContainsFunc(a.Chain(), func(c *x509.Certificate) bool {
		return slices.ContainsFunc(c.ExcludedIPRanges, contains) || len(c.PermittedIPRanges) > 0 && !slices.ContainsFunc(c.PermittedIPRanges, contains)
	})
}

// permitsName is like permits, for a host name.
func (a *Authority) permitsName(name string) bool {
	contains := func(domain string) bool { // a leading dot excludes the domain itself
		name, domain := strings.ToLower(name), strings.ToLower(domain)
		return domain == "" || name == domain || strings.HasSuffix(name, "."+strings.TrimPrefix(domain, "."))
	}
	return !slices.ContainsFunc(a.Chain(), func(c *x509.Certificate) bool {
		return slices.ContainsFunc(c.ExcludedDNSDomains, contains) || len(c.PermittedDNSDomains) > 0 && !slices.ContainsFunc(c.PermittedDNSDomains, contains)
	})
}

// Node generates a key and issues a certificate for it in one step. Servers use it for
// their own identity.
func (a *Authority) Node(name string, terms Terms, now time.Time) (*Identity, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	if !nodeName.MatchString(name) {
		return nil, fmt.Errorf("%w: invalid node name %.80q", ErrRequest, name)
	}
	cert, err := a.Issue(&Request{Name: name, key: &key.PublicKey}, terms, now)
	if err != nil {
		return nil, err
	}
	return NewIdentity(key, append([]*x509.Certificate{cert}, a.Chain()...)...)
}

// extraNames returns the additional host names of a node certificate, which carry over
// when it is renewed.
func extraNames(cert *x509.Certificate) []string {
	return slices.DeleteFunc(slices.Clone(cert.DNSNames), func(name string) bool {
		return name == nodeHost || name == "localhost" || name == cert.Subject.CommonName
	})
}

// issuedAt returns when a certificate was issued, by undoing the backdating of
// NotBefore.
func issuedAt(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(backdate) }

var oidAltNames = asn1.ObjectIdentifier{2, 5, 29, 17}

// uriTag is the ASN.1 tag of a URI in the subject alternative names (RFC 5280,
// 4.2.1.6).
const uriTag = 6

// idOf parses the node ID from a certificate's only URI. It reads the raw extension,
// because url.URL would normalize some non-canonical spellings into valid IDs. The
// error matches ErrID.
func idOf(cert *x509.Certificate) (ID, error) {
	var uris []string
	for _, e := range cert.Extensions {
		if !e.Id.Equal(oidAltNames) {
			continue
		}
		var names []asn1.RawValue
		if _, err := asn1.Unmarshal(e.Value, &names); err != nil {
			return ID{}, fmt.Errorf("%w: %w", ErrID, err)
		}
		for _, n := range names {
			if n.Tag == uriTag {
				uris = append(uris, string(n.Bytes))
			}
		}
	}
	if len(uris) != 1 {
		return ID{}, fmt.Errorf("%w: found %d URIs, want 1 in a node certificate", ErrID, len(uris))
	}
	return ParseID(uris[0])
}

// verify checks that the node certificate leaf chains to root, and is valid for the
// given usage and time.
func verify(leaf, root *x509.Certificate, intermediates []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) error {
	roots, others := x509.NewCertPool(), x509.NewCertPool()
	roots.AddCert(root)
	for _, c := range intermediates {
		others.AddCert(c)
	}
	_, err := leaf.Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: others, DNSName: nodeHost, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	return err
}
