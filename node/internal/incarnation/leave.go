package incarnation

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// clusterLeaveTimeout bounds the handoff of all keyspaces before a node leaves the cluster.
	clusterLeaveTimeout = 5 * time.Second
	// maxConcurrentHandoffs is how many keyspaces are handed off at the same time.
	maxConcurrentHandoffs = 16
	// directoryPollInterval is how often a leaving node checks whether its directory has synced.
	directoryPollInterval = 50 * time.Millisecond
)

// LeaveKeyspace hands off the local replica of a keyspace, drops it, and stops replicating
// the keyspace. With force, it skips the handoff.
func (h *Handoff) LeaveKeyspace(ctx context.Context, name string, force bool) error {
	for {
		left, err := h.tryLeaveKeyspace(ctx, name, force)
		if left || err != nil {
			return err
		}
	}
}

// tryLeaveKeyspace makes one attempt to leave. It returns false and no error if the replica
// was replaced meanwhile, for example because the keyspace was removed and created again.
func (h *Handoff) tryLeaveKeyspace(ctx context.Context, name string, force bool) (left bool, err error) {
	r := h.cfg.Replicas.Get(name)
	if r != nil && !force {
		if !r.HandoffMu.TryLock() {
			return false, fmt.Errorf("%w: this node is already leaving keyspace %s", client.ErrUnavailable, name)
		}
		defer r.HandoffMu.Unlock()
		handoffCtx, cancel := wait.WithMargin(ctx)
		defer cancel()
		if err := h.handOff(handoffCtx, r, false); err != nil {
			return false, fmt.Errorf("%w; retry once another replica is reachable, make another node join the keyspace, or leave by force and lose the writes that only this node has", err)
		}
		defer func() {
			if !left {
				h.abort(r)
			}
		}()
	}
	discardsCounters := force && r != nil && keyspace.QuotaSuccessor{Keyspace: r.Keyspace}.HasCounters()
	awaitDrops, left, err := h.cfg.Replicas.Leave(name, r, force)
	if !left {
		return false, err
	}
	if discardsCounters { // a discarded write may be a subtraction
		m := h.cfg.Incarnations
		h.cfg.Replicas.Exclusive(func() { m.ended.forget(m.cfg.Env.Writing()) })
	}
	// Wait for the data to be deleted before updating the member directory, because
	// that update may fail. Even if it does, peers learn of the change from the
	// keyspaces that this node announces over its links.
	for _, await := range awaitDrops {
		if err := await(ctx); err != nil {
			return true, err
		}
	}
	return true, h.cfg.Directory.Register(ctx)
}

// HandOffAll hands off every user keyspace before the node leaves the cluster. A keyspace
// that no other node replicates just stays in the data directory.
//
// On success, the replicas reject writes until undo is called. On failure, nothing has changed.
func (h *Handoff) HandOffAll(ctx context.Context) (undo func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, clusterLeaveTimeout)
	defer cancel()
	var mu sync.Mutex // protects done and firstErr
	var done []*replicas.Replica
	var firstErr error
	wg := fanout.New(maxConcurrentHandoffs)
	for _, r := range h.cfg.Replicas.All() {
		if system.IsInternal(r.ID.Name) || r.ID.Name == client.ServicesKeyspace || !r.Keyspace.Touched() { // this node's services leave with it
			continue
		}
		wg.Go(func() {
			err := h.lockAndHandOff(ctx, r)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				done = append(done, r)
			} else if firstErr == nil { // later errors usually have the same cause
				firstErr = err
			}
		})
	}
	wg.Wait()
	undo = func() {
		for _, r := range done {
			h.abort(r)
			r.HandoffMu.Unlock()
		}
	}
	if firstErr != nil {
		undo()
		return nil, fmt.Errorf("%w; retry later, or stop the node, which keeps its data directory, and run 'meshkv force-leave %s' at another node", firstErr, h.cfg.Name)
	}
	return undo, nil
}

// lockAndHandOff waits until the other replicas of the keyspace are known, and hands off r.
// On success, it leaves r.HandoffMu locked.
func (h *Handoff) lockAndHandOff(ctx context.Context, r *replicas.Replica) error {
	for {
		names, complete := h.cfg.Directory.Registered(r.ID.Name)
		if complete || len(names) == 1 && h.cfg.Seeds.None() {
			break
		}
		if wait.Sleep(ctx, directoryPollInterval) != nil {
			return fmt.Errorf("%w: this node does not know yet which other nodes hold keyspace %s, so it cannot hand off its data", client.ErrJoining, r.ID.Name)
		}
	}
	if !r.HandoffMu.TryLock() {
		return fmt.Errorf("%w: this node is already leaving keyspace %s", client.ErrUnavailable, r.ID.Name)
	}
	err := h.handOff(ctx, r, true)
	if err != nil {
		r.HandoffMu.Unlock()
	}
	return err
}
