package node

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/history"
)

var _ client.PastReader = (*Node)(nil)

// newHistory returns the component that keeps the history of keyspaces.
func (n *Node) newHistory(files *history.Files) *history.Keeper {
	return history.New(history.Config{
		Files:           files,
		Name:            n.cfg.Name,
		Replicas:        n.replicas,
		Registry:        n.registry,
		Directory:       n.directory,
		Forwarder:       n.forward,
		Strong:          n.strong,
		Server:          n.cfg.Server,
		StrongRetention: n.cfg.StrongHistory,
		CheckCapacity:   n.capacity.Check,
		IsRemoved:       n.isRemoved,
		Level:           n.upgraded.Level,
		Now:             n.cfg.now,
		Logger:          n.log,
	})
}

// GetAt implements client.PastReader.
func (n *Node) GetAt(ctx context.Context, keyspace, key string, when client.Moment) (client.Past, error) {
	return n.readPast(ctx, client.OpGetAt, keyspace, key, client.PastOptions{Moment: when})
}

// ListAt implements client.PastReader.
func (n *Node) ListAt(ctx context.Context, keyspace, prefix string, o client.PastOptions) (client.Past, error) {
	return n.readPast(ctx, client.OpListAt, keyspace, prefix, o)
}

// ChangesSince implements client.PastReader.
func (n *Node) ChangesSince(ctx context.Context, keyspace, prefix string, o client.PastOptions) (client.Past, error) {
	return n.readPast(ctx, client.OpChangesSince, keyspace, prefix, o)
}

// changeStrongSettings is ChangeSettings for a strong keyspace, whose only setting is the period of
// its history.
func (n *Node) changeStrongSettings(ctx context.Context, id holdings.ID, history *string) (client.KeyspaceSettings, error) {
	if n.directory.Level() < protocol.HistoryHandover { // an older server would keep its revisions readable
		return client.KeyspaceSettings{}, fmt.Errorf("set the history of strong keyspace %s: %w", id.Name, client.ErrNotUpgraded)
	}
	if err := n.registry.ChangeSettings(ctx, id, &client.SettingsChange{History: history}); err != nil {
		return client.KeyspaceSettings{}, err
	}
	return n.registry.Settings(ctx, id)
}

func (n *Node) readPast(ctx context.Context, op client.Operation, keyspace, key string, o client.PastOptions) (client.Past, error) {
	return reply.Document[client.Past](n.router.Call(ctx, &client.Call{Op: op, Keyspace: keyspace, Key: key, Past: &o}))
}
