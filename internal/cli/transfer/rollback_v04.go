package transfer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// counterUnsafe is why a comparison of states cannot restore a deleted counter.
const counterUnsafe undo.Reason = "version 0.4 could count a restored counter twice"

// rollbackV04 rolls back while the history is on nodes of version 0.4, which can list the past but
// cannot plan an undo. It compares that listing with the present, as an import does.
func rollbackV04(ctx context.Context, c *bulk.Target, o UndoOptions, approve func(Plan) error) (plan Plan, err error) {
	c.Conn.Notef("the history is on nodes of version 0.4, so this rollback does not recognize Redis locks or renewed TTLs")
	sent := time.Now()
	keys, past, err := c.KeysAt(ctx, o.Since)
	if err != nil {
		return plan, err
	}
	c.Conn.WarnOfClockSkew(o.Since, past, sent)
	skew := time.Until(past.Now)
	var states []bulk.KeyState
	expired := make(map[string]bool)
	for k, err := range keys {
		if err != nil {
			return plan, err
		}
		states = append(states, k)
		expired[k.Key] = slices.ContainsFunc(k.Changes, func(c bulk.KeyChange) bool { return !c.Expires.IsZero() && c.Expires.Before(time.Now()) })
	}
	revision, err := c.Revision(ctx)
	if err != nil {
		return plan, err
	}
	fences, err := c.Fences(ctx, revision)
	earlier, earlierErr := c.FencesAt(ctx, past)
	if fences, err = append(fences, earlier...), cmp.Or(err, earlierErr); err != nil {
		return plan, err
	}
	var steps []program.Step
	review := func(have, want bulk.KeyState, changes []client.Change) (skip bool) {
		key := cmp.Or(have.Key, want.Key)
		d := KeyPlan{Action: string(undo.Put), Key: display.Printable(key), Current: describeState(have), Then: describeState(want)}
		step := program.Step{Op: program.OpDelete, Key: key}
		d.reason = obstacleV04(have, want, expired[key], fences.Protect(key))
		if d.reason == "" && len(changes) > 0 {
			d.reason = c.Plan(&have, &want, time.Now()).Skipped
		}
		switch {
		case len(changes) == 0 && (d.reason == "" || d.reason == undo.Fenced):
			return false
		case d.reason != "":
			d.Action, d.Then = string(undo.Skip), "("+string(d.reason)+")"
			plan.SkippedKeys.Add(c.Name(), key, d.reason)
		case len(want.Changes) == 0:
			d.Action = string(undo.Delete)
		default:
			put := want.Changes[0]
			if step.Op, step.Value, step.Flags = program.OpSet, put.Value, put.Flags; !put.Expires.IsZero() {
				step.Expiry = program.Expiry{Kind: program.At, Millis: put.Expires.UnixMilli()}
			}
		}
		if plan.Differences = append(plan.Differences, d); d.reason == "" && c.Strong != nil {
			steps = append(steps, step)
		}
		return d.reason != ""
	}
	merge := func(dryRun bool) error {
		plan.Differences, plan.SkippedKeys = []KeyPlan{}, nil
		m := bulk.Merger{Target: c, DryRun: dryRun, Exact: true, Override: c.Settings.Frozen, Skip: review}
		err := m.Run(ctx, c.Keys(ctx, revision), func(yield func(bulk.KeyState, error) bool) {
			for i := 0; i < len(states) && yield(states[i], nil); i++ {
			}
		}, len(states))
		plan.Name, plan.Counts = m.Name(), m.Counts
		return err
	}
	plan = Plan{Result: Result{DryRun: o.DryRun}, To: past.At.UTC(), Node: past.Node, Late: past.Late}
	if err := merge(true); err != nil {
		return plan, err
	}
	if err := approve(plan); err != nil || o.DryRun || plan.Put+plan.Deleted == 0 {
		return plan, err
	}
	if plan.UndoTo = timeAt(skew); c.Strong != nil {
		return plan, writeUnlessChanged(ctx, c, steps, revision)
	}
	err = merge(false)
	return plan, err
}

// obstacleV04 says why a key must be left alone. It returns "" if there is no reason.
func obstacleV04(have, want bulk.KeyState, expired, fenced bool) undo.Reason {
	for _, k := range []bulk.KeyState{want, have} {
		switch {
		case k.Unexportable == "":
		case k.Unexportable != bulk.BoundToNode:
			return undo.Reason(k.Unexportable)
		case k.Kind == client.TypeRegister:
			return undo.Bound
		}
	}
	switch {
	case fenced:
		return undo.Fenced
	case expired:
		return undo.Expired
	case have.Unexportable != "" && len(want.Changes) > 0 && have.Kind != want.Kind:
		return undo.Ephemeral
	case want.Kind == client.TypeCounter && have.Kind != want.Kind:
		return counterUnsafe
	}
	return ""
}

func describeState(k bulk.KeyState) string {
	changes := make([]client.Change, min(len(k.Changes), 16)) // more than fit in a table cell
	for i := range changes {
		changes[i] = k.Changes[i].Change
	}
	return display.PastValue(&client.PastValue{Type: k.Kind, Value: []byte(display.Contents(changes))})
}

// writeUnlessChanged runs steps in batches. It stops at a batch with a key that has changed since
// the revision.
func writeUnlessChanged(ctx context.Context, c *bulk.Target, steps []program.Step, revision uint64) error {
	for len(steps) > 0 {
		var p program.Program
		for bytes := 0; len(steps) > 0; steps = steps[1:] {
			if bytes += 128 + 2*len(steps[0].Key) + len(steps[0].Value); bytes > client.MaxUpdateBytes && len(p.Steps) > 0 {
				break
			}
			p.Steps, p.Guards = append(p.Steps, steps[0]), append(p.Guards, program.Guard{Key: steps[0].Key, Since: revision})
		}
		r, err := c.Conn.StrongCall(ctx, c.Name(), &client.StrongCall{Kind: client.CallProgram, Program: &p})
		if err != nil {
			return err
		} else if r.Outcome.Conflict {
			return fmt.Errorf("%w: a key has changed since revision %d, on which the plan was based", client.ErrConflict, revision)
		}
	}
	return nil
}
