package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/container/syncmap"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// ServerRole is the role of the nodes that can host replicas of strong keyspaces.
const ServerRole = "server"

// A Record is what a node publishes about itself.
type Record struct {
	Inc   string   `json:"inc"`                   // incarnation, in hex
	Next  crdt.Inc `json:"next,omitempty,string"` // set while the node announces a renewal
	Addr  string   `json:"addr"`                  // mesh address
	API   string   `json:"api,omitempty"`         // API address
	Zone  string   `json:"zone,omitempty"`
	Roles []string `json:"roles,omitempty"`
	// Keyspaces lists the keyspaces that the node replicates; "*" means all of them.
	Keyspaces []string `json:"keyspaces"`
	// Without lists the keyspaces that the node has left. It overrides Keyspaces.
	Without []string `json:"without,omitempty"`
	// Placement is nil unless the node is a server. Earlier versions do not send it.
	Placement *PlacementClaim `json:"catalog,omitempty"`
	// Level is the node's protocol level. Version 0.2 and earlier do not send it.
	Level int `json:"level,omitempty"`
	// Seniority is when the node first started with its disk, in Unix milliseconds. It is 0 if
	// the node cannot keep history.
	Seniority int64 `json:"seniority,omitempty"`
}

// A PlacementClaim identifies the placement table to which a server belongs. A cluster
// should have only one table, so nodes compare the claims of all servers to detect a
// second one.
type PlacementClaim struct {
	ID     string `json:"id,omitempty"`
	Joined int64  `json:"joined,omitempty"` // when the server joined the placement table, in Unix milliseconds
	// Restored is when a keyspace of the placement table was last restored or
	// recovered, in Unix milliseconds. It is 0 if none ever was, and in an unsecured
	// cluster.
	Restored int64 `json:"restored,omitempty"`
	// Cluster is the server's cluster ID when it made the claim, or "" if it knew none.
	Cluster string `json:"cluster,omitempty"`
}

// SetKeyspaces sets Keyspaces and Without from w.
func (r *Record) SetKeyspaces(w holdings.Wishes) {
	r.Keyspaces, r.Without = w.Names, w.Without
	if w.All {
		r.Keyspaces = []string{holdings.Every}
	}
}

// Holds reports whether the node is configured to replicate the keyspace.
func (r *Record) Holds(keyspace string) bool {
	w := holdings.Wishes{All: slices.Contains(r.Keyspaces, holdings.Every), Names: r.Keyspaces, Without: r.Without}
	return w.Want(keyspace)
}

// DirectoryConfig holds the dependencies of a [Directory].
type DirectoryConfig struct {
	Name     string             // this node's name
	HasSeeds bool               // whether this node was given addresses to join
	Keyspace *keyspace.Keyspace // the system keyspace _members
	Links    *Table
	Drops    *report.Drops

	// Members returns the SWIM membership, including this node, in a new slice.
	Members func() []mesh.Member
	// Member returns one element of Members.
	Member func(name string) (mesh.Member, bool)
	// Self returns this node's current record.
	Self func() Record
	// OnRecord is called for each record that is added or changed.
	OnRecord func(*Record)
	// StrongHolders returns the other nodes that replicate a strong keyspace, or its
	// read-only replica (mirror). It reports false if the name refers to neither.
	StrongHolders func(keyspace string) ([]mesh.Member, bool)
	// StrongServers returns the servers with a Raft replica of the named keyspace, or
	// nothing if there is no such strong keyspace.
	StrongServers func(keyspace string) []string
}

// A Directory is a node's view of the member directory. It is safe for concurrent use.
type Directory struct {
	cfg        DirectoryConfig
	records    syncmap.Map[string, *Record] // by node name; the records are immutable
	version    atomic.Uint64                // incremented after each change of records
	registered registeredCache
}

// NewDirectory returns a directory that has no records until Run is called.
func NewDirectory(cfg DirectoryConfig) *Directory {
	return &Directory{cfg: cfg, records: syncmap.New[string, *Record]()}
}

// Run keeps the records up to date until ctx is done.
func (d *Directory) Run(ctx context.Context) {
	system.Watch(ctx, d.cfg.Keyspace, func(ev client.Event) {
		if ev.Type != client.EventPut {
			return // a failed node keeps its replicas, so only Forget removes a record
		}
		r := new(Record)
		if err := json.Unmarshal(ev.Entry.Value, r); err != nil {
			d.cfg.Drops.Add("directory_malformed")
			return
		}
		slices.Sort(r.Keyspaces)
		slices.Sort(r.Without)
		d.records.Store(ev.Entry.Key, r)
		d.version.Add(1)
		d.cfg.OnRecord(r)
	})
}

// Register publishes this node's record. The record is an ephemeral key: it is hidden
// while the node counts as failed, and deleted once this run of the node has ended
// permanently.
func (d *Directory) Register(ctx context.Context) error { return d.Announce(ctx, 0) }

// Announce is like Register, and also names the incarnation to which this node is about to switch.
func (d *Directory) Announce(ctx context.Context, next crdt.Inc) error {
	r := d.cfg.Self()
	r.Next = next
	if err := system.PutJSON(ctx, d.cfg.Keyspace, d.cfg.Name, r, &client.PutOptions{Ephemeral: true}); err != nil {
		return fmt.Errorf("register this node in the member directory: %w", err)
	}
	return nil
}

// Record returns the latest record of the named node. The caller must not modify it.
func (d *Directory) Record(name string) (*Record, bool) { return d.records.Load(name) }

// Records yields the name and the latest record of each node, in no particular order.
func (d *Directory) Records(yield func(string, *Record) bool) { d.records.Range(yield) }

// NoteInterest stores a placeholder record for a linked peer that has announced its
// keyspaces, but whose real record has not arrived yet. Without the placeholder, a peer
// that failed at this point would be forgotten, and writes that need acknowledgements
// from the replicas would not count it.
func (d *Directory) NoteInterest(name string, i *holdings.Interest) {
	r := new(Record)
	r.SetKeyspaces(holdings.Wishes{All: i.All, Names: slices.Clone(i.Named), Without: slices.Clone(i.Without)})
	if _, known := d.records.LoadOrStore(name, r); !known {
		d.version.Add(1)
	}
}

// Forget deletes the record of a node that has left or was reaped.
func (d *Directory) Forget(name string) {
	d.records.Delete(name)
	d.version.Add(1)
}

// Lacks reports whether the directory has completed its initial sync and has no entry
// for the node, not even as a failed member. The node has then left or was reaped.
func (d *Directory) Lacks(name string) bool {
	if !d.cfg.Keyspace.Synced() {
		return false
	}
	found := false
	d.cfg.Keyspace.EachCell(func(key string, _ []byte, owner crdt.OwnerState) {
		found = found || key == name && owner != crdt.OwnerClosed
	})
	return !found
}

// Incarnations returns the incarnations under which the named node has an entry. There
// can be several if the node was replaced before its earlier entry was deleted.
func (d *Directory) Incarnations(name string) (incs []crdt.Inc) {
	d.cfg.Keyspace.EachCell(func(key string, value []byte, _ crdt.OwnerState) {
		var r Record
		if key != name || json.Unmarshal(value, &r) != nil { // Run counts malformed records
			return
		}
		if inc, err := strconv.ParseUint(r.Inc, 16, 64); err == nil {
			incs = append(incs, crdt.Inc(inc))
		}
	})
	return incs
}
