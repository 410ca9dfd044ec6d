package group

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// AwaitApplied waits until the FSM has applied the commands that are in the local log now.
func (g *Group) AwaitApplied(ctx context.Context) error {
	for index := g.raft.LastIndex(); index > g.applier.applied(); index-- {
		var entry raft.Log
		if g.cfg.Log.GetLog(index, &entry) == nil && entry.Type == raft.LogCommand {
			return g.applier.wait(ctx, index)
		}
	}
	return nil
}

// Purge deletes the snapshots and the log entries that precede the FSM's current state, so that the
// replica no longer stores anything that the FSM has discarded. The last entry of the log stays,
// because Raft needs it. A follower that lacks the deleted entries gets a snapshot.
func (g *Group) Purge(ctx context.Context) error {
	applied := g.applier.applied()
	if err := g.Snapshot(); err != nil {
		return fmt.Errorf("take a Raft snapshot: %w", err)
	}
	list, err := g.snapshots.List()
	if err != nil || len(list) == 0 { // without a snapshot, nothing was ever applied
		return err
	}
	clean := list[0]
	if clean.Index < applied {
		return errors.New("take a Raft snapshot: the replica is still starting")
	}
	// A second snapshot protects against damage to the first. Its name includes the time in
	// milliseconds, and must differ.
	if err := wait.Sleep(ctx, 2*time.Millisecond); err != nil {
		return err
	}
	if err := g.Snapshot(); err != nil {
		return fmt.Errorf("take a Raft snapshot: %w", err)
	}
	for _, old := range list[1:] { // Raft takes no snapshot of a state that it has just restored
		if err := os.RemoveAll(filepath.Join(g.snapshots.dir, old.ID)); err != nil {
			return err
		}
	}
	if err := durable.SyncDir(g.snapshots.dir); err != nil {
		return err
	}
	last, err := g.cfg.Log.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	return g.log.recordFailure(g.cfg.Log.DeleteRange(0, min(applied, last-1)))
}

// ReadStored fills c.FSM, which must be empty, from the newest snapshot in c.Dir and all later
// commands in c.Log, committed or not. It calls atCommit when the FSM has the commands that are known
// to be committed. The replica must not be running.
func ReadStored(ctx context.Context, c Config, atCommit func()) error {
	snapshots, err := openSnapshots(c.Dir, c.Logger, newLogger(c.Logger))
	if err != nil {
		return err
	}
	last, err := c.Log.LastIndex()
	if err != nil {
		return err
	}
	commit := readCommit(c.Dir)
	if term, found := commit.termIn(c.Log); !found || term != commit.term {
		commit.index = 0
	}
	next, err := snapshots.replay(ctx, c.FSM, c.Log, commit.index)
	if err != nil {
		return err
	}
	atCommit()
	return applyLog(ctx, c.FSM, c.Log, next, last)
}
