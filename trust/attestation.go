package trust

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

// ErrAttestation means that an attestation is malformed, or covers another message.
var ErrAttestation = errors.New("the node's signature is missing or does not match")

// An Attestation proves that a node has signed a message. Unlike a write to a keyspace,
// it cannot be forged by another member.
type Attestation struct {
	Certificate []byte `json:"certificate"` // of the node, in DER
	Signature   []byte `json:"signature"`
}

// attestedHash keeps an attestation from being valid as a signature in TLS or in a
// certificate request, which use the same key.
func attestedHash(message []byte) []byte {
	sum := sha256.Sum256(append([]byte("meshkv attestation\x00"), message...))
	return sum[:]
}

// Attest signs a message with the node's key.
func (i *Identity) Attest(message []byte) (Attestation, error) {
	signature, err := ecdsa.SignASN1(rand.Reader, i.key, attestedHash(message))
	return Attestation{Certificate: i.chain[0].Raw, Signature: signature}, err
}

// A Verifier is the public part of what a node trusts. Another process can use it to
// verify attestations.
type Verifier struct {
	Authorities [][]byte          `json:"authorities"` // certificates of the trusted CAs, in DER
	Revocations map[string]uint64 `json:"revocations"` // the revocation count of each node name
}

// Verifier returns a snapshot of the trusted CAs and the revoked nodes.
func (s *Store) Verifier() Verifier {
	v := Verifier{Revocations: map[string]uint64{}}
	for _, a := range s.authorities {
		v.Authorities = append(v.Authorities, a.Raw)
	}
	for _, r := range s.records {
		if r.About == AboutNode {
			v.Revocations[r.Name] = s.Revocations(AboutNode, r.Name)
		}
	}
	return v
}

// Verify checks that the named node has signed the message. The error matches
// ErrAttestation, ErrForeign, ErrID or ErrRevoked.
//
// Verify ignores the dates of certificates. An attestation is stored, and must stay valid
// while no server can renew a certificate; only a revocation or the retirement of its CA ends it.
func (v Verifier) Verify(a Attestation, name string, message []byte) error {
	cert, err := x509.ParseCertificate(a.Certificate)
	if err != nil {
		return ErrAttestation
	}
	if !slices.ContainsFunc(v.Authorities, func(der []byte) bool {
		authority, err := x509.ParseCertificate(der)
		return err == nil && cert.CheckSignatureFrom(authority) == nil
	}) {
		return ErrForeign
	}
	id, err := idOf(cert)
	if err != nil {
		return err
	}
	switch key, ok := cert.PublicKey.(*ecdsa.PublicKey); {
	case id.Name != name:
		return fmt.Errorf("%w: the certificate belongs to %s", ErrID, id.Name)
	case id.Revocations < v.Revocations[name]:
		return ErrRevoked
	case !ok || !ecdsa.VerifyASN1(key, attestedHash(message), a.Signature):
		return ErrAttestation
	}
	return nil
}
