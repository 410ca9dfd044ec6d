package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/consulmove"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/placements"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/removed"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/node/internal/strongadmin"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
)

// newStrong builds the components for strong keyspaces that must exist before the replicas
// are restored from the store. newStrongServices builds the others.
func (n *Node) newStrong(placed *placements.Cache) {
	n.strong = strongspace.New(strongspace.Config{
		Name:      n.cfg.Name,
		Implicit:  n.cfg.StrongKeyspaces,
		Started:   n.started,
		Published: n.system.Strong,
		Mesh:      n.mesh,
		Directory: n.directory,
		Replicas:  n.replicas,
		Links:     n.links,
		Seeds:     n.seeds,
		Logger:    n.log,

		Placements:   placed,
		Reservations: removed.Reservations(n.registry, n.cfg.now),
		OnLoss:       n.cfg.reportLoss,
	})
	n.mirrors = readreplica.NewMirrors(readreplica.MirrorConfig{
		Name:      n.cfg.Name,
		Strong:    n.strong,
		Replicas:  n.replicas,
		Directory: n.directory,
		Published: n.system.Strong,
		Env:       n.env,
		Level:     n.directory.ClusterLevel,
		Draining:  n.end.draining.Load,
		Now:       n.cfg.now,
		Drops:     &n.drops,
		Logger:    n.log,
	})
}

// newStrongServices builds the components that read and administer strong keyspaces.
func (n *Node) newStrongServices() {
	n.ordered = n.newOrdered()
	n.health = strongadmin.NewHealthMonitor(strongadmin.HealthConfig{
		Name:       n.cfg.Name,
		Started:    n.started,
		ReadyAlone: n.cfg.ReadyAlone,
		Disposable: n.cfg.replacedInRollout(),
		Mesh:       n.mesh,
		Strong:     n.strong,
		Replicas:   n.replicas,
		Directory:  n.directory,
		Links:      n.links,
		Seeds:      n.seeds,
		Peers:      n.forward,
	})
	n.admin = strongadmin.New(strongadmin.Config{
		Name:      n.cfg.Name,
		Strong:    n.strong,
		Mirrors:   n.mirrors,
		Health:    n.health,
		Published: n.system.Strong,
		Directory: n.directory,
		Peers:     n.forward,
		Draining:  n.end.draining.Load,
		Stopped:   n.end.stopC,
		Now:       n.cfg.now,
		Logger:    n.log,
		Prepare: func(ctx context.Context, name string) error {
			return consulmove.Refence(ctx, consulmove.Config{Router: n.dispatcher, Replicas: n.replicas, Registry: n.registry, Level: n.directory.Level()}, name)
		},
	})
}

// openServer opens this server's Raft replicas.
func (n *Node) openServer() error {
	c := strongspace.ServerConfig{
		DataDir:      n.inDir(""),
		IdentityPath: n.inDir(identityFile),
		Secured:      n.Secured(),
		NewCA:        n.Began() && !n.cfg.Insecure,
		FixedPort:    peers.Port(n.cfg.Bind) != "0",
		Zone:         n.cfg.Zone,
		Bootstrap:    n.cfg.BootstrapServers,
		Expect:       n.cfg.BootstrapExpect,
		LogStore:     logstore.Kind(n.cfg.LogStore),
		Heals:        n.cfg.SelfHeal,
		HasClients:   n.serve.listener != nil,
		Listen: func() net.Listener {
			return &meshListener{conns: n.mesh.ServerConns(), addr: meshAddr(n.MeshAddr()), closed: make(chan struct{})}
		},
		Stopping: n.end.draining.Load,
		DiskFull: func() bool { return n.capacity.Disk.Check() != nil },
		Failed:   n.end.cancel,
		Removed:  n.removed.SaveStrong,
		Now:      n.cfg.Now,
		Fsync:    n.cfg.Fsync,

		HistoryRetention: n.cfg.StrongHistory,
	}
	// The server that created a secured cluster needs no list of bootstrap servers. It
	// starts the first Raft group alone, and later servers join that group.
	if n.Secured() && n.credentials.Vault().First() && len(c.Bootstrap) == 0 && c.Expect == 0 {
		c.Bootstrap, c.SystemVoters = []string{n.cfg.Name}, security.RecommendedServers
	}
	return n.strong.OpenHost(c)
}

// CreateKeyspace implements client.StrongAdmin. For an eventual keyspace, it is the same as
// [Node.JoinKeyspace].
func (n *Node) CreateKeyspace(ctx context.Context, spec client.KeyspaceSpec) error {
	return n.router.ForApplication(n.createKeyspace(ctx, spec))
}

// createSyncTimeout limits how long the creation of a strong keyspace waits for the node's initial
// sync, which provides the servers and the existing keyspaces.
const createSyncTimeout = time.Second

// createKeyspace implements CreateKeyspace. Its errors name CLI flags, which
// CreateKeyspace then replaces with Config fields.
func (n *Node) createKeyspace(ctx context.Context, spec client.KeyspaceSpec) error {
	if err := system.CheckUserName(spec.Name); err != nil {
		return err
	}
	switch spec.Mode {
	case "", "eventual":
		if err := n.replicas.AwaitDiscovery(ctx, spec.Name); err != nil {
			return err
		}
		if n.strong.IsStrong(spec.Name) {
			return fmt.Errorf("%w: keyspace %s is strong: choose another name, or export its keys and then remove it, which deletes them on all nodes", client.ErrConflict, spec.Name)
		}
		if err := n.JoinKeyspace(ctx, spec.Name); err != nil {
			return err
		}
		n.removed.MarkDeliberate(spec.Name, client.ModeEventual)
		return nil
	case "strong":
		if n.lacksBootstrap() {
			return setting.Errorf("%w: this server has no cluster to join and was not configured to bootstrap one: "+
				"set %s to %s for a single server, or set %s to an existing cluster", client.ErrNoQuorum, setting.BootstrapServers, n.cfg.Name, setting.Join)
		}
		timeout := createSyncTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline)/4)
		}
		syncing, cancel := context.WithTimeout(ctx, timeout)
		_ = n.replicas.AwaitDiscovery(syncing, spec.Name) // after a timeout, Create reports why no server is reachable
		cancel()
		return n.admin.Create(ctx, spec)
	}
	return fmt.Errorf("%w: invalid keyspace mode %q: use eventual or strong", client.ErrBadRequest, spec.Mode)
}

// lacksBootstrap reports whether this node is a server that cannot host strong
// keyspaces yet, because it was told neither to bootstrap a cluster nor to join one.
// Start does not reject such a server, because the servers of an existing cluster may
// still connect to it.
func (n *Node) lacksBootstrap() bool {
	h, bootstraps := n.strong.Host(), len(n.cfg.BootstrapServers) > 0 || n.cfg.BootstrapExpect > 0
	if h == nil || bootstraps || n.Secured() && n.credentials.Vault().First() {
		return false
	}
	id, _ := h.Catalog()
	return id == "" && n.seeds.None() && n.links.Len() == 0 && len(n.directory.View().Others()) == 0
}

// StrongInfo implements client.StrongAdmin.
func (n *Node) StrongInfo(ctx context.Context, name string) (client.StrongInfo, error) {
	info, err := n.strongInfo(ctx, name)
	return info, n.router.ForApplication(err)
}

func (n *Node) strongInfo(ctx context.Context, name string) (client.StrongInfo, error) {
	info, err := n.admin.Info(ctx, name)
	if errors.Is(err, client.ErrNotFound) {
		err = n.router.ConfirmMissing(ctx, name, err)
	}
	return info, err
}

// AddVoter implements client.StrongAdmin.
func (n *Node) AddVoter(ctx context.Context, keyspace, server string) error {
	return n.router.ForApplication(n.admin.AddVoter(ctx, keyspace, server))
}

// RemoveVoter implements client.StrongAdmin.
func (n *Node) RemoveVoter(ctx context.Context, keyspace, server string) error {
	return n.router.ForApplication(n.admin.RemoveVoter(ctx, keyspace, server))
}

// SetVoters sets the number of voters of a strong keyspace; see [client.Client.SetVoters].
func (n *Node) SetVoters(ctx context.Context, keyspace string, voters int) error {
	return n.router.ForApplication(n.admin.SetVoters(ctx, keyspace, voters))
}

// Decommission implements client.StrongAdmin.
func (n *Node) Decommission(ctx context.Context, server string) error {
	return n.router.ForApplication(n.admin.Decommission(ctx, server))
}

// TakeBack undoes [Node.Decommission], so that the server can hold replicas again.
func (n *Node) TakeBack(ctx context.Context, server string) error {
	return n.router.ForApplication(n.admin.Recommission(ctx, server))
}

// CompareReplicas compares the contents of the Raft replicas and the read-only replicas of a
// strong keyspace.
func (n *Node) CompareReplicas(ctx context.Context, name string) (client.ReplicaComparison, error) {
	report, err := n.admin.CompareReplicas(ctx, name)
	return report, n.router.ForApplication(err)
}

// RecoverKeyspace implements client.StrongAdmin.
func (n *Node) RecoverKeyspace(ctx context.Context, name, survivor string) (client.RecoveryReport, error) {
	report, err := n.admin.RecoverKeyspace(ctx, name, survivor)
	return report, n.router.ForApplication(err)
}

// Recover restarts every Raft group that has lost its quorum; see [client.Client.Recover].
func (n *Node) Recover(ctx context.Context, o client.RecoverOptions) (client.Recovery, error) {
	report, err := n.admin.Recover(ctx, o)
	return report, n.router.ForApplication(err)
}

// floorPollInterval is how often StartEpoch checks whether the Raft group has applied
// the new lower bound for revisions.
const floorPollInterval = 50 * time.Millisecond

// StartEpoch prepares a strong keyspace for a restore; see [client.Client.StartEpoch].
func (n *Node) StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (floor uint64, err error) {
	switch {
	case o.DryRun || !n.strong.IsServer(): // a server gets the call next
	case o.Shadow:
		ctx, err = n.removed.ReserveForMove(ctx, spec.Name)
	default:
		err = n.registry.DeleteMoving(spec.Name)
	}
	if err != nil {
		return 0, err
	}
	if floor, err = n.admin.StartEpoch(ctx, spec, o); err != nil || o.DryRun {
		return floor, err
	}
	// Wait until the keyspace's Raft group has applied the floor, the new lower bound
	// for its revisions.
	for {
		r, err := n.StrongCall(ctx, spec.Name, &client.StrongCall{Kind: client.CallStatus})
		if err == nil && r.Revision > floor {
			return floor, nil
		}
		if wait.Sleep(ctx, floorPollInterval) != nil {
			return floor, fmt.Errorf("%w: keyspace %s is not ready for the restore, because it has not started its new epoch yet (raised its revisions above those of the old cluster): %w", client.ErrTimeout, spec.Name, errors.Join(err, context.Cause(ctx)))
		}
	}
}
