package peers

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A MemberList is the mesh's list of members; see [mesh.Mesh].
type MemberList interface {
	Snapshot() *mesh.Snapshot
	Events() <-chan mesh.MemberEvent
}

// DirectoryConfig holds the dependencies of a [Directory].
type DirectoryConfig struct {
	Name  string // this node's name
	Seeds *Seeds
	Mesh  MemberList
	Links *Table
	Drops *report.Drops
	// Status returns the status of the replica of _members. It must take no lock.
	Status func() knowledge.Status
}

// A Directory owns the node's [View] of the cluster, and publishes the node's own record. It is
// safe for concurrent use.
type Directory struct {
	cfg     DirectoryConfig
	changed chan struct{} // a source has changed; capacity 1

	// announceMu keeps an older record of this node from overwriting a newer one.
	announceMu iomutex.Mutex
	announced  Record          // the record that was published last; protected by announceMu
	written    []byte          // the encoding of announced, or nil if writing it failed; protected by announceMu
	describers []func(*Record) // see Describe; protected by announceMu

	mu         sync.Mutex         // protects the fields below
	records    *keyspace.Keyspace // see Follow; not changed once the node runs
	view       *View
	version    sourceVersion          // of the sources of view
	entries    []entry                // as of version.entries, including malformed ones
	placement  placement              // replaced, never modified
	placements uint64                 // counts the replacements
	holders    map[string]holderNames // by keyspace; derived from view
}

// holderNames caches two lists of a view, because every write that waits for acknowledgements asks.
type holderNames struct{ registered, acknowledgers []string }

// A sourceVersion changes whenever a source of the view changes. Reading it costs the same in a
// cluster of any size.
type sourceVersion struct {
	synced     bool
	entries    reconcile.Root
	listed     *mesh.Snapshot
	links      uint64
	placements uint64
}

// NewDirectory returns a directory of the members that the mesh and the links know.
func NewDirectory(cfg DirectoryConfig) *Directory {
	return &Directory{cfg: cfg, changed: make(chan struct{}, 1), view: &View{started: time.Now(), outdated: make(chan struct{})}}
}

// Follow adds the members' records in the system keyspace _members to the sources of the view. That
// keyspace is opened after the directory, because its writes wait for the members in the view.
// Follow must be called before Run and Register.
func (d *Directory) Follow(records *keyspace.Keyspace) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records = records
}

// Describe calls f whenever this node's record is published, to fill in the fields that the caller owns.
func (d *Directory) Describe(f func(*Record)) {
	d.announceMu.Lock()
	defer d.announceMu.Unlock()
	d.describers = append(d.describers, f)
}

// View returns the current view. It reflects every change that a source has completed, so a
// caller that has seen the directory sync or a link open never gets an earlier view.
//
// The caller must not hold the lock of the keyspace _members.
func (d *Directory) View() *View {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.refresh()
}

// refresh implements View. The caller holds d.mu.
func (d *Directory) refresh() *View {
	version := sourceVersion{placements: d.placements}
	version.synced = d.cfg.Status().Evidence != knowledge.None // read first: the entries must be at least as new
	if d.records != nil {
		version.entries = d.records.Root()
	}
	version.listed, version.links = d.cfg.Mesh.Snapshot(), d.cfg.Links.version.Load()
	if version == d.version {
		return d.view
	}
	if version.entries != d.version.entries {
		d.readEntries()
	}
	s := sources{self: d.cfg.Name, listed: version.listed.Members, entries: d.entries, links: d.cfg.Links.facts(), synced: version.synced, placement: d.placement}
	if malformed := func(e entry) bool { return e.record == nil }; slices.ContainsFunc(s.entries, malformed) {
		s.entries = slices.DeleteFunc(slices.Clone(s.entries), malformed)
	}
	old := d.view
	d.view, d.version, d.holders = old.merge(time.Now(), s), version, nil
	close(old.outdated)
	return d.view
}

// readEntries updates d.entries. It decodes only the values that have changed.
func (d *Directory) readEntries() {
	old := d.entries
	d.entries = make([]entry, 0, len(old)+1)
	d.records.EachCell(func(name string, value []byte, owner crdt.OwnerState) {
		d.entries = append(d.entries, entry{name: name, value: value, closed: owner == crdt.OwnerClosed})
	})
	for i := range d.entries {
		e := &d.entries[i]
		for len(old) > 0 && old[0].name < e.name {
			old = old[1:]
		}
		known := false
		for j := 0; !known && j < len(old) && old[j].name == e.name; j++ {
			e.record, known = old[j].record, bytes.Equal(old[j].value, e.value)
		}
		if known {
			continue
		}
		if e.record = decodeRecord(e.value); e.record == nil {
			d.cfg.Drops.Add("directory_malformed")
		}
	}
}

// Run replaces the view whenever a source changes, so that [View.Outdated] does not depend on
// calls of View. It returns when ctx is done.
func (d *Directory) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { system.Watch(ctx, d.records, func(client.Event) { wait.Notify(d.changed) }) })
	wg.Go(func() {
		for events := d.cfg.Mesh.Events(); ; wait.Notify(d.changed) {
			select {
			case <-ctx.Done():
				return
			case _, ok := <-events:
				if !ok {
					return
				}
			}
		}
	})
	for {
		// A new view costs time in proportion to the cluster's size, so a large cluster
		// batches its changes: for 5 ms with 100 members, and not at all below 20.
		if batch := time.Duration(len(d.View().All)/20) * time.Millisecond; batch > 0 && wait.Sleep(ctx, batch) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-d.changed:
		case <-d.cfg.Links.changed:
		}
	}
}

// NoteFrame makes Run replace the view if a frame of the keyspace _members has changed the records.
// The record of a restarted member is hidden until SWIM reports the member, so it causes no watch event.
func (d *Directory) NoteFrame() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.records.Root().Data != d.version.entries.Data {
		wait.Notify(d.changed)
	}
}

// Place records the servers that have a Raft replica of a strong keyspace.
func (d *Directory) Place(name string, servers []string) {
	servers = slices.Compact(slices.Sorted(slices.Values(servers)))
	d.editPlacement(func(p placement) { p[name] = servers })
}

// Unplace records that a name does not belong to a strong keyspace.
func (d *Directory) Unplace(name string) { d.editPlacement(func(p placement) { delete(p, name) }) }

func (d *Directory) editPlacement(edit func(placement)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := make(placement, len(d.placement)+1)
	maps.Copy(p, d.placement)
	edit(p)
	d.placement = p
	d.placements++
	wait.Notify(d.changed)
}

// NoteInterest records the keyspaces that a linked peer has announced. The view is updated at
// once, so that writes wait for the peer even if it fails before its record arrives.
func (d *Directory) NoteInterest(p *Peer, i *holdings.Interest) {
	p.interest.Store(i)
	d.cfg.Links.version.Add(1)
	d.View()
}

// Registered returns [View.Registered] for the current view.
//
// The result complete is false until the directory has synced with a peer. Until then,
// the list may lack nodes that this node has never seen or that joined while it was
// down. The exception is a node that has no seeds and remembers no other node: it is
// known to be alone.
func (d *Directory) Registered(keyspace string) (names []string, complete bool) {
	h, complete := d.holderNames(keyspace)
	return h.registered, complete
}

// Acknowledgers is like Registered, but for [View.Acknowledgers]. It implements keyspace.Env.Members.
func (d *Directory) Acknowledgers(keyspace string) (names []string, complete bool) {
	h, complete := d.holderNames(keyspace)
	return h.acknowledgers, complete
}

func (d *Directory) holderNames(keyspace string) (_ holderNames, complete bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	v := d.refresh()
	h, cached := d.holders[keyspace]
	if !cached {
		if d.holders == nil || len(d.holders) > system.MaxKeyspaces {
			d.holders = make(map[string]holderNames)
		}
		h.registered = v.Registered(keyspace)
		if h.acknowledgers = h.registered; slices.ContainsFunc(v.All, (*Member).Disposable) {
			h.acknowledgers = v.Acknowledgers(keyspace)
		}
		d.holders[keyspace] = h
	}
	return h, v.synced || len(h.registered) == 1 && d.cfg.Seeds.None()
}

// Level returns [View.Level] for the current view.
func (d *Directory) Level(names ...string) int { return d.View().Level(names...) }

// ClusterLevel is Level without arguments.
func (d *Directory) ClusterLevel() int { return d.Level() }

// KeyspaceLevel returns the highest protocol level that is safe to use in a keyspace. That is 0
// until all its members are known. It implements keyspace.Env.Level.
func (d *Directory) KeyspaceLevel(keyspace string) int {
	if names, complete := d.Registered(keyspace); complete {
		return d.Level(names...)
	}
	return 0
}

// Holders returns [View.Holders] for the current view.
func (d *Directory) Holders(keyspace string) []*Member { return d.View().Holders(keyspace) }

// Register publishes this node's record, unless it is unchanged. The record is an ephemeral key:
// it is hidden while the node counts as failed, and deleted once this run of the node has ended
// permanently.
func (d *Directory) Register(ctx context.Context) error { return d.Announce(ctx, 0) }

// Announce is like Register, and also names the incarnation to which this node is about to switch.
func (d *Directory) Announce(ctx context.Context, next crdt.Inc) error {
	return d.publish(ctx, next, &client.PutOptions{Ephemeral: true})
}

// confirmQuorum returns nil if this node reaches a majority of the permanent members. The member
// list cannot show that, because a node that is cut off detects the failures one by one.
func (d *Directory) confirmQuorum(ctx context.Context) error {
	return d.publish(ctx, 0, &client.PutOptions{Ephemeral: true, Acks: client.AcksQuorum})
}

func (d *Directory) publish(ctx context.Context, next crdt.Inc, o *client.PutOptions) error {
	d.announceMu.Lock()
	defer d.announceMu.Unlock()
	var r Record
	for _, describe := range d.describers {
		describe(&r)
	}
	if r.Next = next; next == 0 && r.Inc == d.announced.Inc {
		r.Next = d.announced.Next // a change of the metadata must not withdraw the announcement
	}
	d.announced = r
	value, _ := json.Marshal(r) // a record always marshals
	if o.Acks == 0 && bytes.Equal(value, d.written) {
		return nil
	}
	d.written = nil
	if _, err := d.records.Put(ctx, d.cfg.Name, value, o); err != nil {
		return fmt.Errorf("register this node in the member directory: %w", err)
	}
	d.written = value
	return nil
}
