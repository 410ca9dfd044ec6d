package node

import (
	"cmp"
	"context"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/history"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/placements"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// openEventual builds the components that serve eventual keyspaces, and restores the
// replicas from their stored states. The mesh must exist.
//
// Each component receives only components that exist already. The facts that several of them
// share come first, and a component that must hear from an earlier one subscribes to it.
//
// The returned functions wait until obsolete replicas have been deleted from the store.
// The caller must pass them to [replicas.Set.AwaitDropsInBackground].
func (n *Node) openEventual(inc crdt.Inc, stored map[string]storage.KeyspaceState) (awaitDrops []func(context.Context) error, err error) {
	cfg := &n.cfg
	dataDir := n.inDir("")
	n.links = peers.NewTable(cfg.now, &n.drops)
	n.seeds = n.newSeeds()
	n.topology = peers.NewTopology(cfg.Name, cfg.Zone)
	index := replicas.NewIndex()
	n.directory = peers.NewDirectory(peers.DirectoryConfig{
		Name:   cfg.Name,
		Seeds:  n.seeds,
		Status: func() knowledge.Status { return index.Status(holdings.Members) },
		Links:  n.links,
		Drops:  &n.drops,
		Mesh:   n.mesh,
	})
	n.forward = forward.New(forward.Config{
		Name:     n.cfg.Name,
		Dial:     n.mesh.DialAPI,
		Replicas: n.directory.Holders,
		IsStrong: func(name string) bool { return n.directory.View().IsStrong(name) },
		Path:     n.mesh.Path,
		Zone:     cfg.Zone,
		Logger:   n.log,
	})
	n.tokens = &replicas.Tokens{Name: cfg.Name, Index: index, Owners: n.owners, Dial: n.forward.Client}
	notices := incarnation.NewNotices(n.owners, &n.drops, n.log)
	memberSync := &incarnation.MemberSync{Owners: n.owners, Mesh: n.mesh, Directory: n.directory}
	incarnation.LoadOrigins(dataDir, n.owners, n.log)

	historyFiles := history.OpenFiles(history.FilesConfig{
		DataDir:   dataDir,
		Temporary: cfg.TemporaryHistory,
		Server:    cfg.Server,
		NoSync:    cfg.Fsync != nil,
		Directory: n.directory,
		Now:       cfg.now,
		Logger:    n.log,
	})
	if !cfg.inMemory() {
		n.writer = storage.NewWriter(n.store, &storage.WriterOptions{Gather: storeBatchDelay, BeforeCommit: historyFiles})
		n.syncer = keyspace.NewSyncer(n.writer)
	}
	n.capacity = capacity.New(cfg.DataDir, n.pendingDiskBytes, cfg.MaxMemory)

	n.env = newEnv(n, inc, notices)
	n.system = system.Open(n.env, stored, n.started)
	n.directory.Follow(n.system.Members)
	n.directory.Describe(func(r *peers.Record) {
		n.describe(r)
		r.Seniority = historyFiles.Seniority()
	})
	n.registry = system.NewRegistry(n.system.Registry, &n.drops, n.directory.ClusterLevel)
	placed := placements.Load(n.system.Strong, n.directory, &n.drops)

	n.replicas = replicas.New(replicas.Config{
		Name:           cfg.Name,
		Zone:           cfg.Zone,
		Keyspaces:      cfg.Keyspaces,
		DataDir:        dataDir,
		Started:        n.started,
		ReadyAlone:     cfg.ReadyAlone,
		Env:            n.env,
		Index:          index,
		Tokens:         n.tokens,
		System:         n.system,
		Registry:       n.registry,
		Directory:      n.directory,
		Links:          n.links,
		Topology:       n.topology,
		Seeds:          n.seeds,
		Placements:     placed,
		Lifecycle:      replicas.Lifecycle{Draining: n.end.draining.Load, Stopping: n.end.stopC, Fail: n.end.cancel, Go: n.end.background.Go},
		Drops:          &n.drops,
		Logger:         n.log,
		Now:            cfg.now,
		FailureTimeout: cfg.FailureTimeout,
		SeedsListAll:   cfg.SelfHeal,
		MembersApplied: memberSync.Applied,
	})
	n.watermarks = replicas.NewWatermarks(n.replicas)
	n.incarnations = incarnation.New(incarnation.Config{
		Name:        cfg.Name,
		DataDir:     dataDir,
		DataDirName: cmp.Or(cfg.dataDirName, cfg.Name),
		RenewAfter:  cfg.RenewAfter,
		Owners:      n.owners,
		Notices:     notices,
		MemberSync:  memberSync,
		Env:         n.env,
		Replicas:    n.replicas,
		Directory:   n.directory,
		Links:       n.links,
		Mesh:        n.mesh,
		Logger:      n.log,
		Now:         cfg.now,
		Draining:    n.end.draining.Load,
	})
	n.upgraded = n.loadUpgradeMark()
	n.newStrong(placed)
	n.history = n.newHistory(historyFiles)
	n.removed = n.newRemoved()
	n.replicas.Subscribers.OnRemoval(n.removed)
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
	return n.replicas.Restore(stored, n.mirrors.Resume)
}

// newEnv returns what all keyspaces of the node share.
func newEnv(n *Node, inc crdt.Inc, notices *incarnation.Notices) *keyspace.Env {
	return &keyspace.Env{
		Name:     n.cfg.Name,
		Inc:      inc,
		Self:     peers.PeerID(n.cfg.Name, inc),
		Clock:    n.clock,
		Owners:   n.owners,
		Writer:   n.writer,
		Syncer:   n.syncer,
		Sync:     n.cfg.Durability == DurabilityFsync,
		Doze:     keyspace.NewTickScheduler(tickInterval),
		Waker:    n.links,
		Linked:   n.links.LinkedTo,
		Holders:  func(name string) []string { return holdersOf(name, n.topology) },
		Children: n.topology.Children,
		Members:  n.directory.Acknowledgers,
		Level:    n.directory.KeyspaceLevel,
		Inquire:  n.tokens.Inquire,
		Closed:   notices.NoteClosed,
		Lost:     notices.NoteLost,
		Rejected: notices.NoteRejected,
		Now:      n.cfg.Now,
		Logger:   n.log,
	}
}

// holdersOf implements keyspace.Env.Holders. The topology of a starting node lists only that node, which
// would thus choose itself to delete the records of restarted members. Every member replicates the system
// keyspaces, so they can fall back on the live incarnations, which the node learns earlier.
func holdersOf(name string, topology *peers.Topology) []string {
	names := topology.Members(name)
	if holdings.IsSystem(name) && len(names) == 1 {
		return nil
	}
	return names
}

// memberChanged passes a change of the member view to the components that react to it.
func (n *Node) memberChanged(ev peers.Event) {
	n.topology.Invalidate()
	if m, changed := ev.Verdict(); changed && !m.Self {
		n.services.MemberChanged(replicas.ServiceMember(m))
		if old := ev.Old; old != nil && (old.Alive() != m.Alive() || old.Inc != m.Inc) {
			n.forward.Reset(m.Name)
		}
	}
	if ev.New != nil && ev.New.Record != nil {
		n.strong.NoteClaim(ev.New.Record.Placement)
	}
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

// describe fills in the fields of this node's directory record that belong to no component.
func (n *Node) describe(r *peers.Record) {
	r.Inc, r.Addr, r.API = n.Inc(), n.MeshAddr(), n.APIAddr()
	r.Zone, r.Roles, r.Level = n.cfg.Zone, n.cfg.Roles, mesh.LatestLevel()
	r.Stopping, r.Diskless = n.end.announced.Load(), n.cfg.inMemory() && n.cfg.replacedInRollout()
}

// Wake implements keyspace.Waker. It is part of the node's internal wiring, and
// applications have no reason to call it.
func (n *Node) Wake(name string, id gossip.PeerID) { n.links.Wake(name, id) }
