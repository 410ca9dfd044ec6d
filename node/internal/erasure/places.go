package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// This file knows the places in which a node may have a past value.

// replicaKinds is a set of the ways in which a node can replicate a keyspace. The numbers are stored.
type replicaKinds uint8

const (
	gossipReplica replicaKinds = 1 << iota // a replica of an eventual keyspace, or a mirror
	raftReplica
	orderedReplica
)

// replicasOf returns the node's replicas of the erasure's generation.
func (e *Eraser) replicasOf(erasure *system.Erasure) (kinds replicaKinds) {
	name := erasure.Name
	if erasure.Mode == client.ModeEventual {
		if r := e.cfg.Replicas.Get(name); r != nil && r.ID.Gen == erasure.Number {
			return gossipReplica
		}
		return 0
	}
	if entry, _ := e.cfg.Strong.Entry(name); entry.Keyspace.Gen != erasure.Number {
		return 0
	}
	if e.cfg.Replicas.Get(keyspace.MirrorName(name)) != nil {
		kinds |= gossipReplica
	}
	if r, _ := e.cfg.Strong.Replica(name); r != nil {
		kinds |= raftReplica
	}
	if e.cfg.Ordered.Follower(name) != nil {
		kinds |= orderedReplica
	}
	return kinds
}

// forget drops the past values from memory. It returns an error that says what the node waits for if
// a replica may still have an erased value as its current one, or may yet receive it.
func (e *Eraser) forget(erasure *system.Erasure) error {
	forget := e.forgetEventual
	if erasure.Mode == client.ModeStrong {
		forget = e.forgetStrong
	}
	err := forget(erasure)
	if err == nil && e.cfg.Removed.Saving() {
		return errors.New("saving the copy of a removed keyspace")
	}
	return err
}

// replica returns the named replica, or nil. Unlike Replicas.Get, it waits for a drop that is under way.
func (e *Eraser) replica(name string) (r *replicas.Replica) {
	e.cfg.Replicas.Exclusive(func() { r = e.cfg.Replicas.Get(name) })
	return r
}

var errNotRemoved = errors.New("has yet to remove the keyspace")

func (e *Eraser) forgetEventual(erasure *system.Erasure) (err error) {
	r := e.replica(erasure.Name)
	switch {
	case r == nil || r.ID.Gen > erasure.Number:
		return nil
	case erasure.Removed || r.ID.Gen < erasure.Number:
		return errNotRemoved
	}
	replica := r.Keyspace.Undo()
	if replica.Lacks(crdt.Dots(erasure.Seen), r.State() == knowledge.Synced) {
		err = errors.New("its replica has yet to receive writes that precede the erasure; if only a lost node had them, remove that node with 'meshkv force-leave'")
	}
	replica.Forget(e.cfg.Now(), string(erasure.Key))
	return err
}

func (e *Eraser) forgetStrong(erasure *system.Erasure) (err error) {
	name := erasure.Name
	entry, known := e.cfg.Strong.Entry(name)
	k := &entry.Keyspace
	compacted := erasure.Compacted
	if k.Gen != erasure.Number {
		compacted = 0 // the revisions of a later keyspace are unrelated
	}
	live := k.Gen == erasure.Number && !k.Removed
	if known && k.Gen < erasure.Number || live && erasure.Removed {
		return errNotRemoved
	}
	if r := e.replica(keyspace.MirrorName(name)); r != nil {
		switch {
		case k.Removed || r.Keyspace.Origin() != e.cfg.Mirrors.History(entry):
			return errors.New("has yet to delete an obsolete read-only replica")
		case r.Keyspace.MirrorPosition().Revision < compacted:
			err = errors.New("its read-only replica has not caught up")
		}
		if k.Gen == erasure.Number {
			r.Keyspace.Undo().Forget(e.cfg.Now(), string(erasure.Key))
		}
	}
	return cmp.Or(err, e.cfg.Ordered.Purge(name, compacted))
}

// purge removes the past values from the files. It returns the failures by erasure ID.
func (e *Eraser) purge(ctx context.Context, all []*system.Erasure, jobs []*job) (failed map[string]error) {
	failed = make(map[string]error)
	raft := make(map[string]error) // the result of purging the Raft files, by keyspace
	for _, j := range jobs {
		if h := e.cfg.Strong.Host(); h != nil && j.Mode == client.ModeStrong {
			if _, done := raft[j.Name]; !done {
				raft[j.Name] = h.Purge(ctx, j.Name)
			}
			if err := raft[j.Name]; errors.Is(err, errors.ErrUnsupported) {
				j.outcome.Unsupported, j.outcome.Detail = true, err.Error()
			} else if err != nil {
				failed[j.ID] = err
				continue
			}
		}
		if j.first {
			failed[j.ID] = errors.Join(e.cfg.Removed.Erase(j.reaches, string(j.Key)), e.deleteDamaged(j))
		}
	}
	if slices.ContainsFunc(jobs, func(j *job) bool { return failed[j.ID] == nil }) {
		err := errors.Join(e.cfg.History.Purge(), e.cfg.History.Erase(ctx, all, e.tag), e.purgeStore(ctx)) // Purge may open a log
		for _, j := range jobs {
			failed[j.ID] = cmp.Or(failed[j.ID], err)
		}
	}
	return failed
}

// purgeStore removes all deleted values from the store of eventual keyspaces and mirrors. Even a node
// without a replica does so, because it may have had one.
func (e *Eraser) purgeStore(ctx context.Context) error {
	if e.cfg.Writer == nil {
		return nil
	}
	err := e.cfg.Writer.WaitIfRoom(ctx, e.cfg.Writer.Bound(0)) // waits for all queued changes
	if err == nil {
		err = storage.Purge(ctx, e.cfg.Store)
	}
	if err != nil {
		return fmt.Errorf("rewrite the database file: %w", err)
	}
	return nil
}

// reaches reports whether the erasure applies to the copy of a removed keyspace. A copy of the
// erasure's own generation is included, because its replica may have been behind when it was removed.
func (j *job) reaches(g system.Generation) bool {
	if j.Implied {
		return g == j.Generation
	}
	return g.Name == j.Name && (g.Mode != j.Mode || g.Number <= j.Number)
}

// deleteDamaged deletes the files that the node has set aside because they were damaged or incomplete.
// They cannot be searched for a key.
func (e *Eraser) deleteDamaged(j *job) error {
	if e.cfg.DataDir == "" {
		return nil
	}
	dirs := damage.Dirs(e.cfg.DataDir)
	if h := e.cfg.Strong.Host(); h != nil && j.Mode == client.ModeStrong {
		dirs = append(dirs, h.Archives()...)
	}
	if len(dirs) == 0 {
		return nil
	}
	verb := "deleted "
	if j.Implied {
		verb = "kept "
	}
	j.outcome.Detail = strings.TrimPrefix(j.outcome.Detail+"; "+verb+strings.Join(dirs, ", "), "; ")
	if j.Implied {
		return nil
	}
	for _, dir := range dirs {
		e.cfg.Logger.Warn("deleting damaged files, because they may contain an erased value", "dir", dir, "erasure", j.ID)
		if err := errors.Join(os.RemoveAll(dir), durable.SyncDir(filepath.Dir(dir))); err != nil {
			return err
		}
	}
	return nil
}
