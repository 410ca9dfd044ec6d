package peers

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// registeredTTL is how long a result of Registered is cached. Every write that waits for
// acknowledgements calls it.
const registeredTTL = 100 * time.Millisecond

// A registeredCache caches the results of Registered. The zero value is ready to use.
type registeredCache struct {
	mu      sync.Mutex                 // protects entries
	entries map[string]registeredEntry // by keyspace name
}

type registeredEntry struct {
	names    []string // sorted and immutable
	complete bool
	computed time.Time
}

// Registered returns the sorted names of the nodes whose acknowledgement a write to the
// keyspace may have to wait for. The list includes this node, and includes failed nodes
// until they leave or are reaped. Registered implements keyspace.Env.Members.
//
// The result complete is false until the directory has synced with a peer. Until then,
// the list may lack nodes that this node has never seen or that joined while it was
// down. The exception is a node that has no seeds and remembers no other node: it is
// known to be alone.
func (d *Directory) Registered(keyspace string) (names []string, complete bool) {
	c := &d.registered
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[keyspace]; ok && time.Since(e.computed) < registeredTTL {
		return e.names, e.complete
	}
	e := registeredEntry{computed: time.Now()}
	e.names = d.computeRegistered(keyspace)
	e.complete = d.cfg.Keyspace.Synced() || !d.cfg.HasSeeds && len(e.names) == 1
	if c.entries == nil || len(c.entries) > system.MaxKeyspaces { // bound the cache, which would otherwise keep removed keyspaces forever
		c.entries = make(map[string]registeredEntry)
	}
	c.entries[keyspace] = e
	return e.names, e.complete
}

// computeRegistered returns the nodes that replicate a keyspace according to any of
// three sources: the announcements of linked peers, the cached records, and the entries
// stored in the keyspace _members.
//
// No single source is complete. For example, a restarting member briefly has no entry,
// and a node that has just started knows only the entries on its disk. Taking the union
// is safe: an extra node only makes a write wait longer, whereas a missing node would
// let the write be acknowledged too early.
func (d *Directory) computeRegistered(keyspace string) []string {
	announced := d.announced(keyspace)
	status := make(map[string]mesh.Status)
	for _, m := range d.cfg.Members() {
		if m.Inc != 0 {
			status[m.Name] = m.Status
		}
	}
	members := map[string]bool{d.cfg.Name: true}
	consider := func(member string, r *Record) {
		holds, known := announced[member]
		if !known {
			holds = holdings.IsSystem(keyspace) || r.Holds(keyspace)
		}
		if holds {
			members[member] = true
		}
	}
	d.records.Range(func(member string, r *Record) bool {
		if s, listed := status[member]; listed && s != mesh.StatusLeft {
			consider(member, r)
		}
		return true
	})
	d.cfg.Keyspace.EachCell(func(member string, value []byte, owner crdt.OwnerState) {
		var r Record
		if s, listed := status[member]; members[member] || listed && s == mesh.StatusLeft || !listed && owner == crdt.OwnerClosed {
			return
		}
		if json.Unmarshal(value, &r) == nil { // a malformed record is skipped here; Directory.Run counts it
			consider(member, &r)
		}
	})
	for member := range announced {
		consider(member, new(Record))
	}
	return slices.Sorted(maps.Keys(members))
}
