// Package placements tracks which keyspace names are strong, and which servers hold them.
//
// Servers publish each entry of the placement table in an eventual system keyspace, so every
// node learns of it by gossip. A [Cache] holds the newest entry for each name. Eventual and
// strong keyspaces share one namespace, so the components for both depend on the Cache.
//
// Entries of several placement tables can meet in one cluster. The Cache holds those of one
// table, and package strongspace decides which.
package placements

import (
	"iter"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/puzpuzpuz/xsync/v4"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/container/syncmap"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
)

// maxTables limits the size of Cache.systems.
const maxTables = 8

// A Cache holds a node's placement entries. It is safe for concurrent use. Exists and Entry take
// no lock.
type Cache struct {
	published   *keyspace.Keyspace
	directory   *peers.Directory
	drops       *report.Drops
	subscribers []func(Change)

	entries syncmap.Map[string, host.Entry] // by keyspace name; includes removed keyspaces
	id      atomic.Pointer[string]          // of the chosen placement table; nil until the first entry or Switch

	foreign     atomic.Bool // see SawForeign
	foreignSeen chan struct{}

	mu      sync.Mutex                 // protects the fields below
	systems map[string]host.Entry      // see Systems
	floors  map[string]placement.Floor // the highest floor in any placement table, by keyspace
}

// Load returns a cache of the entries in published, the system keyspace in which they are gossiped.
// The cache reports the servers of each keyspace to the directory.
func Load(published *keyspace.Keyspace, directory *peers.Directory, drops *report.Drops) *Cache {
	c := &Cache{
		published: published, directory: directory, drops: drops,
		entries: syncmap.New[string, host.Entry](), foreignSeen: make(chan struct{}, 1),
		floors: make(map[string]placement.Floor),
	}
	c.Recall()
	return c
}

// A Change reports that the entry of a keyspace may have been replaced or forgotten.
type Change struct {
	Name string
	New  *host.Entry // nil unless the cache has stored an entry
	Old  host.Entry  // the entry that New has replaced; zero if there was none
}

// Subscribe calls f after each change. It must be called before the node runs.
func (c *Cache) Subscribe(f func(Change)) { c.subscribers = append(c.subscribers, f) }

func (c *Cache) notify(change Change) {
	for _, f := range c.subscribers {
		f(change)
	}
}

// Learn caches e, the placement entry of one strong keyspace, and reports whether it
// was new. It ignores e if the node knows a newer entry, or if e belongs to a placement
// table that this node does not use.
func (c *Cache) Learn(e host.Entry) (isNew bool) {
	name := e.Keyspace.Name
	change := Change{Name: name}
	c.entries.Compute(name, func(old host.Entry, ok bool) (host.Entry, xsync.ComputeOp) {
		if !c.Admit(e) || ok && old.Cluster == e.Cluster && !e.After(old) {
			return old, xsync.CancelOp
		}
		change.Old, change.New = old, &e
		if e.Keyspace.Removed {
			c.directory.Unplace(name)
		} else {
			c.directory.Place(name, serversOf(e))
		}
		return e, xsync.UpdateOp
	})
	c.notify(change)
	return change.New != nil
}

// Entry returns the cached placement entry of a keyspace, which may be marked as removed.
func (c *Cache) Entry(name string) (host.Entry, bool) { return c.entries.Load(name) }

// Entries iterates over the cached placement entries by name, including those of
// removed keyspaces.
func (c *Cache) Entries() iter.Seq2[string, host.Entry] { return c.entries.Range }

// HasEntries reports whether the node knows any placement entry.
func (c *Cache) HasEntries() bool { return c.entries.Size() > 0 }

// Exists reports whether a strong keyspace with that name exists.
func (c *Cache) Exists(name string) bool {
	e, ok := c.entries.Load(name)
	return ok && !e.Keyspace.Removed
}

// Servers returns the names of the servers that have a replica of the keyspace.
func (c *Cache) Servers(name string) []string {
	e, _ := c.entries.Load(name)
	return serversOf(e)
}

func serversOf(e host.Entry) (servers []string) {
	for _, r := range e.Keyspace.Members {
		servers = append(servers, r.Server)
	}
	return servers
}

// PlacementID returns the ID of the placement table that this node has chosen, or "" if
// it knows none.
func (c *Cache) PlacementID() string {
	if id := c.id.Load(); id != nil {
		return *id
	}
	return ""
}

// Admit records that e was seen, and reports whether it is from the chosen placement
// table. A node that has not chosen yet chooses the table of e.
func (c *Cache) Admit(e host.Entry) bool {
	c.id.CompareAndSwap(nil, &e.Cluster)
	c.mu.Lock()
	c.noteFloor(&e.Keyspace)
	if e.Keyspace.Name == host.System {
		if had, ok := c.systems[e.Cluster]; e.After(had) {
			if !ok && len(c.systems) >= maxTables || c.systems == nil {
				c.systems = make(map[string]host.Entry) // placement tables that still exist will publish their entry again
			}
			c.systems[e.Cluster] = e
		}
	}
	c.mu.Unlock()
	if e.Cluster != c.PlacementID() {
		c.foreign.Store(true)
		wait.Notify(c.foreignSeen)
		return false
	}
	return true
}

// Systems returns each known placement table's entry for its own Raft group, by table ID.
func (c *Cache) Systems() map[string]host.Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.systems)
}

// SawForeign reports whether an entry of another placement table was seen since ResetForeign.
func (c *Cache) SawForeign() bool { return c.foreign.Load() }

// ResetForeign makes SawForeign false.
func (c *Cache) ResetForeign() { c.foreign.Store(false) }

// ForeignSeen returns a channel that receives a value after an entry of another table was seen.
func (c *Cache) ForeignSeen() <-chan struct{} { return c.foreignSeen }

// Switch replaces the cached entries with those of another placement table. It returns the names
// that belong to no strong keyspace in that table.
func (c *Cache) Switch(id string) (gone []string) {
	c.id.Store(&id)
	c.Recall() // load the new entries first, so that a keyspace in both placement tables never appears to be missing
	for name := range c.Entries() {
		c.entries.Compute(name, func(e host.Entry, ok bool) (host.Entry, xsync.ComputeOp) {
			if ok && e.Cluster != id {
				c.directory.Unplace(name)
				return e, xsync.DeleteOp
			}
			return e, xsync.CancelOp
		})
		c.notify(Change{Name: name})
		if !c.Exists(name) {
			gone = append(gone, name)
		}
	}
	return gone
}
