package trust

import (
	"cmp"
	"crypto/x509"
	"fmt"
)

// belongsInBackup reports whether records with this subject are saved in backups.
// Records about CAs and about the key that encrypts UDP packets are not, because the
// cluster that restores the backup has its own CA and key.
func (s Subject) belongsInBackup() bool {
	return s == AboutJoins || s == AboutNode || s == AboutClient
}

// Backup returns the records that belong in a backup: the current record for each
// revoked node and each client, and the record that voids old join tokens. They are
// sorted by subject and name. The secrets from which the UDP encryption key is derived
// are removed from them.
func (s *Store) Backup() (records []*Record) {
	for _, r := range s.records {
		if !r.About.belongsInBackup() || s.latest(r.About, r.Name) != r {
			continue
		}
		// During a CA rotation, each record exists twice, signed by the old and by the
		// new CA. Prefer the copy signed by this node's CA. That is the CA that "meshkv
		// ca" saves, so a restore with the saved CA can verify the copy.
		if own := s.signedBy(HashOf(s.own), r.About, r.Name); own != nil && own.Revocations == r.Revocations && own.Version == r.Version {
			r = own
		}
		records = append(records, r.Proof())
	}
	return records
}

// Reissue restores a record from Backup by signing it with the given CA. The new record
// keeps the saved version and revocation count, and the caller must merge it. It is nil
// if the store already has the saved record or a newer one.
//
// The result own is true if the saved record was signed by a CA that the store trusts, or by
// one that a has replaced in routine rotations. Otherwise, the result depends on the kind of record:
//
//   - A client is restored without its access tokens, and only if the store has no
//     record of that client.
//   - A revocation is restored anyway, because its signer may be a later CA of the same
//     cluster.
func (s *Store) Reissue(a *Authority, saved *Record) (r *Record, own bool, err error) {
	if !saved.About.belongsInBackup() {
		return nil, false, fmt.Errorf("%w: the backup is damaged or was modified: a backup holds no records about %v, so this record cannot be restored", ErrRecord, saved.About)
	}
	stmt, present := saved.Statement, s.latest(saved.About, saved.Name)
	by := cmp.Or(s.authority(saved.Signer), a.renewedFrom(saved.Signer))
	if own = by != nil; own {
		if err := saved.verify(by); err != nil {
			return nil, own, err
		}
	}
	switch {
	case !own && stmt.About == AboutClient && present != nil:
		return nil, own, nil
	case present != nil && (present.Revocations > stmt.Revocations || present.Revocations == stmt.Revocations && present.Version >= stmt.Version):
		return nil, own, nil
	case present == nil && len(s.records) >= s.max:
		return nil, own, ErrFull
	case !own || s.separatedByCompromise(saved.Signer, a.Hash):
		stmt.Credentials = nil // a replaced CA's access tokens must not become valid again
	}
	r, err = a.sign(stmt)
	return r, own, err
}

// renewedFrom returns the certificate of an earlier CA, or nil if there is none with that hash, or if
// its key or a later one may have been stolen.
func (a *Authority) renewedFrom(earlier KeyHash) *x509.Certificate {
	successor := a.cert
	for _, cert := range a.predecessors {
		if isApart(successor) {
			break
		}
		if HashOf(cert) == earlier {
			return cert
		}
		successor = cert
	}
	return nil
}
