package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/trust"
)

const (
	// rescueTimeout limits how long [Node.rescue] may take, and thus how long it can
	// delay the node's shutdown.
	rescueTimeout      = 30 * time.Second
	rescuePollInterval = 100 * time.Millisecond
)

// rescue hands off the writes that exist only in this node's data directory. It runs
// after the node was forced to stop because another live node has the same name. Until
// then the node accepted writes, possibly during a long partition, and those writes
// would otherwise never be replicated.
//
// rescue starts a temporary node on the same directory under another name. The
// temporary node leaves the cluster once every keyspace has synced with a peer.
func (n *Node) rescue(cause error) {
	if n.writer == nil || !errors.Is(cause, mesh.ErrNameTaken) || n.cfg.dataDirName != "" || !slices.ContainsFunc(n.replicas.Keyspaces(), hasUserWrites) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), rescueTimeout)
	defer cancel()
	if err := n.serveOnceMore(ctx); err != nil {
		n.log.Warn("this node stopped because another node has its name, and failed to hand off the writes that only this data directory has; to save them, start a node on this directory under another name", "err", err)
		return
	}
	n.log.Info("handed off the writes that only this data directory had to other nodes")
}

// serveOnceMore starts a temporary node on this node's data directory, and stops it
// once its keyspaces have synced with a peer. See [Node.rescue].
func (n *Node) serveOnceMore(ctx context.Context) error {
	cfg := n.cfg
	cfg.dataDirName = n.cfg.Name
	cfg.Name = fmt.Sprintf("%.40s.%08x", n.cfg.Name, uint32(n.mesh.NodeID())) // deterministic, so that repeated rescues add only one member
	if n.Secured() {                                                          // the certificate allows only the node's own name and aliases made by trust.SecondName
		cfg.rescuedVault, cfg.Name = n.credentials.Vault(), trust.SecondName(n.cfg.Name, uint32(n.mesh.NodeID()))
	}
	cfg.HTTP, cfg.Server, cfg.BootstrapServers, cfg.Roles = "off", false, nil, nil
	cfg.AdminSocket, cfg.BootstrapExpect, cfg.OnStrongLoss = "off", 0, nil
	for _, m := range n.directory.View().Monitored {
		if !m.Self && len(cfg.Join) < maxRescueSeeds {
			cfg.Join = append(cfg.Join[:len(cfg.Join):len(cfg.Join)], m.Addr)
		}
	}
	temporary, err := Start(ctx, cfg)
	if err != nil {
		return err
	}
	if err = temporary.awaitSynced(ctx); err == nil {
		err = temporary.leaveMesh(ctx)
	}
	return errors.Join(err, temporary.Stop(context.WithoutCancel(ctx)))
}

// maxRescueSeeds bounds the join addresses of the temporary node.
const maxRescueSeeds = 16

// awaitSynced waits until every keyspace that has writes has been reconciled with the linked
// peers. They need not have the cluster's history, because they only have to keep the writes.
func (n *Node) awaitSynced(ctx context.Context) error {
	unsynced := func(r *replicas.Replica) bool { return hasWrites(r.Keyspace) && !r.Status().Reconciled() }
	for !n.links.EverLinked() || slices.ContainsFunc(n.replicas.All(), unsynced) {
		if err := wait.Sleep(ctx, rescuePollInterval); err != nil {
			return fmt.Errorf("not all keyspaces have synced with a peer: %w", err)
		}
	}
	return nil
}

// hasUserWrites reports whether ks is a replica of a user keyspace that has ever had a write.
func hasUserWrites(ks *keyspace.Keyspace) bool { return !system.IsReadOnly(ks.Name()) && hasWrites(ks) }

func hasWrites(ks *keyspace.Keyspace) bool { return ks.OldestWriter() != 0 }
