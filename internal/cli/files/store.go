// Package files implements "meshkv files": it publishes a directory in an eventual keyspace
// ([Store.Publish]), and keeps a host's copy of it current ([Sync]).
//
// The package uses only the public client API. Package plan has the stored format and the
// decisions, and package livedir the switch of a local directory.
package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// An Address names a published directory.
type Address struct{ Keyspace, Name string }

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// ParseAddress parses KS/NAME. Its errors are usage errors.
func ParseAddress(text string) (Address, error) {
	keyspace, name, _ := strings.Cut(text, "/")
	if !validName.MatchString(name) {
		return Address{}, usererr.Usagef("%q is not KS/NAME, such as deploy/nginx: NAME has 1 to 63 of A-Z a-z 0-9 . _ -, and begins with a letter or digit", text)
	}
	return Address{keyspace, name}, keypath.CheckKeyspace(keyspace)
}

func (a Address) String() string { return a.Keyspace + "/" + a.Name }

// root is the common prefix of the keys of all directories in a keyspace.
const root = managed.FilesPrefix

// The keys of a directory. docs/design/files.md describes their values.
func (a Address) prefix() string              { return root + a.Name + "/" }
func (a Address) pushKey(id string) string    { return a.prefix() + "pushes/" + id }
func (a Address) chunkKey(h plan.Hash) string { return a.prefix() + managed.FilesChunks + string(h) }
func (a Address) erasuresPrefix() string      { return a.prefix() + "erasures/" }
func (a Address) erasureKey(path string) string {
	return a.erasuresPrefix() + string(plan.Sum([]byte(path)))
}
func (a Address) hostsPrefix() string          { return a.prefix() + "hosts/" }
func (a Address) reportKey(host string) string { return a.hostsPrefix() + host + "/report" }
func (a Address) onlineKey(host string) string { return a.hostsPrefix() + host + "/online" }

// errMissingChunk means that the node has no intact copy of a chunk.
var errMissingChunk = errors.New("some of its data has not arrived or was deleted")

// A Cluster is what a [Store] needs of a [client.Client].
type Cluster interface {
	client.Cluster
	Services() client.ServiceCatalog
}

// A Store is a published directory, as one node sees it.
type Store struct {
	addr     Address
	cluster  client.Cluster
	ks       client.Keyspace
	services client.ServiceCatalog
	node     string
	nodeID   string
	// timeout limits each call to the node.
	timeout time.Duration
}

// Open returns the store of a directory, which need not exist yet. timeout limits each call
// to the node, and must be positive.
func Open(ctx context.Context, c Cluster, addr Address, timeout time.Duration) (*Store, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	keyspaces, err := c.Keyspaces(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(keyspaces, func(k client.KeyspaceInfo) bool {
		return k.Name == addr.Keyspace && k.Mode == string(client.ModeStrong)
	}) {
		return nil, usererr.Usagef("keyspace %s is strong, but files need an eventual keyspace; choose another name", addr.Keyspace)
	}
	ks, err := c.Keyspace(ctx, addr.Keyspace)
	return &Store{addr: addr, cluster: c, ks: ks, nodeID: status.NodeID, services: c.Services(), node: status.Name, timeout: timeout}, err
}

// A Snapshot holds the records of a directory.
type Snapshot struct {
	Pushes plan.History
	Hosts  []plan.Host // sorted by name
	// Departed has the hosts whose nodes have left the cluster. Hosts omits them.
	Departed []plan.Host
	Erasures []plan.Erasure
	recorded []plan.Erasure // those with records of their own
	// Unreadable describes a record that this version cannot decode, if there is one.
	Unreadable error
}

// Snapshot reads the pushes, the erasures and the reports.
func (s *Store) Snapshot(ctx context.Context) (snap Snapshot, err error) {
	pushes, err := s.list(ctx, s.addr.pushKey(""), nil)
	if err != nil {
		return snap, err
	}
	hosts, err := s.list(ctx, s.addr.hostsPrefix(), nil)
	if err != nil {
		return snap, err
	}
	erasures, err := s.list(ctx, s.addr.erasuresPrefix(), nil)
	if err != nil {
		return snap, err
	}
	snap.Pushes, snap.Unreadable = s.decodePushes(slices.Values(pushes))
	snap.recorded, err = s.decodeErasures(slices.Values(erasures))
	snap.Erasures, snap.Unreadable = snap.Pushes.Erasures(snap.recorded), cmp.Or(snap.Unreadable, err)
	snap.Hosts, snap.Departed, err = s.splitDeparted(ctx, s.decodeHosts(slices.Values(hosts)))
	return snap, err
}

// reports returns all hosts. That of a departed one still shows which push has worked.
func (snap Snapshot) reports() []plan.Host { return slices.Concat(snap.Hosts, snap.Departed) }

func (s *Store) decodePushes(entries iter.Seq[client.Entry]) (h plan.History, unreadable error) {
	for e := range entries {
		p, err := plan.DecodePush(e.Value)
		if err == nil && e.Key != s.addr.pushKey(p.ID) {
			err = errors.New("the record belongs to another key")
		}
		if err != nil {
			unreadable = fmt.Errorf("cannot read %s/%s: %w", s.addr.Keyspace, e.Key, err)
			continue
		}
		h = append(h, p)
	}
	return plan.Merge(h), unreadable
}

func (s *Store) decodeErasures(entries iter.Seq[client.Entry]) (all []plan.Erasure, unreadable error) {
	for e := range entries {
		if erasure, err := plan.DecodeErasure(e.Value); err != nil {
			unreadable = fmt.Errorf("cannot read %s/%s: %w", s.addr.Keyspace, e.Key, err)
		} else {
			all = append(all, erasure)
		}
	}
	return all, unreadable
}

// decodeHosts expects the entries in key order, in which the keys of a host are adjacent.
func (s *Store) decodeHosts(entries iter.Seq[client.Entry]) (hosts []plan.Host) {
	for e := range entries {
		name, _, _ := strings.Cut(strings.TrimPrefix(e.Key, s.addr.hostsPrefix()), "/")
		if len(hosts) == 0 || hosts[len(hosts)-1].Name != name {
			hosts = append(hosts, plan.Host{Name: name})
		}
		switch h := &hosts[len(hosts)-1]; e.Key {
		case s.addr.onlineKey(name):
			h.Online = true
		case s.addr.reportKey(name):
			h.Origin = e.Origin
			var err error
			if h.Report, err = plan.DecodeReport(e.Value); err != nil {
				h.Report = plan.Report{Warning: "cannot read the report: " + err.Error()}
			}
		}
	}
	slices.SortFunc(hosts, func(a, b plan.Host) int { return strings.Compare(a.Name, b.Name) })
	return hosts
}

// fetch adds to chunks those of the given chunks that it lacks.
func (s *Store) fetch(ctx context.Context, chunks plan.Chunks, hashes []plan.Hash) error {
	for _, h := range hashes {
		if chunks[h] == nil {
			data, err := s.getChunk(ctx, h)
			if err != nil {
				return err
			}
			chunks[h] = data
		}
	}
	return nil
}

// fetchIndex returns the index of a push, and adds the index's own chunks to chunks.
func (s *Store) fetchIndex(ctx context.Context, chunks plan.Chunks, p plan.Push) (plan.Index, error) {
	if err := s.fetch(ctx, chunks, p.Index); err != nil {
		return plan.Index{}, err
	}
	return plan.DecodeIndex(chunks.Join(p.Index))
}

func (s *Store) getChunk(ctx context.Context, h plan.Hash) ([]byte, error) {
	e, err := s.get(ctx, s.addr.chunkKey(h))
	if errors.Is(err, client.ErrNotFound) || err == nil && plan.Sum(e.Value) != h {
		return nil, errMissingChunk
	}
	return e.Value, err
}

// restore writes those of the chunks that the node lacks or has a damaged copy of, and
// returns their number.
func (s *Store) restore(ctx context.Context, chunks plan.Chunks) (restored int, err error) {
	for h, data := range chunks {
		if _, err = s.getChunk(ctx, h); errors.Is(err, errMissingChunk) {
			err = s.put(ctx, s.addr.chunkKey(h), data, nil)
			restored++
		}
		if err != nil {
			return restored, err
		}
	}
	return restored, nil
}

// storedChunks returns the chunks that the node has, with the times of their writes.
func (s *Store) storedChunks(ctx context.Context) (map[plan.Hash]time.Time, error) {
	prefix := s.addr.chunkKey("")
	entries, err := s.list(ctx, prefix, &client.ListOptions{KeysOnly: true})
	stored := make(map[plan.Hash]time.Time, len(entries))
	for _, e := range entries {
		if h := plan.Hash(strings.TrimPrefix(e.Key, prefix)); h.Valid() {
			stored[h] = e.Modified
		}
	}
	return stored, err
}

func (s *Store) list(ctx context.Context, prefix string, o *client.ListOptions) (entries []client.Entry, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for e, err := range s.ks.List(ctx, prefix, o) {
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func (s *Store) get(ctx context.Context, key string) (client.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return s.ks.Get(ctx, key, nil)
}

func (s *Store) put(ctx context.Context, key string, value []byte, o *client.PutOptions) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	_, err := s.ks.Put(ctx, key, value, o)
	return err
}

func (s *Store) putPush(ctx context.Context, p plan.Push) error {
	return s.put(ctx, s.addr.pushKey(p.ID), p.Encode(), &client.PutOptions{Durable: true})
}

func (s *Store) delete(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	_, err := s.ks.Delete(ctx, key, nil)
	return err
}
