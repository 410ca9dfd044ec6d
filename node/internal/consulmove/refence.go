package consulmove

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// refenceAttempts allows for a new epoch, which a new keyspace may start at any moment, and which
// fails every guard.
const refenceAttempts = 2

// Refence gives a new strong keyspace the fences of the mounts that have outlived its predecessor.
// It skips a prefix that is or was in use there, so it is harmless for an older keyspace. It needs
// no replica of the eventual keyspaces.
func Refence(ctx context.Context, cfg Config, strong string) error {
	if cfg.Level < protocol.InheritedFences {
		return nil
	}
	_, mounts := cfg.Registry.ConsulMoves(strong)
	for prefix, eventual := range mounts {
		mount, err := cfg.Replicas.Mount(ctx, eventual)
		if err == nil && mount.Routes() && mount.Strong == strong {
			err = (&move{Config: cfg, mount: mount}).refence(ctx)
		}
		if err != nil {
			return fmt.Errorf("keyspace %s exists, but may not have recorded that keyspace %s serves its Consul prefix %q: %w; to record that, run '%s'",
				strong, eventual, prefix, err, consulmount.MoveCommand(eventual, strong, display.ShellQuote(prefix)))
		}
	}
	return nil
}

func (m *move) refence(ctx context.Context) error {
	prefix, end := m.mount.Prefix, client.PrefixEnd(m.mount.Prefix)
	for range refenceAttempts {
		status, err := m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallStatus})
		if err != nil {
			return err
		}
		switch err := m.loadFence(ctx); {
		case errors.Is(err, client.ErrConflict): // an overlapping fence, or a key with the name of this one
			return nil
		case err != nil || m.fenceMod != 0:
			return err
		}
		keys := &client.TxnGet{Key: prefix, End: end, Limit: 1, KeysOnly: true}
		reply, err := m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallRange, Range: keys})
		if err != nil || len(reply.Txn.Results[0].Entries) > 0 { // only a move can merge these keys
			return err
		}
		// If the history has a fence, a move has lifted it, and this node's mount is outdated.
		guards := []program.Guard{{Key: m.fenceKey(), Since: status.Compacted}, {Key: prefix, End: end, Since: reply.Revision}}
		p := &program.Program{Guards: guards, Steps: []program.Step{m.setFence(m.mount.InheritedFence())}}
		reply, err = m.Router.StrongCall(ctx, m.mount.Strong, &client.StrongCall{Kind: client.CallProgram, Program: p})
		if err != nil || !reply.Outcome.Conflict {
			return err
		}
	}
	return nil
}
