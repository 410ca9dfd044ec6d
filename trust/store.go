package trust

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// MaxRecords is the maximum number of records in a Store.
const MaxRecords = 16384

// ErrFull means that the store holds too many records to accept one for a new client.
var ErrFull = errors.New("the cluster has reached its limit on the number of clients and revoked nodes")

// A Store holds a cluster's records and derives from them which CAs, nodes and clients
// to trust. For each subject, name and signer it keeps only the greatest record, so
// stores that have merged the same records are equal, in any merge order.
//
// Records from different signers are kept side by side, and the greatest is in effect.
// Retiring a CA discards the records that it signed and leaves those of other CAs
// intact.
//
// Beyond MaxRecords, every store drops the same records: those of the clients whose
// names sort last. These clients lose their permissions, but no node revocation is
// lost.
//
// A Store is not safe for concurrent use, except that read-only methods may run
// concurrently.
type Store struct {
	own         *x509.Certificate
	authorities []*x509.Certificate // trusted CAs, starting with this node's own CA
	records     []*Record           // sorted by compareKey
	max         int
	dropped     uint64
}

// NewStore returns an empty store for a node whose certificate was issued by the given
// CA.
func NewStore(own *x509.Certificate) *Store {
	return &Store{own: own, authorities: []*x509.Certificate{own}, max: MaxRecords}
}

// Records returns all records in sorted order. The caller must not modify the slice.
func (s *Store) Records() []*Record { return s.records }

// Dropped returns the number of records that were dropped because the store was full.
func (s *Store) Dropped() uint64 { return s.dropped }

// Authorities returns the certificates of the trusted CAs, starting with this node's
// own. The caller must not modify the slice.
func (s *Store) Authorities() []*x509.Certificate { return s.authorities }

// Merge verifies and adds records, and returns those that changed the store. If it
// rejects some, it still merges the others and returns the first error, which matches
// ErrSignature or ErrRecord.
func (s *Store) Merge(records ...*Record) (added []*Record, err error) {
	for len(records) > 0 {
		var later []*Record // records with an unknown signer; retried, since another record may introduce that CA
		for _, r := range records {
			by := s.authority(r.Signer)
			if by == nil {
				later = append(later, r)
				continue
			}
			changed, rerr := s.add(r, by)
			if changed {
				added = append(added, r)
			}
			err = cmp.Or(err, rerr)
		}
		if len(later) == len(records) {
			return added, cmp.Or(err, ErrSignature)
		}
		records = later
	}
	return added, err
}

func (s *Store) add(r *Record, by *x509.Certificate) (changed bool, err error) {
	at, found := slices.BinarySearchFunc(s.records, r, func(a, b *Record) int { return a.compareKey(&b.Statement) })
	if found && s.records[at].compare(r) >= 0 {
		return false, nil
	}
	if r.About.hasSecret() && r.secret == nil {
		return false, fmt.Errorf("%w: the security record is incomplete: it lacks the secret from which nodes derive the key that encrypts UDP gossip", ErrRecord)
	}
	if err := r.verify(by); err != nil {
		return false, err
	}
	if found {
		s.records[at] = r
	} else {
		s.records = slices.Insert(s.records, at, r)
	}
	if r.About == AboutAuthority {
		s.recomputeAuthorities()
	}
	if over := len(s.records) - s.max; over > 0 {
		s.dropped += uint64(over)
		clear(s.records[s.max:])
		s.records = s.records[:s.max]
		return at < s.max, nil
	}
	return true, nil
}

// authority returns the certificate of the trusted CA with the given hash, or nil.
func (s *Store) authority(hash KeyHash) *x509.Certificate {
	for _, a := range s.authorities {
		if HashOf(a) == hash {
			return a
		}
	}
	return nil
}

// recomputeAuthorities rebuilds the set of trusted CAs. The set starts with this node's
// own CA, and includes every CA whose certificate a trusted CA has published in a
// record. It excludes the CAs that the node's own CA has retired. recomputeAuthorities
// then deletes all records signed by untrusted CAs.
func (s *Store) recomputeAuthorities() {
	own := HashOf(s.own)
	retired := map[string]bool{}
	for _, r := range s.records {
		if r.About == AboutAuthority && r.Signer == own && r.Revocations > 0 {
			retired[r.Name] = true
		}
	}
	s.authorities = []*x509.Certificate{s.own}
	for i := 0; i < len(s.authorities); i++ { // breadth-first: the loop appends to s.authorities
		by := HashOf(s.authorities[i])
		for _, r := range s.records {
			if r.About != AboutAuthority || r.Signer != by || r.Revocations > 0 || retired[r.Name] {
				continue
			}
			cert, err := x509.ParseCertificate(r.Certificate)
			if err == nil && s.authority(HashOf(cert)) == nil {
				s.authorities = append(s.authorities, cert)
			}
		}
	}
	s.records = slices.DeleteFunc(s.records, func(r *Record) bool { return s.authority(r.Signer) == nil })
}

// latest returns the record in effect for a subject and name, across all signers, or
// nil.
func (s *Store) latest(about Subject, name string) (latest *Record) {
	first := &Statement{About: about, Name: name}
	at, _ := slices.BinarySearchFunc(s.records, first, func(r *Record, s *Statement) int { return r.compareKey(s) })
	for _, r := range s.records[at:] {
		if r.About != about || r.Name != name {
			break
		}
		if latest == nil || latest.compare(r) < 0 {
			latest = r
		}
	}
	return latest
}

// signedBy returns one signer's record for a subject and name, or nil.
func (s *Store) signedBy(by KeyHash, about Subject, name string) *Record {
	key := &Statement{About: about, Name: name, Signer: by}
	at, found := slices.BinarySearchFunc(s.records, key, func(r *Record, s *Statement) int { return r.compareKey(s) })
	if !found {
		return nil
	}
	return s.records[at]
}

// Revocations returns the revocation count of the name, which each revocation raises. For
// AboutJoins, this is the Number to put in new join tokens.
func (s *Store) Revocations(about Subject, name string) uint64 {
	if r := s.latest(about, name); r != nil {
		return r.Revocations
	}
	return 0
}

// Change signs a record that supersedes the current one for stmt's subject and name. It
// sets Version and Revocations itself. The record takes effect only when it is merged.
func (s *Store) Change(a *Authority, stmt Statement, now time.Time) (*Record, error) {
	return s.next(a, stmt, 0, now)
}

// Revoke signs a record that increments the revocation count of a node, a client, a CA,
// or all join tokens. The record takes effect only when it is merged.
func (s *Store) Revoke(a *Authority, about Subject, name string, now time.Time) (*Record, error) {
	return s.next(a, Statement{About: about, Name: name}, 1, now)
}

// RevokeAsOf is like Revoke, but raises the count to at least the Unix time of now. The record
// therefore also outranks the earlier revocations that this store has missed.
func (s *Store) RevokeAsOf(a *Authority, about Subject, name string, now time.Time) (*Record, error) {
	count, floor := s.Revocations(about, name), uint64(max(0, now.Unix()))
	return s.next(a, Statement{About: about, Name: name}, max(count+1, floor)-count, now)
}

func (s *Store) next(a *Authority, stmt Statement, revocations uint64, now time.Time) (*Record, error) {
	stmt.Version, stmt.Revocations = uint64(max(0, now.UnixMilli())), revocations
	// Give the record a higher Version than every existing node revocation.
	// CheckReadmission compares these versions to tell whether a join token was issued
	// before or after a revocation.
	if stmt.About == AboutNode || stmt.About == AboutJoins {
		stmt.Version = max(stmt.Version, s.LastRevocation()+1)
	}
	if present := s.latest(stmt.About, stmt.Name); present != nil {
		stmt.Version = max(stmt.Version, present.Version+1)
		stmt.Revocations += present.Revocations
	} else if stmt.About == AboutClient && len(s.records) >= s.max {
		return nil, ErrFull
	}
	return a.sign(stmt)
}

// Client returns the statement in effect for the named client. ok is false if the
// client does not exist or was removed.
func (s *Store) Client(name string) (client Statement, ok bool) {
	r := s.latest(AboutClient, name)
	if r == nil || len(r.Credentials) == 0 && len(r.Grants) == 0 {
		return Statement{}, false
	}
	return r.Statement, true
}

// ClientFor returns the current statement about the named client, as the starting point
// for a change that the given CA will sign. While a compromised CA is being replaced,
// ClientFor considers only the records that the given CA has signed. The new CA thus
// never copies permissions that an attacker may have granted with the old key.
func (s *Store) ClientFor(a *Authority, name string) Statement {
	r := s.latest(AboutClient, name)
	if r != nil && s.separatedByCompromise(r.Signer, a.Hash) {
		r = s.signedBy(a.Hash, AboutClient, name)
	}
	if r == nil {
		return Statement{}
	}
	return r.Statement
}

// ClientWith returns the client that has a valid credential with the given token or key
// fingerprint. It scans all clients, which is cheaper than verifying a signature unless
// there are thousands.
func (s *Store) ClientWith(presented Fingerprint, now time.Time) (client Statement, ok bool) {
	first, _ := slices.BinarySearchFunc(s.records, AboutClient, func(r *Record, about Subject) int { return cmp.Compare(r.About, about) })
	for _, r := range s.records[first:] {
		for i, c := range r.Credentials {
			same := subtle.ConstantTimeCompare(c.Secret[:], presented[:]) | subtle.ConstantTimeCompare(c.Key[:], presented[:])
			if same != 1 || !r.Accepts(i, now) {
				continue
			}
			// Normally only the client's latest record counts. While a compromised CA
			// is being replaced, credentials signed by either CA are accepted, until
			// the old CA is retired.
			latest := s.latest(AboutClient, r.Name)
			if latest == r || latest.Revocations == r.Revocations && s.separatedByCompromise(latest.Signer, r.Signer) {
				client = latest.Statement
				client.Credentials = r.Credentials
				return client, true
			}
		}
	}
	return Statement{}, false
}

// Digest returns a hash of all records. Equal stores have equal digests.
func (s *Store) Digest() Digest {
	h := sha256.New()
	for _, d := range s.Digests() {
		h.Write(d[:])
	}
	return Digest(h.Sum(nil))
}

// Digests returns the digest of each record, in sorted order.
func (s *Store) Digests() []Digest {
	all := make([]Digest, len(s.records))
	for i, r := range s.records {
		all[i] = r.Digest()
	}
	return all
}

// Missing returns the records whose digests are not in the given list, which comes from
// another store. The other store may have newer versions of some of the returned
// records.
func (s *Store) Missing(theirs []Digest) (missing []*Record) {
	has := make(map[Digest]struct{}, len(theirs))
	for _, d := range theirs {
		has[d] = struct{}{}
	}
	for _, r := range s.records {
		if _, ok := has[r.Digest()]; !ok {
			missing = append(missing, r)
		}
	}
	return missing
}

// AppendRecords appends the encoded records to b, in the format used both on disk and
// between nodes.
func AppendRecords(b []byte, records []*Record) []byte {
	e := crdt.NewEncoder()
	e.Reset(b)
	for _, r := range records {
		e.Bin(r.AppendBinary(nil))
	}
	return e.Bytes()
}

// ParseRecords parses the output of AppendRecords. The error matches ErrRecord.
func ParseRecords(b []byte) (records []*Record, err error) {
	d := crdt.NewDecoder()
	d.Reset(b)
	for d.Len() > 0 {
		one, err := d.Shared(MaxRecordBytes)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrRecord, err)
		}
		r, err := ParseRecord(one)
		if err != nil {
			return nil, err
		}
		if len(records) == MaxRecords {
			return nil, fmt.Errorf("%w: the list of security records is damaged or too long: it has more than %d records", ErrRecord, MaxRecords)
		}
		records = append(records, r)
	}
	return records, nil
}
