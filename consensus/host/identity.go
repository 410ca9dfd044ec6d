package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/iomutex"
)

// ErrIdentity means that the identity file cannot be read or written, or does not match
// the configuration, for example because the directory belongs to another server.
var ErrIdentity = errors.New("server identity")

// identity manages the identity file, server.json. The file holds the server's disk ID,
// a random ID of its data directory, and other state that must be kept with the Raft
// logs. A server that loses the file gets a new disk ID, so all Raft groups treat it as
// a new member. An identity is safe for concurrent use.
type identity struct {
	path string

	writing iomutex.Mutex // serializes update; acquired before mu
	mu      sync.Mutex    // protects file; never held during disk I/O
	// file is the current contents. Its maps and slices are immutable; update replaces
	// them with copies.
	file identityFile
}

// File names within Config.Dir.
const (
	identityName = "server.json"
	groupsDir    = "groups" // holds a snapshot directory for each replica
)

// identityFormat is the format of the identity file. Versions before 0.5 write no number, and
// ignore it.
const identityFormat = 1

// identityFile is the JSON contents of the identity file.
type identityFile struct {
	Format int    `json:"format"`
	Name   string `json:"name"`
	Disk   string `json:"disk"`
	// Cluster is the ID of the cluster's placement table. It is empty until this server
	// has created or joined one.
	Cluster string `json:"cluster,omitempty"`
	// Joined is when this server joined the placement table, in Unix milliseconds. It
	// is 0 if the server joined while running an earlier version of meshkv. See
	// Host.Catalog.
	Joined int64 `json:"joined,omitempty"`
	// Restored is the result of Host.LastRestore, in Unix milliseconds.
	Restored int64 `json:"restored,omitempty"`
	// Yielded is when this server, then alone in its own placement table, was last
	// started to join other nodes, in Unix milliseconds. Host.LastRestore ignores
	// earlier restores.
	Yielded int64 `json:"yielded,omitempty"`
	// Leaving is set while this server is draining because it is leaving the cluster,
	// rather than because an operator drained it. See Host.SetLeaving.
	Leaving bool `json:"leaving,omitempty"`
	// Replaced is set once the placement table has refused this disk; see ErrReplaced.
	Replaced bool `json:"replaced,omitempty"`
	// System is the newest entry that this server has seen for the system group.
	System *Entry `json:"system,omitempty"`
	// Left lists the groups whose local replica was removed. This server never
	// bootstraps them again.
	Left []string `json:"left,omitempty"`
	// Ended records when each local replica was confirmed to have been removed from its
	// Raft group, by store name. The replica's files are deleted after keepRemoved,
	// unless it is added to the group again first.
	Ended map[string]time.Time `json:"ended,omitempty"`
	// Stores maps the name of each store to the ID of its Raft group. A store is the
	// Raft log and snapshots of one replica.
	Stores map[string]string `json:"stores,omitempty"`
	// Logs is true for each store whose Raft log must exist, and false while the store
	// is being deleted. Earlier versions of meshkv do not write this field.
	Logs map[string]bool `json:"logs,omitempty"`
	// Entries holds the last placement entry that this server acted on, by keyspace.
	// Older entries, which reappear through gossip or when the placement table's log is
	// replayed, are ignored.
	Entries map[string]Entry `json:"entries,omitempty"`
	// Recoveries holds, by store name, the recoveries that this server has performed
	// but that the placement table may not have recorded yet.
	Recoveries map[string]recovery `json:"recoveries,omitempty"`
	// LogStore is the kind of log store that holds the Raft logs.
	LogStore logstore.Kind `json:"log_store"`
	// Bootstrap is the encoded placement.Promise: the set of servers with which this
	// server has agreed to create the placement table. It is empty if there is no such
	// agreement.
	Bootstrap json.RawMessage `json:"bootstrap,omitempty"`
}

func (f identityFile) clone() identityFile {
	f.Left, f.Logs = slices.Clone(f.Left), cloneMap(f.Logs)
	f.Stores, f.Ended, f.Entries, f.Recoveries = cloneMap(f.Stores), cloneMap(f.Ended), cloneMap(f.Entries), cloneMap(f.Recoveries)
	return f
}

// cloneMap is like maps.Clone, but returns an empty map for nil.
func cloneMap[V any](m map[string]V) map[string]V {
	c := make(map[string]V, len(m))
	maps.Copy(c, m)
	return c
}

// maxLeft is the maximum length of identityFile.Left. The oldest groups are dropped,
// because their entries were superseded long ago.
const maxLeft = 4096

// openIdentity reads the identity file in dir. If there is none, it creates one with a
// new disk ID.
func openIdentity(dir, name string) (*identity, error) {
	id := &identity{path: filepath.Join(dir, identityName)}
	b, err := os.ReadFile(id.path)
	if errors.Is(err, fs.ErrNotExist) {
		id.file = identityFile{Name: name, Disk: fmt.Sprintf("%016x", rand.Uint64())}
		return id, id.update(func(*identityFile) {})
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	err = json.Unmarshal(b, &id.file)
	if id.file.Format > identityFormat {
		return nil, fmt.Errorf("%w: the file %s has format %d, which a newer version of meshkv wrote; upgrade meshkv", ErrIdentity, id.path, id.file.Format)
	}
	if err != nil || id.file.Disk == "" {
		return nil, fmt.Errorf("%w: the file %s is damaged. Move the directory %s aside and restart the server, which then rejoins under a new disk ID with no data. If it is the only server, first try to restore the file", ErrIdentity, id.path, dir)
	}
	if id.file.Name != name {
		return nil, fmt.Errorf("%w: the directory belongs to server %s, not %s; restore the node's former name, or use another directory", ErrIdentity, id.file.Name, name)
	}
	return id, nil
}

// get returns the current contents. The caller must not modify its maps or slices.
func (id *identity) get() identityFile {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.file
}

// update applies f to a copy of the contents and writes it to disk. Readers see the
// change only after the write has succeeded.
func (id *identity) update(f func(*identityFile)) error {
	id.writing.Lock()
	defer id.writing.Unlock()
	next := id.get().clone()
	f(&next)
	next.Format = identityFormat
	b, err := json.MarshalIndent(next, "", "  ")
	if err == nil {
		err = durable.ReplaceFile(id.path, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.file = next
	return nil
}

// markLeft records that this server no longer has a replica of group.
func (id *identity) markLeft(group string) error {
	if id.hasLeft(group) {
		return nil
	}
	return id.update(func(f *identityFile) {
		f.Left = append(f.Left, group)
		f.Left = f.Left[max(0, len(f.Left)-maxLeft):]
	})
}

func (id *identity) hasLeft(group string) bool { return slices.Contains(id.get().Left, group) }

// recordEntry persists e as the entry that this server acts on, unless a later one is
// already recorded.
func (id *identity) recordEntry(e Entry) error {
	if id.get().Entries[e.Keyspace.Name].Revision >= e.Revision {
		return nil
	}
	return id.update(func(f *identityFile) { f.Entries[e.Keyspace.Name] = e })
}

// recordRecovery persists a recovery in progress, and assigns the replica's files (its
// store) to the new group ID.
func (id *identity) recordRecovery(store, group string, r recovery) error {
	return id.update(func(f *identityFile) { f.Stores[store], f.Recoveries[store] = group, r })
}

// clearRecovery deletes the local record of a recovery, once the placement table has
// recorded that recovery.
func (id *identity) clearRecovery(store string) error {
	if _, ok := id.get().Recoveries[store]; !ok {
		return nil
	}
	return id.update(func(f *identityFile) { delete(f.Recoveries, store) })
}

// storeGroup returns the ID of the Raft group whose log and snapshots are kept under
// the name store, or "" if there is none.
func (id *identity) storeGroup(store string) string { return id.get().Stores[store] }

// setStoreGroup records that a Raft log named store exists and belongs to the given
// group. An empty group records that the log was deleted.
func (id *identity) setStoreGroup(store, group string) error {
	if id.storeGroup(store) == group {
		return nil
	}
	return id.update(func(f *identityFile) {
		f.Stores[store], f.Logs[store] = group, true
		if group == "" {
			delete(f.Stores, store)
			delete(f.Logs, store)
			delete(f.Ended, store)
		}
	})
}

// requireLog records whether the Raft log named store must exist at the next start.
func (id *identity) requireLog(store string, required bool) error {
	if was, recorded := id.get().Logs[store]; recorded && was == required {
		return nil
	}
	return id.update(func(f *identityFile) { f.Logs[store] = required })
}

// markRemoved records when the Raft group confirmed the removal of the local replica
// named store.
func (id *identity) markRemoved(store string, since time.Time) error {
	return id.update(func(f *identityFile) { f.Ended[store] = since })
}

// clearRemoved undoes markRemoved, for a replica that was added to its group again.
func (id *identity) clearRemoved(store string) error {
	if _, removed := id.get().Ended[store]; !removed {
		return nil
	}
	return id.update(func(f *identityFile) { delete(f.Ended, store) })
}

// server returns this server's record for the placement table.
func (id *identity) server(zone string) placement.Server {
	f := id.get()
	return placement.Server{Name: f.Name, Disk: f.Disk, Zone: zone}
}
