package replicas

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// dropTimeout bounds the wait for the store to delete a dropped keyspace.
const dropTimeout = 5 * time.Second

// A task is an input for the state machine in package holdings.
type task struct {
	in holdings.Input
	ks *keyspace.Keyspace // the keyspace to use if the input opens a replica; nil means a new, empty keyspace
}

// An outcome is the result of one call of step.
type outcome struct {
	refused    holdings.Reason               // why a replica was not opened, or 0
	awaitDrops []func(context.Context) error // each waits until a dropped replica is deleted from disk; call without holding Set.mu
	unheard    []string                      // the keyspaces that the input mentions, and that did not exist before it
	err        error                         // if set, the input had no effect
}

// step passes an input to the state machine and executes the effects, including those of
// follow-up inputs. If the input opens a replica, that replica uses ks, or an empty
// keyspace if ks is nil. The caller holds s.mu.
func (s *Set) step(now time.Time, in holdings.Input, ks *keyspace.Keyspace) (out outcome) {
	todo := []task{{in, ks}}
	out.unheard = s.unheardOf(in)
	if draining := s.cfg.Lifecycle.Draining(); draining != s.draining {
		s.draining = draining
		todo = slices.Insert(todo, 0, task{in: holdings.Stop{On: draining}})
	}
	for ; len(todo) > 0; todo = todo[1:] {
		s.stateMu.Lock()
		effects := s.state.Step(todo[0].in)
		s.stateMu.Unlock()
		for _, e := range effects {
			next, err := s.execute(now, e, todo[0].ks, &out)
			if err != nil {
				out.err = err
				return out
			}
			if next.in != nil {
				todo = append(todo, next)
			}
		}
	}
	return out
}

// unheardOf returns the keyspaces that in reports from other nodes, and of which this node did not
// know so far.
func (s *Set) unheardOf(in holdings.Input) (names []string) {
	switch in := in.(type) {
	case holdings.Entry:
		names = append(names, in.Name)
	case holdings.PeerInterest:
		for _, id := range in.Interest.IDs() {
			names = append(names, id.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { _, exists := s.Life(name); return exists })
}

// apply is like step, but waits for the deletion of dropped data in the background.
func (s *Set) apply(now time.Time, in holdings.Input, ks *keyspace.Keyspace) outcome {
	out := s.step(now, in, ks)
	s.AwaitDropsInBackground(out.awaitDrops)
	return out
}

// AwaitDropsInBackground calls each function of awaitDrops in a goroutine of its own, and
// logs failures.
func (s *Set) AwaitDropsInBackground(awaitDrops []func(context.Context) error) {
	for _, await := range awaitDrops {
		s.cfg.Lifecycle.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), dropTimeout)
			defer cancel()
			if err := await(ctx); err != nil {
				s.log.Warn("failed to delete the data of a removed or left keyspace from this node's disk", "err", err)
			}
		})
	}
}

// execute performs one effect. It returns the follow-up input, if the effect has one.
func (s *Set) execute(now time.Time, e holdings.Effect, ks *keyspace.Keyspace, out *outcome) (next task, err error) {
	switch e := e.(type) {
	case holdings.Open:
		s.openReplica(now, e, ks, slices.Contains(out.unheard, e.ID.Name))
	case holdings.Drop:
		out.awaitDrops = append(out.awaitDrops, s.dropReplica(e))
	case holdings.Up:
		s.attach(now, e)
	case holdings.Down:
		s.detach(now, e)
	case holdings.Announce:
		for _, p := range s.cfg.Links.All() {
			if e.Peer == "" || e.Peer == string(p.ID) {
				p.Announce()
			}
		}
	case holdings.PersistProvisional:
		if e.Next != nil {
			return task{in: e.Next}, s.provisional.save(e.Early)
		}
		if err := s.provisional.saveEventually(e.Early); err != nil {
			s.failDataDir(err) // the file on disk still lists a dropped keyspace, so a restart could resurrect it
		}
	case holdings.Confirm:
		r := s.Get(e.ID.Name)
		r.Keyspace.SetProvisional(r.claimed.Load())
	case holdings.Move:
		return s.moveProvisional(e, func(ks *keyspace.Keyspace, id string, empty bool) (*keyspace.Keyspace, error) {
			return ks.Undo().AdvanceUnshared(now, id, empty)
		}), nil
	case holdings.Refuse:
		out.refused = e.Why
		switch e.Why {
		case holdings.Unheard:
			s.cfg.Drops.Add("generation_not_known")
		case holdings.Full:
			s.cfg.Drops.Add("keyspace_not_opened")
		}
	}
	return next, nil
}

// failDataDir stops the node because a write to its data directory has failed.
func (s *Set) failDataDir(err error) {
	s.cfg.Lifecycle.Fail(fmt.Errorf("%w: %w", report.ErrDataDir, err))
}

// openReplica adds a replica of ks, or of an empty keyspace if ks is nil. It replaces any
// replica of the same name. The argument unheard is true if the node has just learned that the
// keyspace exists.
func (s *Set) openReplica(now time.Time, e holdings.Open, ks *keyspace.Keyspace, unheard bool) {
	name := e.ID.Name
	if ks == nil {
		ks = keyspace.Open(e.ID.String(), s.cfg.Env, storage.KeyspaceState{}, now)
	}
	if old := s.Get(name); old != nil {
		old.gone.Store(true)
		if old.ID != e.ID {
			s.setJoinMarker(old.ID, false)
		}
	}
	r := &Replica{ID: e.ID, Keyspace: ks, complete: make(chan struct{})}
	kind, node, verified := kindOf(name), s.view.node.load(), s.Status(holdings.Catalog).Verified
	joins := e.Joins || ks.PartlyFilled() && kind != knowledge.System
	clusterMayHaveIt := e.Early && (!s.cfg.Seeds.None() || s.cfg.Directory.View().Remembers())
	if joins || clusterMayHaveIt {
		r.machine = knowledge.Joining(kind, !joins)
		if kind != knowledge.Mirror {
			s.setJoinMarker(e.ID, true)
		}
	} else {
		r.machine = knowledge.Existing(kind, node)
		s.finishSync(r)
	}
	status := r.machine.Status()
	r.status.Store(&status)
	s.describeToPeers(now, r, unflagged)
	r.mayClaim.Store(removable(name) && !verified)
	if unheard {
		r.entryDue = time.Now().Add(entryGrace)
	}
	if unheard && verified && node == knowledge.Synced {
		r.witnessed = now
	}
	if e.Early {
		ks.SetProvisional(true)
	}
	s.applySettings(now, r) // must happen before the replica accepts its first write
	s.replicas.Store(name, r)
	s.settled.Store(nil)
	s.Subscribers.notifyChanged(r)
	r.setShadowed(s.cfg.Placements.Exists(name)) // must follow replicas.Store, or a strong keyspace discovered in between would be missed
	s.changes.notify()
	if !holdings.IsSystem(name) {
		s.log.Info("keyspace opened", "keyspace", name, "generation", e.ID.Gen, "joins", joins)
	}
	s.cfg.Topology.Invalidate()
	s.cfg.Env.Doze.Notify(nil) // wake the tick loop, whose current sleep does not account for the new replica
}

func kindOf(name string) knowledge.Kind {
	switch {
	case holdings.IsSystem(name):
		return knowledge.System
	case system.IsMirror(name):
		return knowledge.Mirror
	}
	return knowledge.User
}

// dropReplica removes a replica and deletes its data. The returned function waits until
// the store has persisted the deletion.
func (s *Set) dropReplica(e holdings.Drop) (awaitDrop func(context.Context) error) {
	r := s.Get(e.ID.Name)
	if e.Removed {
		r.removed.Store(true)
		s.replicas.removed.add(r.Keyspace.ReplicaID())
		r.Keyspace.SetProvisional(false) // no peer will move its writes
	}
	r.gone.Store(true)
	s.replicas.Delete(e.ID.Name)
	s.cfg.Topology.Invalidate()
	s.log.Info("keyspace dropped", "keyspace", e.ID.Name, "generation", e.ID.Gen)
	awaitDrop = s.drop(r.ID, r.Keyspace, e.Removed) // start the deletion now, so that it cannot affect a replica that is reopened later
	s.setJoinMarker(r.ID, false)
	return awaitDrop
}

// drop closes ks, and starts to delete it from the store.
func (s *Set) drop(id holdings.ID, ks *keyspace.Keyspace, removed bool) (awaitDrop func(context.Context) error) {
	if h := s.Subscribers.removal; removed && h != nil {
		return h.DropEventual(id, ks)
	}
	return ks.Drop()
}

// moveProvisional moves the writes of a provisional keyspace to a new ID. The node
// created the keyspace before it had learned from a peer which keyspaces exist. It has
// now learned that an earlier keyspace of that name was removed, so the ID that it
// chose is obsolete. advance is keyspace.Keyspace.Advance, or a variant of it.
func (s *Set) moveProvisional(e holdings.Move, advance func(ks *keyspace.Keyspace, id string, empty bool) (*keyspace.Keyspace, error)) task {
	r, id := s.Get(e.ID.Name), holdings.ID{Name: e.ID.Name, Gen: e.Later.Generation}
	if e.Later.Removed && !r.Keyspace.Touched() {
		// There is nothing to move, so mark the replica as removed, which ends its
		// watches with the right error. If a write races with this check,
		// advance still preserves the write.
		r.removed.Store(true)
		r.gone.Store(true)
	}
	ks, err := advance(r.Keyspace, id.String(), !e.Later.Removed)
	if err != nil {
		s.log.Error("the keyspace was removed or re-created while this node was out of contact with the cluster, and moving this node's writes to the new keyspace failed", "keyspace", e.ID.Name, "err", err)
	}
	if ks == nil {
		return task{in: holdings.Moved{From: e.ID, Nothing: true}}
	}
	s.log.Info("the keyspace was removed or re-created while this node was out of contact with the cluster; moved this node's writes to the new keyspace", "keyspace", id.Name, "generation", id.Gen)
	// If the keyspace had been removed, no other node has data to sync from.
	return task{holdings.Moved{From: e.ID, To: id, Joins: !e.Later.Removed}, ks}
}
