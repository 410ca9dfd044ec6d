package history

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// mergedMark is in the name of an undo that has read several histories.
const mergedMark = "merged"

// withOwnName returns a context whose writes the history records under a name that only this undo has.
func (u *undoer) withOwnName(ctx context.Context) context.Context {
	by := author.Of(ctx)
	if u.query.Lenders != nil {
		by.Client += "+" + mergedMark
	}
	by.Client = strings.TrimPrefix(by.Client+"+undo-"+u.request.Write.ID, "+")
	u.result.Client = by.Client
	return author.With(ctx, by)
}

// execute writes u.keys; replan is as in repair.Apply. If a write is refused after others have succeeded,
// the page ends there, so that the client learns what was done. The next page then returns the error.
func (u *undoer) execute(ctx context.Context, replan func(*repair.Write)) error {
	err := u.applyAll(ctx, replan)
	written := slices.ContainsFunc(u.keys, func(k plannedKey) bool { return k.Applied })
	if err != nil {
		next := slices.IndexFunc(u.keys, func(k plannedKey) bool { return k.Pending() })
		if !written || next < 0 || errors.Is(err, client.ErrUnknownOutcome) || u.request.Counters != nil {
			return err
		}
		u.continueAt(cursor{Key: u.keys[next].Key})
		u.keys = u.keys[:next]
	}
	if written && u.space == nil && !u.request.Write.NoWait {
		u.awaitReplicas(ctx)
	}
	return nil
}

// applyAll applies the pending writes of u.keys in batches, and stops at the first error.
func (u *undoer) applyAll(ctx context.Context, replan func(*repair.Write)) error {
	var batch repair.Batch
	for i := range u.keys {
		w := &u.keys[i].Write
		if !w.Pending() {
			continue
		}
		if batch.Add(w) {
			if err := u.apply(ctx, batch.Take(), replan); err != nil {
				return err
			}
		}
	}
	return u.apply(ctx, batch.Take(), replan)
}

func (u *undoer) apply(ctx context.Context, batch []*repair.Write, replan func(*repair.Write)) error {
	cfg := &u.keeper.cfg
	if slices.ContainsFunc(batch, func(w *repair.Write) bool { return !u.frees(w) }) {
		if err := cfg.CheckCapacity(); err != nil {
			return err
		}
	}
	var store repair.Store = eventualStore{cfg.Replicas, u.replica, u.request.Write.Override, cfg.Level()}
	if u.space != nil {
		store = repair.Strong(u.space.Call)
	}
	return repair.Apply(ctx, store, batch, replan)
}

// frees reports whether a full node accepts w.
func (u *undoer) frees(w *repair.Write) bool {
	return w.Action == undo.Delete || w.Action == undo.Put && u.space == nil && !w.Edit.Grows()
}
