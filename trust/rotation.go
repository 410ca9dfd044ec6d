package trust

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A cluster rotates its CA in two steps.
//
// First, the old CA signs the new CA's certificate and publishes it in a record. Nodes
// then trust both CAs, and renew their certificates with the new CA. The new CA also
// publishes the old CA's certificate, for nodes that know only the new CA.
//
// Second, the new CA retires the old CA. Nodes then discard all records that the old CA
// signed.
//
// If the old key may have been stolen, the rotation is a compromise rotation, and the
// new CA's certificate is marked "apart". A certificate from the old CA then proves
// nothing, because an attacker could have signed it. Nodes must therefore enroll again
// with join tokens. Clients keep their permissions but need new access tokens.

// apartUnit is the organizational unit that marks a CA as the replacement of a
// compromised CA. The mark is part of the new CA's certificate, which servers keep on
// disk, so an attacker with the old key cannot remove it.
const apartUnit = "apart"

func isApart(authority *x509.Certificate) bool {
	return slices.Contains(authority.Subject.OrganizationalUnit, apartUnit)
}

// Errors about CA rotation.
var (
	// ErrUnfinished means that the previous rotation is still in progress.
	ErrUnfinished = errors.New("the previous CA rotation has not been finished")
	// ErrSucceeding means that this node does not have a certificate from the new CA
	// yet.
	ErrSucceeding = errors.New("this node has no certificate from the new CA yet")
	// ErrReplaced means that a certificate cannot be renewed because its CA was
	// replaced as compromised.
	ErrReplaced = errors.New("the CA was replaced: join again with a new join token")
)

// Successor creates the CA that will replace this one, with a certificate signed by
// this CA. Set the argument apart if this CA's key may have been stolen. The successor
// keeps the cluster ID and creation time.
func (a *Authority) Successor(now time.Time, apart bool) (*Authority, error) {
	name := a.cert.Subject
	name.OrganizationalUnit = slices.DeleteFunc(slices.Clone(name.OrganizationalUnit), func(unit string) bool { return unit == apartUnit })
	if apart {
		name.OrganizationalUnit = append(name.OrganizationalUnit, apartUnit)
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	// The subject must differ from the issuer. Otherwise OpenSSL takes the certificate for a
	// self-signed root, and rejects the chain.
	name.SerialNumber = rand.Text()
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject:               name,
		NotBefore:             a.cert.NotBefore,
		NotAfter:              authorityExpiry(now),
		BasicConstraintsValid: true,
		IsCA:                  true,
		KeyUsage:              x509.KeyUsageCertSign,
	}, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the successor CA's certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	next, err := authorityOf(cert, key)
	if err != nil {
		return nil, err
	}
	next.predecessors = a.Chain()
	next.predecessors = next.predecessors[:min(len(next.predecessors), maxAuthorities-1)]
	trial, err := next.Node("trial", Terms{Kind: Server}, now)
	if err == nil {
		err = verify(trial.chain[0], a.cert, []*x509.Certificate{cert}, x509.ExtKeyUsageServerAuth, now)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w: %w", ErrAuthority, ErrNoSuccessor, err)
	}
	return next, nil
}

// Apart reports whether this CA replaced its predecessor because the predecessor's key
// may have been stolen.
func (a *Authority) Apart() bool { return isApart(a.cert) }

// Succeed returns the records that start a rotation from the old CA, a, to the new CA,
// next. In these records, each CA publishes the other's certificate, and the new CA
// re-signs the existing records. If the old key is compromised, access tokens are left
// out. The caller must merge all the records together for them to take effect.
//
// Succeed returns ErrUnfinished until a's predecessor is retired. The old CA may get a
// second successor, because the key of the first may be lost.
func (s *Store) Succeed(a, next *Authority, now time.Time) ([]*Record, error) {
	precedes := func(c *x509.Certificate) bool { return HashOf(c) != a.Hash && a.cert.CheckSignatureFrom(c) == nil }
	if slices.ContainsFunc(s.authorities, precedes) {
		return nil, ErrUnfinished
	}
	if 2*len(s.records)+2 > s.max { // the re-signed copies would overflow the store, which would then drop clients
		return nil, fmt.Errorf("%w: no room to rotate the CA: a CA rotation temporarily needs two copies of each of the %d records", ErrFull, len(s.records))
	}
	first, err := s.Change(a, Statement{About: AboutAuthority, Name: next.Hash.String(), Certificate: next.cert.Raw}, now)
	if err != nil {
		return nil, err
	}
	back, err := s.Change(next, Statement{About: AboutAuthority, Name: a.Hash.String(), Certificate: a.cert.Raw}, now)
	if err != nil {
		return nil, err
	}
	reissued, err := s.reissueAll(next)
	if err != nil {
		return nil, err
	}
	reissued = append(reissued, first, back)
	for _, r := range s.records {
		if next.Apart() && r.About == AboutClient && len(r.Grants) > 0 && s.latest(r.About, r.Name) == r {
			grants, err := s.Change(next, Statement{About: AboutClient, Name: r.Name, Grants: r.Grants}, now)
			if err != nil {
				return nil, err
			}
			reissued = append(reissued, grants)
		}
	}
	return reissued, nil
}

// reissueAll has the given CA sign copies of the current records that other CAs have
// signed. Unlike the originals, the copies survive when those CAs are retired. If the
// given CA replaces a compromised one, client records are not copied, because an
// attacker may have signed them.
func (s *Store) reissueAll(a *Authority) (reissued []*Record, err error) {
	for _, r := range s.records {
		if r.About == AboutAuthority || r.Signer == a.Hash || s.latest(r.About, r.Name) != r || r.About == AboutClient && a.Apart() {
			continue
		}
		if own := s.signedBy(a.Hash, r.About, r.Name); own != nil && own.Revocations == r.Revocations && own.Version == r.Version {
			continue
		}
		stmt := r.Statement
		stmt.SecretHash = Fingerprint{}
		one, err := a.sign(stmt)
		if err != nil {
			return nil, err
		}
		reissued = append(reissued, one)
	}
	return reissued, nil
}

// Finish returns the records that complete a rotation to the given CA, which must be
// this node's own CA. They retire every other CA, and re-sign the current records that
// the given CA has not signed yet. Finish returns nil if there is no other CA.
func (s *Store) Finish(a *Authority, now time.Time) (records []*Record, err error) {
	if a.Hash != HashOf(s.own) || s.Successor() != nil {
		return nil, ErrSucceeding
	}
	if len(s.authorities) < 2 {
		return nil, nil
	}
	if records, err = s.reissueAll(a); err != nil {
		return nil, err
	}
	secret, err := s.Change(a, Statement{About: AboutPackets}, now)
	if err != nil {
		return nil, err
	}
	records = append(records, secret)
	for _, old := range s.authorities[1:] {
		retirement, err := s.Revoke(a, AboutAuthority, HashOf(old).String(), now)
		if err != nil {
			return nil, err
		}
		records = append(records, retirement)
	}
	return records, nil
}

// separatedByCompromise reports whether one of the two CAs replaced the other because
// the other's key may have been stolen, or competes with the other as such a replacement.
func (s *Store) separatedByCompromise(x, y KeyHash) bool {
	a, b := s.authority(x), s.authority(y)
	replaces := func(a, b *x509.Certificate) bool {
		return isApart(a) && (a.CheckSignatureFrom(b) == nil || bytes.Equal(a.RawIssuer, b.RawIssuer))
	}
	return x != y && a != nil && b != nil && (replaces(a, b) || replaces(b, a))
}

// Replaced reports whether the given CA has a successor because its key may have been
// stolen. The signatures of such a CA will soon be invalid.
func (s *Store) Replaced(authority KeyHash) bool {
	by := s.authority(authority)
	return by != nil && slices.ContainsFunc(s.authorities, func(a *x509.Certificate) bool { return isApart(a) && a.CheckSignatureFrom(by) == nil })
}

// Successor returns the certificate of the new CA if a rotation away from this node's
// CA is in progress, and otherwise nil. The node should then renew its certificate with
// the new CA. If the node's CA has published several successors, the most recent one is
// returned.
//
// Successor ignores a CA that replaces a compromised one, because nodes must then
// enroll again instead of renewing.
func (s *Store) Successor() *x509.Certificate {
	var last *Record
	own := HashOf(s.own)
	for _, r := range s.records {
		if r.About == AboutAuthority && r.Signer == own && r.Name != own.String() && r.Revocations == 0 && (last == nil || last.Version < r.Version) {
			if cert := s.authorityOf(r); cert != nil && !isApart(cert) && cert.CheckSignatureFrom(s.own) == nil {
				last = r
			}
		}
	}
	if last == nil {
		return nil
	}
	return s.authorityOf(last)
}

// authorityOf returns the certificate of the trusted CA that r describes, or nil.
func (s *Store) authorityOf(r *Record) *x509.Certificate {
	for _, a := range s.authorities {
		if HashOf(a).String() == r.Name {
			return a
		}
	}
	return nil
}

// Descends reports whether the peer's CA is own, this node's CA, or a direct or
// indirect successor of own. A node that was offline during a CA rotation uses it to
// recognize its cluster.
func Descends(state tls.ConnectionState, own *x509.Certificate) bool {
	chain := state.PeerCertificates
	for i := 1; i < len(chain) && i < maxChain; i++ {
		if HashOf(chain[i]) == HashOf(own) {
			return true
		}
		if i+1 == len(chain) || chain[i].CheckSignatureFrom(chain[i+1]) != nil {
			return false
		}
	}
	return false
}
