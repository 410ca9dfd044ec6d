package trust

import (
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// ErrIdentity means that a key and certificate chain are not a valid node identity.
var ErrIdentity = errors.New("invalid node key or certificate")

// An Identity is a node's private key, which never leaves the machine, and its
// certificate chain. It is immutable.
type Identity struct {
	ID
	Expires time.Time
	key     *ecdsa.PrivateKey
	chain   []*x509.Certificate // the node certificate followed by CA certificates, each signed by the next
}

// NewIdentity combines a node's key with the certificate chain issued for it, and
// verifies both. Errors match ErrIdentity.
func NewIdentity(key *ecdsa.PrivateKey, chain ...*x509.Certificate) (*Identity, error) {
	if len(chain) < 2 || len(chain) > maxChain {
		return nil, fmt.Errorf("%w: a chain of %d certificates is too short or too long: it needs the node's certificate and its CA's, and may have at most 8", ErrIdentity, len(chain))
	}
	id, err := idOf(chain[0])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	if !key.PublicKey.Equal(chain[0].PublicKey) {
		return nil, fmt.Errorf("%w: the certificate does not match the private key", ErrIdentity)
	}
	for i, authority := range chain[1:] {
		cluster, err := clusterOf(authority)
		if err == nil && cluster != id.Cluster {
			err = fmt.Errorf("%w: signed by a CA of cluster %v, but the certificate belongs to cluster %v", ErrID, cluster, id.Cluster)
		}
		if err == nil {
			err = chain[i].CheckSignatureFrom(authority)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrIdentity, err)
		}
	}
	return &Identity{ID: id, Expires: chain[0].NotAfter, key: key, chain: slices.Clone(chain)}, nil
}

// Encode returns the content of node.pem: the certificate chain, leaf first, followed
// by the private key.
func (i *Identity) Encode() (text []byte, err error) {
	for _, c := range i.chain {
		text = append(text, EncodeCertificates(c.Raw)...)
	}
	key, err := encodeKey(i.key)
	return append(text, key...), err
}

// ParseIdentity parses the output of Encode. Errors match ErrIdentity.
func ParseIdentity(text []byte) (*Identity, error) {
	chain, rest, err := parseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	key, err := parseKey(rest)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	return NewIdentity(key, chain...)
}

// Authority returns the certificate of the CA that issued the node's certificate.
func (i *Identity) Authority() *x509.Certificate { return i.chain[1] }

// Knows reports whether the given CA is in the node's chain, as its issuer or one of
// the issuer's predecessors.
func (i *Identity) Knows(authority KeyHash) bool {
	return slices.ContainsFunc(i.chain[1:], func(c *x509.Certificate) bool { return HashOf(c) == authority })
}

// Chain returns the certificates of the issuing CA and its predecessors, like
// Authority.Chain.
func (i *Identity) Chain() []*x509.Certificate { return i.chain[1:] }

// Terms returns the terms of the current certificate, for use in its renewal.
func (i *Identity) Terms() Terms {
	t := Terms{Kind: i.Kind, Revocations: i.Revocations, Names: extraNames(i.chain[0])}
	if ips := i.chain[0].IPAddresses; len(ips) > 0 {
		addr, _ := netip.AddrFromSlice(ips[0])
		t.Addr = addr.Unmap()
		if len(ips) > 1 && !ips[1].IsLoopback() {
			mapped, _ := netip.AddrFromSlice(ips[1])
			t.MappedAddr = mapped.Unmap()
		}
	}
	return t
}

// Founded returns when the node's CA was created, to the second. All nodes of that CA
// get the same result.
func (i *Identity) Founded() time.Time { return issuedAt(i.Authority()) }

// Issued returns when the node's certificate was issued, by the clock of the server that signed it.
func (i *Identity) Issued() time.Time { return issuedAt(i.chain[0]) }

// Due reports whether the certificate should be renewed. That is the case once it is 30
// days old. It is also the case if the certificate is not valid yet, because the
// issuer's clock was far ahead.
func (i *Identity) Due(now time.Time) bool {
	return !now.Before(i.Issued().Add(renewAfter)) || now.Before(i.chain[0].NotBefore)
}

// Time returns the time that the node uses to check certificates and tokens. Normally
// that is clock, the reading of the node's own clock. If clock is provably wrong, Time
// returns the later of clock and the issue time of the node's certificate. A machine
// that boots in 1970 can thus still verify its peers.
//
// Being earlier than the issue time does not prove the clock wrong, because the
// issuer's clock may have been ahead. The test depends on the kind of node:
//
//   - A plain member's clock is wrong if it is more than a year before the issue time.
//     The issuing server cannot have been that far off, because its TLS handshake with
//     the member succeeded.
//   - A server signs its own certificate, so nothing vouches for the issue time. Its
//     clock is wrong only if it is before the start of the CA's validity.
func (i *Identity) Time(clock time.Time) time.Time {
	reference := i.chain[0]
	if i.Kind == Server {
		reference = i.Authority()
	}
	if clock.Before(reference.NotBefore) || CheckClock(clock) != nil {
		return latest(clock, i.Issued())
	}
	return clock
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
