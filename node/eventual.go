package node

import (
	"cmp"
	"context"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// openEventual builds the components that serve eventual keyspaces, and restores the
// replicas from their stored states. It runs before the mesh exists; attachMesh
// completes the wiring.
//
// The returned functions wait until obsolete replicas have been deleted from the store.
// The caller must pass them to [replicas.Set.AwaitDropsInBackground].
func (n *Node) openEventual(inc crdt.Inc, stored map[string]storage.KeyspaceState) (awaitDrops []func(context.Context) error, err error) {
	cfg := &n.cfg
	dataDir := n.inDir("")
	n.links = peers.NewTable(cfg.now, &n.drops)
	n.seeds = peers.NewSeeds(cfg.Join, cfg.Cluster, n.started)
	n.topology = peers.NewTopology(cfg.Name, cfg.Zone)
	n.incarnations = incarnation.New(incarnation.Config{
		Name:        cfg.Name,
		DataDir:     dataDir,
		DataDirName: cmp.Or(cfg.dataDirName, cfg.Name),
		RenewAfter:  cfg.RenewAfter,
		Owners:      n.owners,
		Drops:       &n.drops,
		Logger:      n.log,
		Now:         cfg.now,
		Draining:    n.end.draining.Load,
	})
	n.incarnations.LoadOrigins()

	n.env = &keyspace.Env{
		Name:     cfg.Name,
		Inc:      inc,
		Self:     peers.PeerID(cfg.Name, inc),
		Clock:    n.clock,
		Owners:   n.owners,
		Writer:   n.writer,
		Syncer:   n.syncer,
		Sync:     cfg.Durability == DurabilityFsync,
		Doze:     keyspace.NewTickScheduler(tickInterval),
		Waker:    n.links,
		Linked:   n.links.LinkedTo,
		Holders:  n.topology.Members,
		Closed:   n.incarnations.NoteClosed,
		Lost:     n.incarnations.NoteLost,
		Rejected: n.incarnations.NoteRejected,
		Now:      cfg.Now,
		Logger:   n.log,

		// Members, Level and Inquire are closures because n.directory and n.replicas do not
		// exist yet. Both are created below, since they depend on this Env.
		Members: func(keyspace string) ([]string, bool) { return n.directory.Registered(keyspace) },
		Level: func(keyspace string) int {
			if members, complete := n.directory.Registered(keyspace); complete {
				return n.mesh.Level(members...)
			}
			return 0
		},
		Inquire: func(ctx context.Context, id string, inc crdt.Inc, replicaID uint32) ([]byte, error) {
			return n.replicas.Inquire(ctx, id, inc, replicaID)
		},
	}
	n.system = system.Open(n.env, stored, n.started)
	n.registry = system.NewRegistry(n.system.Registry, &n.drops)
	n.directory = peers.NewDirectory(peers.DirectoryConfig{
		Name:     cfg.Name,
		HasSeeds: len(cfg.Join) > 0,
		Keyspace: n.system.Members,
		Links:    n.links,
		Drops:    &n.drops,
		Members:  func() []mesh.Member { return n.mesh.Members() },
		Member:   func(name string) (mesh.Member, bool) { return n.mesh.Member(name) },
		Self:     n.directoryRecord,
		OnRecord: func(r *peers.Record) {
			n.strong.NoteClaim(r.Placement)
			n.incarnations.NoteRecord(r)
			n.topology.Invalidate()
		},
		StrongHolders: n.strongHolders,
		StrongServers: func(name string) []string {
			if !n.strong.Exists(name) {
				return nil
			}
			return n.strong.Servers(name)
		},
	})
	n.watermarks = replicas.NewWatermarks(func(name string, pending bool) {
		if r := n.replicas.Get(name); r != nil {
			r.BehindWatermark.Store(pending)
		}
	})
	n.replicas = replicas.New(replicas.Config{
		Name:      cfg.Name,
		Zone:      cfg.Zone,
		Keyspaces: cfg.Keyspaces,
		DataDir:   dataDir,
		Started:   n.started,
		Env:       n.env,
		System:    n.system,
		Registry:  n.registry,
		Directory: n.directory,
		Links:     n.links,
		Topology:  n.topology,
		Seeds:     n.seeds,
		Strong: replicas.StrongKeyspaces{ // closures, because n.strong and n.mirrors do not exist yet
			Exists:       func(name string) bool { return n.strong.Exists(name) },
			Refresh:      func(name string) { n.strong.Refresh(name) },
			RefreshAll:   func() { n.strong.Recall() },
			MirrorSynced: func(ks *keyspace.Keyspace) bool { return n.mirrors.Synced(ks) },
		},
		Lifecycle:      replicas.Lifecycle{Draining: n.end.draining.Load, Stopping: n.end.stopC, Fail: n.end.cancel, Go: n.end.background.Go},
		Drops:          &n.drops,
		Logger:         n.log,
		Now:            cfg.now,
		Dial:           n.forward.Client,
		MembersApplied: n.incarnations.MembersApplied,
		ServiceCatalog: func() knowledge.State { return n.services.State() },
		OnOpen: func(r *replicas.Replica) {
			n.watermarks.Renotify(r.ID.Name)
			n.history.Review(r)
		},
		OnSettings: func(r *replicas.Replica) { n.history.Review(r) },
	})
	n.history = n.newHistory()
	n.handoff = incarnation.NewHandoff(incarnation.HandoffConfig{
		Name:         cfg.Name,
		Persistent:   n.writer != nil,
		Replicas:     n.replicas,
		Directory:    n.directory,
		Seeds:        n.seeds,
		Incarnations: n.incarnations,
		Forwarder:    n.forward,
		Drops:        &n.drops,
		Logger:       n.log,
		Now:          cfg.now,
		Stopping:     n.end.stopC,
	})
	n.newStrong()
	n.strong.Recall() // load the names of strong keyspaces, which Restore needs
	return n.replicas.Restore(stored, n.mirrors.Resume)
}

// attachMesh passes the mesh to the components that openEventual has built.
func (n *Node) attachMesh() {
	n.seeds.Attach(n.mesh, n.cfg.Bind, n.cfg.Advertise)
	n.incarnations.Attach(incarnation.Deps{Env: n.env, Replicas: n.replicas, Directory: n.directory, Links: n.links, Topology: n.topology, Mesh: n.mesh,
		MemberChanged: func(m mesh.Member) { n.services.MemberChanged(replicas.ServiceMember(m)) }})
}

// newSealer returns the component that garbage-collects the metadata of old
// incarnations (writer IDs).
func (n *Node) newSealer() *incarnation.Sealer {
	return incarnation.NewSealer(incarnation.SealerConfig{
		Name:         n.cfg.Name,
		Secured:      n.Secured(),
		SealAfter:    n.cfg.SealAfter,
		RetireAfter:  n.cfg.RetireAfter,
		ReapAfter:    n.cfg.ReapAfter,
		Env:          n.env,
		System:       n.system,
		Replicas:     n.replicas,
		Directory:    n.directory,
		Incarnations: n.incarnations,
		Mesh:         n.mesh,
		Drops:        &n.drops,
		Logger:       n.log,
		Now:          n.cfg.now,
		Draining:     n.end.draining.Load,
	})
}

// directoryRecord returns what this node publishes about itself in the member directory.
func (n *Node) directoryRecord() peers.Record {
	r := peers.Record{Inc: n.Inc(), Addr: n.MeshAddr(), API: n.APIAddr(), Zone: n.cfg.Zone, Roles: n.cfg.Roles, Placement: n.strong.Claim(), Level: mesh.LatestLevel()}
	r.Seniority = n.history.Seniority()
	r.SetKeyspaces(n.replicas.Wishes())
	return r
}

// strongHolders implements [peers.DirectoryConfig.StrongHolders].
func (n *Node) strongHolders(name string) ([]mesh.Member, bool) {
	if e, ok := n.strong.Entry(name); ok && !e.Keyspace.Removed {
		return n.strong.Holders(e), true
	}
	if base, ok := strings.CutSuffix(name, keyspace.MirrorSuffix); ok {
		return n.mirrors.Holders(base), true
	}
	return nil, false
}

// Wake implements keyspace.Waker. It is part of the node's internal wiring, and
// applications have no reason to call it.
func (n *Node) Wake(name string, id gossip.PeerID) { n.links.Wake(name, id) }
