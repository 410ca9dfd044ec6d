package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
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
	if erasure.Earlier != nil {
		if err := e.forget(&system.Erasure{Generation: *erasure.Earlier, Removed: true}); err != nil {
			return err
		}
	}
	if erasure.Mode == client.ModeStrong {
		return e.forgetStrong(erasure)
	}
	return e.forgetEventual(erasure)
}

// replica returns the named replica, or nil. Unlike Replicas.Get, it waits for a drop that is under way.
func (e *Eraser) replica(name string) (r *replicas.Replica) {
	e.cfg.Replicas.Exclusive(func() { r = e.cfg.Replicas.Get(name) })
	return r
}

var errNotRemoved = errors.New("has yet to remove the keyspace")

func (e *Eraser) forgetEventual(erasure *system.Erasure) error {
	r := e.replica(erasure.Name)
	switch {
	case r == nil || r.ID.Gen > erasure.Number:
		return nil
	case erasure.Removed || r.ID.Gen < erasure.Number:
		return errNotRemoved
	}
	replica := r.Keyspace.Undo()
	if replica.Lacks(crdt.Dots(erasure.Seen), r.State() == knowledge.Synced) {
		return errors.New("its replica has yet to receive writes that precede the erasure; start any node that is down and may have them. " + problem.RemovalAdvice("NAME"))
	}
	replica.Forget(e.cfg.Now(), string(erasure.Key))
	return nil
}

func (e *Eraser) forgetStrong(erasure *system.Erasure) error {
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
	if err := e.cfg.Ordered.Purge(name, compacted); err != nil {
		return err
	}
	if r := e.replica(keyspace.MirrorName(name)); r != nil {
		switch {
		case k.Removed || r.Keyspace.Origin() != e.cfg.Mirrors.History(entry):
			return errors.New("has yet to delete an obsolete read-only replica")
		case r.Keyspace.MirrorPosition().Revision < compacted:
			return errors.New("its read-only replica has not caught up")
		}
		if k.Gen == erasure.Number {
			r.Keyspace.Undo().Forget(e.cfg.Now(), string(erasure.Key))
		}
	}
	return nil
}

// purge removes the past values from the files. It returns the failures by erasure ID.
func (e *Eraser) purge(ctx context.Context, all []*system.Erasure, jobs []*job) (failed map[string]error) {
	failed = make(map[string]error)
	raft := make(map[string]error) // the result of purging the Raft files, by keyspace
	for _, j := range jobs {
		if h := e.cfg.Strong.Host(); h != nil && j.TouchesStrong() {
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
			failed[j.ID] = e.cfg.Removed.Erase(j.Erasure)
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

// unsearchable returns the directories into which the node has moved damaged or incomplete files that may
// have an erased value. Only an operator may delete them, because they may have the only copy of other data.
func (e *Eraser) unsearchable(id string) []string {
	if e.cfg.DataDir == "" {
		return nil
	}
	dirs := damage.Dirs(e.cfg.DataDir)
	strong := func(x *system.Erasure) bool { return x.ID == id && x.TouchesStrong() }
	if h := e.cfg.Strong.Host(); h != nil && slices.ContainsFunc(e.cfg.Registry.Erasures(), strong) {
		dirs = append(dirs, h.Archives()...)
	}
	return dirs
}
