package keyspace

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/keyspace/cells"
)

// Revert applies edits in order and durably. It returns for each whether its key was still as
// planned, and skips the others. After an error, the result covers the edits before the one that has failed.
// override is as in client.UpdateOptions.
func (u Undo) Revert(ctx context.Context, edits []*revert.Edit, override bool) (applied []bool, err error) {
	k := u.k
	for _, e := range edits {
		for i := range e.Add {
			switch c := &e.Add[i]; {
			case override:
			case c.Kind == crdt.KindRegister:
				err = k.checkValue(c.Value)
			case c.Kind == crdt.KindMap:
				err = k.checkSize(c.Value)
			}
			if err != nil {
				return nil, fmt.Errorf("restore key %.100q: %w; to restore it anyway, run 'meshkv keyspace freeze %s', repeat the command, and thaw the keyspace", e.Key, err, k.name)
			}
		}
	}
	if err := k.awaitWritable(ctx, ""); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(edits, func(e *revert.Edit) bool { return len(e.Add) > 0 || e.Grows() }) {
		if err := k.admit(ctx); err != nil {
			return nil, err
		}
	}
	now := k.env.now()
	err = k.writeBatch(ctx, now, len(edits), concern{durable: k.env.Writer != nil}, nil, func(h crdt.HLC) error {
		for rest := edits; len(rest) > 0; rest = edits[len(applied):] {
			run, g := mergeable(rest)
			if len(run) > 1 && (override || k.admitMerged(now, g)) {
				held, err := k.revertTogether(now, h, run)
				if applied = append(applied, held...); err != nil {
					return err
				}
				continue
			}
			for _, e := range rest[:max(len(run), 1)] {
				holds := e.Holds(k.index)
				if holds {
					if err := k.revertAlone(now, h, e, override); err != nil {
						return err
					}
				}
				applied = append(applied, holds)
			}
		}
		return nil
	})
	return applied, err
}

// mergeable returns the first edits, as many as fit in one op, and an upper bound on their growth.
// Their keys ascend, so that no edit depends on another.
func mergeable(edits []*revert.Edit) (run []*revert.Edit, g growth) {
	removes := 0
	for i, e := range edits {
		next := growth{keys: g.keys + min(int64(len(e.Add)), 1), bytes: g.bytes, puts: g.puts + int64(len(e.Add))}
		for j := range e.Add {
			next.bytes += cells.Bytes(&e.Add[j])
		}
		removes += len(e.Remove)
		fits := removes <= crdt.MaxRemoves && next.puts <= crdt.MaxBatchCells && next.bytes <= crdt.MaxBatchBytes
		if !fits || !e.OnlyRewrites() || i > 0 && e.Key <= edits[i-1].Key {
			return edits[:i], g
		}
		g = next
	}
	return edits, g
}

// revertTogether applies a result of mergeable as one op, and returns which of the edits still held.
// The caller must hold k.mu.
func (k *Keyspace) revertTogether(now time.Time, h crdt.HLC, run []*revert.Edit) (held []bool, err error) {
	_, _, err = k.rep.Update(now, h, k.lifetimes.visible, func(d *crdt.Draft) error {
		for e := range prefetched(k, run, func(e **revert.Edit) string { return (*e).Key }) {
			holds := (*e).Holds(k.index)
			if held = append(held, holds); !holds {
				continue
			}
			if err := d.Rewrite((*e).Remove, (*e).Add); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return held, nil
}

// revertAlone applies an edit in as many ops as it needs. It checks the limits only for the first,
// so that they never stop an edit halfway. The caller must hold k.mu.
func (k *Keyspace) revertAlone(now time.Time, h crdt.HLC, e *revert.Edit, override bool) error {
	checked := override
	for edit := range e.Drafts() {
		_, _, err := k.rep.Update(now, h, k.lifetimes.visible, func(d *crdt.Draft) error {
			d.SetTime(now.UnixMilli())
			if err := edit(d); err != nil || checked {
				return err
			}
			return k.checkLimits(now, k.growthOfBatch(d))
		})
		if checked = true; err != nil {
			return err
		}
	}
	return nil
}

// AwaitReplicas waits until all replicas have the writes that this node has made so far.
func (u Undo) AwaitReplicas(ctx context.Context) error {
	return u.k.write(ctx, u.k.env.now(), concern{acks: client.AcksAll}, nil, func(crdt.HLC) error { return nil })
}
