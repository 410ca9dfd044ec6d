package keyspace

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/revert"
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
				return nil, fmt.Errorf("restore key %.100q: %w", e.Key, err)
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
	err = k.write(ctx, now, concern{durable: k.env.Writer != nil}, nil, func(h crdt.HLC) error {
		for _, e := range edits {
			if !e.Holds(k.index) {
				applied = append(applied, false)
				continue
			}
			// The limits are checked once for each key, so that they never stop an edit halfway.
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
			applied = append(applied, true)
		}
		return nil
	})
	return applied, err
}

// AwaitReplicas waits until all replicas have the writes that this node has made so far.
func (u Undo) AwaitReplicas(ctx context.Context) error {
	return u.k.write(ctx, u.k.env.now(), concern{acks: client.AcksAll}, nil, func(crdt.HLC) error { return nil })
}
