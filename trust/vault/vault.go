package vault

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

// Errors returned by this package.
var (
	// ErrNone means that the data directory contains no node identity.
	ErrNone = errors.New("the node has no identity")
	// ErrNoAuthority means that the operation needs the CA's key, which only servers
	// have.
	ErrNoAuthority = errors.New("this node does not hold the CA's key; only servers can sign")
)

// maxRecent is the number of recently merged records that News can return.
const maxRecent = 64

// A Vault holds one node's identity, records and derived TLS configurations, and
// persists them in its security directory. It is safe for concurrent use.
type Vault struct {
	files    files
	clock    trust.Clock
	packets  trust.Packets
	first    bool
	revoked  bool // revokedFile holds a valid proof that this node is revoked
	warnings []string
	identity atomic.Pointer[trust.Identity] // atomic, so that a function passed to Trust can call Now without locking mu again

	// writeMu serializes changes to the fields below and to the files. It is acquired
	// before mu.
	writeMu iomutex.Mutex
	unsaved bool // the records file is out of date; protected by writeMu

	mu        sync.RWMutex     // protects the fields below
	authority *trust.Authority // nil if this node does not hold the CA's key
	replaced  *trust.Authority // the former authority, if it was replaced as compromised; it may only sign another replacement
	store     *trust.Store
	digest    trust.Digest    // cached store.Digest()
	recent    []*trust.Record // the most recently merged records, at most maxRecent
	merged    uint64          // total number of new records merged, including those no longer in recent
	accept    *tls.Config
	dial      map[string]*tls.Config // keyed by ALPN protocol
	changed   chan struct{}
}

// Open loads the security directory in the data directory dir, to which the caller must
// have exclusive access. It returns ErrNone if there is no identity.
func Open(dir string, clock trust.Clock) (*Vault, error) {
	v, err := read(filesOf(dir), clock)
	if err != nil {
		return nil, err
	}
	loose, err := v.files.restrictModes()
	if err != nil {
		return nil, err
	}
	v.warnings = append(loose, v.warnings...)
	if err := v.recoverSuccessor(); err != nil {
		return nil, err
	}
	return v, v.init()
}

// OpenReadOnly is like Open, for a directory that another process may be using. Neither
// OpenReadOnly nor the returned Vault writes to it.
func OpenReadOnly(dir string, clock trust.Clock) (*Vault, error) {
	v, err := read(filesOf(dir), clock)
	if err != nil {
		return nil, err
	}
	v.files = ""
	return v, v.init()
}

func read(f files, clock trust.Clock) (*Vault, error) {
	text, err := f.read(identityFile)
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, ErrNone
	}
	identity, err := trust.ParseIdentity(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(string(f), identityFile), err)
	}
	v := &Vault{files: f, clock: clock, store: trust.NewStore(identity.Authority())}
	v.identity.Store(identity)
	if v.first, err = f.marked(firstFile); err != nil {
		return nil, err
	}
	if identity.Kind == trust.Server {
		if err := v.readAuthority(); err != nil {
			return nil, err
		}
	}
	if text, err = f.read(recordsFile); err != nil {
		return nil, err
	}
	records, err := trust.ParseRecords(text)
	if err == nil {
		_, err = v.store.Merge(records...)
	}
	if proof, err := f.read(revokedFile); err == nil && proof != nil {
		r, err := trust.ParseRecord(proof)
		v.revoked = err == nil && v.store.Revokes(r, identity.ID)
	}
	if err != nil {
		// Not fatal: peers have all records and will send them again.
		v.warnings = append(v.warnings, fmt.Sprintf("%s: %v; the missing records will be fetched from other nodes", filepath.Join(string(f), recordsFile), err))
	}
	return v, nil
}

func (v *Vault) readAuthority() error {
	path := filepath.Join(string(v.files), authorityFile)
	text, err := v.files.read(authorityFile)
	if err != nil {
		return err
	}
	if text == nil {
		v.warnings = append(v.warnings, path+" is missing: this server cannot enroll nodes until the file is copied from another server")
		return nil
	}
	if v.authority, err = trust.ParseAuthority(text); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if own := v.ID().Cluster; v.authority.Cluster != own {
		return fmt.Errorf("%s: %w: it belongs to cluster %v, but this node belongs to %v", path, trust.ErrAuthority, v.authority.Cluster, own)
	}
	return nil
}

// Begin creates the CA of a new cluster and the identity of its first server. addr,
// unless it is zero, is added to the server's certificate.
func Begin(dir, name string, addr netip.Addr, clock trust.Clock) (*Vault, error) {
	authority, err := trust.NewAuthority(trust.ClusterID(rand.Uint32()), clock())
	if err != nil {
		return nil, err
	}
	return BeginWith(dir, authority, name, addr, clock)
}

// BeginWith is like Begin, but uses a CA that the caller has just created.
func BeginWith(dir string, authority *trust.Authority, name string, addr netip.Addr, clock trust.Clock) (*Vault, error) {
	return createServer(dir, authority, true, name, addr, clock)
}

// Found creates a server's key and certificate, signed by an existing CA. All servers
// that are given the same CA form one cluster. If the directory already has records
// that this CA signed, they are kept.
func Found(dir string, authority *trust.Authority, name string, addr netip.Addr, clock trust.Clock) (*Vault, error) {
	return createServer(dir, authority, false, name, addr, clock)
}

func createServer(dir string, authority *trust.Authority, first bool, name string, addr netip.Addr, clock trust.Clock) (*Vault, error) {
	text, err := filesOf(dir).read(recordsFile)
	if err != nil {
		return nil, err
	}
	store := trust.NewStore(authority.Certificate())
	if records, err := trust.ParseRecords(text); err == nil {
		_, _ = store.Merge(records...) // ignore the error: records of other CAs are meant to be dropped
	}
	terms := trust.Terms{Kind: trust.Server, Revocations: store.Revocations(trust.AboutNode, name), Addr: addr}
	identity, err := authority.Node(name, terms, clock())
	if err != nil {
		return nil, err
	}
	return create(dir, identity, authority, store, clock, first)
}

// Keep saves the result of an enrollment in dir, replacing any previous identity, and
// returns its Vault.
func Keep(dir string, w *join.Welcome, clock trust.Clock) (*Vault, error) {
	return create(dir, w.Identity, w.Authority, w.Store, clock, false)
}

func create(dir string, identity *trust.Identity, authority *trust.Authority, store *trust.Store, clock trust.Clock, first bool) (*Vault, error) {
	v := &Vault{files: filesOf(dir), clock: clock, first: first, authority: authority, store: store}
	v.identity.Store(identity)
	err := v.files.mark(firstFile, first)
	if err == nil {
		err = v.files.save(identity, authority, store.Records())
	}
	if err != nil {
		return nil, fmt.Errorf("save the node identity: %w", err)
	}
	return v, v.init()
}

// init computes the vault's derived state, such as its TLS configurations, for the
// first time. If the cluster has no key for UDP packets yet and this node is a server,
// init also creates the secret for that key. Other nodes receive the secret from a
// server.
func (v *Vault) init() error {
	v.changed = make(chan struct{})
	if err := v.refresh(); err != nil {
		return err
	}
	if _, err := v.Seal(nil, nil); v.authority == nil || err == nil {
		return nil
	}
	_, err := v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Change(a, trust.Statement{About: trust.AboutPackets}, v.Now())
	})
	return err
}

// refresh recomputes the digest, TLS configurations and packet key from the identity
// and records. v.mu must be held, unless v is not shared yet.
func (v *Vault) refresh() error {
	v.digest = v.store.Digest()
	if v.authority != nil && v.store.Replaced(v.authority.Hash) {
		v.authority, v.replaced = nil, v.authority // stop signing with a CA that was replaced as compromised
	}
	authorities, own := v.store.Authorities(), v.Identity()
	v.accept = own.Accept(authorities, v.clock)
	v.dial = map[string]*tls.Config{}
	for _, protocol := range []string{trust.Protocol, trust.JoinProtocol} {
		v.dial[protocol] = own.Dial(authorities, v.clock, protocol)
	}
	if err := v.packets.Rekey(v.store, v.clock()); !errors.Is(err, trust.ErrNoPacketKey) {
		return err
	}
	return nil
}

// Warnings returns the problems that Open repaired or tolerated, for display to the
// operator.
func (v *Vault) Warnings() []string { return v.warnings }

// First reports whether this node created the cluster, with Begin or BeginWith.
func (v *Vault) First() bool { return v.first }

// KeepProof saves r, the record that revokes this node, so that the node still knows
// after a restart that it was revoked. Write errors are ignored, because peers will
// send the record again.
func (v *Vault) KeepProof(r *trust.Record) { _ = v.files.write(revokedFile, r.AppendBinary(nil)) }

// Revoked reports whether this node is revoked, according to its records or to the
// revocation that KeepProof saved.
func (v *Vault) Revoked() bool { return v.revoked || v.Check(v.ID()) != nil }

// Identity returns the node's key and certificate chain.
func (v *Vault) Identity() *trust.Identity { return v.identity.Load() }

// ID returns the identity in the node's certificate.
func (v *Vault) ID() trust.ID { return v.Identity().ID }

// Now returns the time at which the node evaluates certificates and tokens; see
// [trust.Identity.Time].
func (v *Vault) Now() time.Time { return v.Identity().Time(v.clock()) }

// Issued returns when the node's certificate was issued.
func (v *Vault) Issued() time.Time { return v.Identity().Issued() }

// CheckClock returns an error that matches trust.ErrClock if the machine's clock is provably wrong.
func (v *Vault) CheckClock() error {
	if a := v.Authority(); a != nil {
		return a.CheckClock(v.clock())
	}
	return trust.CheckClock(v.clock())
}

// Authority returns the CA. It returns nil on a plain member, and on a server whose CA
// key is missing or was replaced as compromised.
func (v *Vault) Authority() *trust.Authority {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.authority
}

// Accept returns the current server-side TLS configuration of the mesh port. The caller
// must not modify it.
func (v *Vault) Accept() *tls.Config {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.accept
}

// Dial returns the current TLS configuration for dialing another node with
// trust.Protocol or trust.JoinProtocol. The caller must not modify it.
func (v *Vault) Dial(protocol string) *tls.Config {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.dial[protocol]
}

// Peer authenticates the remote node of a TLS connection; see [trust.Store.Peer].
func (v *Vault) Peer(state tls.ConnectionState) (peer trust.Peer, err error) {
	v.Trust(func(s *trust.Store) { peer, err = s.Peer(state) })
	return peer, err
}

// Check returns an error if a previously authenticated node is no longer trusted.
func (v *Vault) Check(id trust.ID) (err error) {
	v.Trust(func(s *trust.Store) { err = s.Check(id) })
	return err
}

// CheckPeer is like Check for an open connection; see [trust.Store.CheckPeer].
func (v *Vault) CheckPeer(p trust.Peer) (err error) {
	v.Trust(func(s *trust.Store) { err = s.CheckPeer(p) })
	return err
}

// Trust calls f with the record store, under a read lock. f must not modify or retain
// the store, and may call only Identity, ID and Now on v.
func (v *Vault) Trust(f func(*trust.Store)) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	f(v.store)
}

// Merge adds records and returns those that were new. They take effect immediately,
// even if the error reports that they could not be saved. Calling Merge without records
// retries a failed save.
func (v *Vault) Merge(records ...*trust.Record) (added []*trust.Record, err error) {
	v.writeMu.Lock()
	defer v.writeMu.Unlock()
	return v.merge(records, nil)
}

// merge is like Merge, but v.writeMu must be held. If the argument authority is not
// nil, that CA becomes the signing CA in the same step.
func (v *Vault) merge(records []*trust.Record, authority *trust.Authority) (added []*trust.Record, err error) {
	if len(records) > 0 {
		added, err = v.apply(records, authority)
		v.unsaved = v.unsaved || len(added) > 0
	}
	if !v.unsaved {
		return added, err
	}
	// Reading the store without mu is safe, because writeMu excludes other writers.
	if serr := v.files.write(recordsFile, trust.AppendRecords(nil, v.store.Records())); serr != nil {
		return added, errors.Join(err, fmt.Errorf("save the security records to disk: %w", serr))
	}
	v.unsaved = false
	return added, err
}

// apply is like merge, but saves nothing.
func (v *Vault) apply(records []*trust.Record, authority *trust.Authority) (added []*trust.Record, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	added, err = v.store.Merge(records...)
	if authority != nil {
		v.authority = authority
	}
	if len(added) > 0 {
		v.merged += uint64(len(added))
		v.recent = append(v.recent, added...)
		v.recent = slices.Clone(v.recent[max(0, len(v.recent)-maxRecent):])
		err = errors.Join(err, v.refresh())
		close(v.changed)
		v.changed = make(chan struct{})
	}
	return added, err
}

// Change calls f to sign a new record with the CA, and merges the result. It returns
// ErrNoAuthority if this node does not hold the CA's key.
//
// A record that cannot be saved has no effect, except for a revocation, which must not wait for a disk.
func (v *Vault) Change(f func(*trust.Store, *trust.Authority) (*trust.Record, error)) (*trust.Record, error) {
	v.writeMu.Lock()
	defer v.writeMu.Unlock()
	if v.authority == nil {
		return nil, ErrNoAuthority
	}
	r, err := f(v.store, v.authority)
	if err != nil {
		// f may have found nothing to do, because it repeats a change that could not be saved.
		if _, saveErr := v.merge(nil, nil); saveErr != nil {
			return nil, saveErr
		}
		return nil, err
	}
	if r.Revocations > v.store.Revocations(r.About, r.Name) {
		if _, err = v.merge([]*trust.Record{r}, nil); err != nil && v.unsaved {
			err = fmt.Errorf("the revocation is in effect, but this server would forget it at a restart: %w", err)
		}
		return r, err
	}
	if err := v.files.write(recordsFile, trust.AppendRecords(nil, append(slices.Clone(v.store.Records()), r))); err != nil {
		return nil, fmt.Errorf("nothing was changed, because this server cannot save the security records: %w", err)
	}
	v.unsaved = false
	_, err = v.apply([]*trust.Record{r}, nil)
	return r, err
}

// Renew installs a renewed certificate for this node, and merges the records that came
// with it.
func (v *Vault) Renew(w *join.Welcome) error {
	if _, err := v.Merge(w.Store.Records()...); err != nil {
		return err
	}
	if w.Identity.ID != v.ID() {
		return fmt.Errorf("%w: the new certificate is for %v, which is not this node's identity", trust.ErrIdentity, w.Identity.ID)
	}
	return v.replace(w.Identity, w.Authority)
}

// Sign issues and installs a new certificate for this server, with addr as its IP
// address. On a plain member, which must renew through a server, it returns
// ErrNoAuthority.
func (v *Vault) Sign(addr netip.Addr) error { return v.SignFor(addr, v.Identity().Terms().Names) }

// SignFor is like Sign, but also replaces the additional host names of the certificate.
func (v *Vault) SignFor(addr netip.Addr, names []string) error {
	authority, own := v.Authority(), v.Identity()
	if authority == nil {
		return ErrNoAuthority
	}
	terms := own.Terms()
	terms.Addr, terms.Names = addr, names
	next, err := authority.Node(own.Name, terms, v.Now())
	if err != nil {
		return err
	}
	return v.replace(next, nil)
}

// replace saves and installs a new identity for this node. If the argument authority is
// not nil, it is the CA that issued the identity, and is saved and installed too.
func (v *Vault) replace(next *trust.Identity, authority *trust.Authority) error {
	v.writeMu.Lock()
	defer v.writeMu.Unlock()
	store := v.store
	if !next.Authority().Equal(v.Identity().Authority()) {
		store = trust.NewStore(next.Authority())
		_, _ = store.Merge(v.store.Records()...) // ignore the error: records of a retired CA are meant to be dropped
	}
	if err := v.files.save(next, authority, store.Records()); err != nil {
		return fmt.Errorf("save the new certificate: %w", err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.identity.Store(next)
	v.store = store
	if authority != nil {
		v.authority = authority
	}
	return v.refresh()
}

// Digest returns a hash of all records. Nodes with equal records have equal digests.
func (v *Vault) Digest() trust.Digest {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.digest
}

// News returns the records that were merged after the first n, for pushing to a peer.
// total is the number of records merged so far; pass it as n in the next call. Only
// recent records are retained, and complete is false if some of the requested ones are
// gone. The caller must not modify the slice.
func (v *Vault) News(n uint64) (added []*trust.Record, total uint64, complete bool) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	since := min(v.merged-min(n, v.merged), uint64(len(v.recent)))
	return v.recent[uint64(len(v.recent))-since:], v.merged, v.merged-since <= n
}

// Changed returns a channel that is closed when the records next change. To avoid
// missing a change, call Changed before reading the records.
func (v *Vault) Changed() <-chan struct{} {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.changed
}

// Seal encrypts packet for the other nodes of the cluster and appends the result to b.
func (v *Vault) Seal(b, packet []byte) ([]byte, error) { return v.packets.Seal(b, packet) }

// Open decrypts a packet from another node and appends the plaintext to b; see
// [trust.Packets.Open].
func (v *Vault) Open(b, sealed []byte) ([]byte, error) { return v.packets.Open(b, sealed, v.clock()) }

// SetMembers sets the cluster's size; see [trust.Packets.SetMembers].
func (v *Vault) SetMembers(n int) { v.packets.SetMembers(n) }
