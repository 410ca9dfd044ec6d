package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

// maxAllowDrops is the longest time for which AllowDrops can disable the protection
// against bulk deletes.
const maxAllowDrops = time.Hour

// Keyspaces implements client.Cluster. It returns all strong keyspaces, and the
// eventual ones of which this node has a replica. It omits system keyspaces.
func (n *Node) Keyspaces(ctx context.Context) ([]client.KeyspaceInfo, error) {
	infos := n.strong.Infos()
	for i, info := range infos {
		if mirror, ok := n.mirrors.Readable(info.Name); ok && info.SizeUnknown && replicas.MirrorSynced(mirror, n.directory.View()) {
			size, _ := mirror.Info(ctx) // cannot fail, because it only reads memory
			infos[i].Keys, infos[i].Cells, infos[i].Bytes, infos[i].SizeUnknown = size.Keys, size.Keys, size.Bytes, false
		}
	}
	for _, h := range n.replicas.All() {
		if system.IsReadOnly(h.ID.Name) || system.IsMirror(h.ID.Name) {
			continue
		}
		info, err := h.Keyspace.Info(ctx) // ask the local replica directly, because the router might forward the call
		if err != nil {
			return nil, fmt.Errorf("describe keyspace %s: %w", h.ID.Name, err)
		}
		info.Members, info.ConsulPrefix = n.replicas.MemberNames(h.ID.Name), n.replicas.ConsulPrefix(h.ID.Name)
		if n.strong.Exists(h.ID.Name) {
			info.Name += client.EventualSuffix
		}
		infos = append(infos, info)
	}
	slices.SortFunc(infos, func(a, b client.KeyspaceInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos, nil
}

// discoverKeyspace validates the name of a user's keyspace, and waits until the node knows whether
// the keyspace exists. A replica that is opened before then could divert writes from a strong keyspace.
func discoverKeyspace(ctx context.Context, set *replicas.Set, name string) error {
	if err := system.CheckUserName(name); err != nil {
		return err
	}
	return set.AwaitDiscovery(ctx, name)
}

// JoinKeyspace makes this node replicate a keyspace, also after restarts. The new replica
// accepts writes at once. Reads are forwarded to another replica until its initial sync
// is complete. A node that has just started first waits to learn whether the keyspace exists.
func (n *Node) JoinKeyspace(ctx context.Context, name string) error {
	if err := discoverKeyspace(ctx, n.replicas, name); err != nil {
		return err
	}
	failpoint.Hit("node.join.before-record")
	if err := n.replicas.Join(name); err != nil {
		return err
	}
	failpoint.Hit("node.join.after-record")
	if !n.strong.IsStrong(name) { // for a strong keyspace, a background task opens the read-only replica
		if _, err := n.replicas.Open(name); err != nil {
			return err
		}
	}
	return n.directory.Register(ctx)
}

// LeaveKeyspace makes this node stop replicating a keyspace, also after restarts, and
// deletes its local data. It first waits until another replica has confirmed that it has
// all of this node's data, and rejects writes to the keyspace meanwhile. If ctx is done
// before that, nothing has changed.
//
// With force, the data is deleted at once, and writes that no other node has are lost.
func (n *Node) LeaveKeyspace(ctx context.Context, name string, force bool) error {
	if err := system.CheckUserName(name); err != nil {
		return err
	}
	return n.handoff.LeaveKeyspace(ctx, name, force)
}

// Settings implements client.KeyspaceOperator.
func (n *Node) Settings(ctx context.Context, name string) (client.KeyspaceSettings, error) {
	if err := discoverKeyspace(ctx, n.replicas, name); err != nil {
		return client.KeyspaceSettings{}, err
	}
	if err := n.checkHasSettings(name); err != nil {
		return client.KeyspaceSettings{}, err
	}
	return n.replicas.Settings(ctx, name)
}

// ChangeSettings implements client.KeyspaceOperator. It works at any node, because every
// node replicates the keyspace registry, which holds the settings. Turning the history off also
// erases the past values of all keys; [Node.Erasure] reports on that.
func (n *Node) ChangeSettings(ctx context.Context, name string, change client.SettingsChange) (s client.KeyspaceSettings, err error) {
	if s, err = n.changeSettings(ctx, name, change); err != nil || !system.ErasesHistory(&change) {
		return s, err
	}
	if _, err := n.eraser.Erase(ctx, name, "", false); err != nil {
		return s, fmt.Errorf("the history of keyspace %s is turned off, but its past values are not erased; repeat the change: %w", name, err)
	}
	return s, nil
}

func (n *Node) changeSettings(ctx context.Context, name string, change client.SettingsChange) (s client.KeyspaceSettings, err error) {
	if err := system.CheckSettings(&change); err != nil {
		return s, err
	}
	if err := discoverKeyspace(ctx, n.replicas, name); err != nil {
		return s, err
	}
	if id, strong := n.history.StrongID(name); strong && change.History != nil && change == (client.SettingsChange{History: change.History}) {
		return n.changeStrongSettings(ctx, id, change.History)
	}
	if err := n.checkHasSettings(name); err != nil {
		return s, err
	}
	// Erasing must always be possible. Older versions skip a setting that they do not know.
	if change.History != nil && !system.ErasesHistory(&change) && n.upgraded.Level() < protocol.History {
		return s, fmt.Errorf("set the history of keyspace %s: %w", name, client.ErrNotUpgraded)
	}
	return n.replicas.ChangeSettings(ctx, name, &change)
}

// checkHasSettings returns an error for a strong keyspace, which has no settings except its history.
func (n *Node) checkHasSettings(name string) error {
	if n.strong.IsStrong(name) {
		return fmt.Errorf("%w: %s is strong, and strong keyspaces have no settings except their history; set its quota when you create it, and use transactions to validate writes", client.ErrNeedsEventual, name)
	}
	return nil
}

// AllowDrops lets anti-entropy delete any number of values from this node's replica of a
// keyspace for the duration d. A circuit breaker normally holds back such bulk deletes; see
// docs/design/replicas.md. Call it after checking that the pending delete is intended.
func (n *Node) AllowDrops(_ context.Context, name string, d time.Duration) error {
	if d <= 0 || d > maxAllowDrops {
		return fmt.Errorf("%w: bulk deletes (drops) can be allowed for up to %s, not for %s", client.ErrBadRequest, maxAllowDrops, d)
	}
	if err := client.CheckKeyspaceName(name); err != nil {
		return err
	}
	r := n.replicas.Get(name)
	if r == nil {
		return fmt.Errorf("keyspace %s is not held here: %w", name, client.ErrNotFound)
	}
	n.log.Warn("bulk delete protection is suspended: anti-entropy may delete any number of values", "keyspace", name, "for", d)
	r.Keyspace.AllowMassDeletes(n.cfg.now(), d)
	return nil
}
