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
	"github.com/meshkv/meshkv/node/internal/forward"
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
// The returned functions wait until obsolete replicas have been deleted from the store.
// The caller must pass them to [replicas.Set.AwaitDropsInBackground].
func (n *Node) openEventual(inc crdt.Inc, stored map[string]storage.KeyspaceState) (awaitDrops []func(context.Context) error, err error) {
	cfg := &n.cfg
	dataDir := n.inDir("")
	n.links = peers.NewTable(cfg.now, &n.drops)
	n.seeds = n.newSeeds()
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
		Children: n.topology.Children,
		Closed:   n.incarnations.NoteClosed,
		Lost:     n.incarnations.NoteLost,
		Rejected: n.incarnations.NoteRejected,
		Now:      cfg.Now,
		Logger:   n.log,
	}
	n.system = system.Open(n.env, stored, n.started)
	n.directory = peers.NewDirectory(peers.DirectoryConfig{
		Name:     cfg.Name,
		Seeds:    n.seeds,
		Status:   func() knowledge.Status { return n.replicas.Status(holdings.Members) },
		Keyspace: n.system.Members,
		Links:    n.links,
		Drops:    &n.drops,
		Mesh:     n.mesh,
		Self:     n.directoryRecord,
	})
	n.registry = system.NewRegistry(n.system.Registry, &n.drops, n.directory.ClusterLevel)
	n.env.Members, n.env.Level = n.directory.Acknowledgers, n.directory.KeyspaceLevel
	n.forward = forward.New(forward.Config{
		Name:     n.cfg.Name,
		Dial:     n.mesh.DialAPI,
		Replicas: n.directory.Holders,
		IsStrong: func(name string) bool { return n.directory.View().IsStrong(name) },
		Path:     n.mesh.Path,
		Zone:     cfg.Zone,
		Logger:   n.log,
	})
	placed := placements.Load(n.system.Strong, n.directory, &n.drops)
	n.replicas = replicas.New(replicas.Config{
		Name:           cfg.Name,
		Zone:           cfg.Zone,
		Keyspaces:      cfg.Keyspaces,
		DataDir:        dataDir,
		Started:        n.started,
		ReadyAlone:     cfg.ReadyAlone,
		Env:            n.env,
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
		Dial:           n.forward.Client,
		FailureTimeout: cfg.FailureTimeout,
		SeedsListAll:   cfg.SelfHeal,
		MembersApplied: n.incarnations.MembersApplied,
		ServiceCatalog: func() knowledge.State { return n.services.State() },
	})
	n.watermarks = replicas.NewWatermarks(n.replicas)
	n.env.Inquire = n.replicas.Inquire
	n.incarnations.Attach(incarnation.Deps{Env: n.env, Replicas: n.replicas, Directory: n.directory, Links: n.links, Mesh: n.mesh})
	n.upgraded = n.loadUpgradeMark()
	n.newStrong(placed)
	n.history = n.newHistory()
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

// memberChanged passes a change of the member view to the components that react to it.
func (n *Node) memberChanged(ev peers.Event) {
	n.topology.Invalidate()
	if m, changed := ev.Verdict(); changed && !m.Self {
		if m.Failed() {
			n.replicas.Participant.Step() // it may be this node that is cut off
		}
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

// directoryRecord returns what this node publishes about itself in the member directory.
func (n *Node) directoryRecord() peers.Record {
	r := peers.Record{Inc: n.Inc(), Addr: n.MeshAddr(), API: n.APIAddr(), Zone: n.cfg.Zone, Roles: n.cfg.Roles, Placement: n.strong.Claim(), Level: mesh.LatestLevel()}
	r.Seniority, r.Seeking = n.history.Seniority(), n.replicas.Seeking()
	r.Meta = n.services.NodeMeta()
	r.Stopping, r.Diskless = n.end.announced.Load(), n.cfg.inMemory() && n.cfg.replacedInRollout()
	r.SetKeyspaces(n.replicas.Wishes())
	return r
}

// Wake implements keyspace.Waker. It is part of the node's internal wiring, and
// applications have no reason to call it.
func (n *Node) Wake(name string, id gossip.PeerID) { n.links.Wake(name, id) }
