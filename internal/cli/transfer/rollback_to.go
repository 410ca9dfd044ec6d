package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Plan describes a rollback to an earlier time.
type Plan struct {
	Result
	To          time.Time `json:"to"`   // by the clock of Node
	Node        string    `json:"node"` // the node whose history was read
	Late        int       `json:"late"` // see client.Past
	Differences []KeyPlan `json:"differences"`
	// UndoTo is the time to roll back to in order to undo this rollback. It is zero if the
	// rollback has written nothing.
	UndoTo time.Time `json:"undo_to,omitzero"`
}

// Moment formats p.To or p.UndoTo for the flag --to. It names p.Node, because by another node's
// clock, the time may fall in the middle of the writes to undo.
func (p *Plan) Moment(t time.Time) string {
	return display.Timestamp(t) + "@" + display.Printable(p.Node)
}

// A KeyPlan is what a rollback does with one key. All fields are text for people.
type KeyPlan struct {
	Action  string `json:"action"` // put, delete or skip
	Key     string `json:"key"`
	Current string `json:"current"`
	Then    string `json:"then"` // the earlier value, or why the key is skipped
}

// RollbackTo restores the keys with the given prefix to their state at an earlier time, with
// ordinary writes. Once it has read that whole state and compared it with the present, it calls
// approve. It writes only if approve returns nil. In a strong keyspace, it stops with
// client.ErrConflict rather than overwrite a key that has changed since that comparison.
func (t *Client) RollbackTo(ctx context.Context, keyspace, prefix string, when client.Moment, o RollbackOptions, approve func(Plan) error) (plan Plan, err error) {
	err = t.withPrefix(ctx, keyspace, prefix, func(c *bulk.Target) error {
		if err := requireReady(ctx, c); err != nil {
			return err
		}
		keys, past, err := c.KeysAt(ctx, when)
		if err != nil {
			return err
		}
		received := time.Now()
		var states []bulk.KeyState
		for k, err := range keys {
			if err != nil {
				return err
			}
			states = append(states, k)
		}
		revision, err := c.Revision(ctx)
		if err != nil {
			return err
		}
		fences, err := c.Fences(ctx, revision)
		if err != nil {
			return err
		}
		earlier, err := c.FencesAt(ctx, past) // the history lacks the keys that were behind these
		if err != nil {
			return err
		}
		fences = append(fences, earlier...)
		review := func(have, want bulk.KeyState, changes []client.Change) bool {
			return plan.review(have, want, changes, fences)
		}
		applied := 0
		merge := func(dryRun bool) error {
			plan.Differences = []KeyPlan{}
			m := bulk.Merger{Target: c, DryRun: dryRun, Exact: true, KeepRenewed: true, Override: c.Settings.Frozen, Revision: revision, Skip: review}
			err := m.Run(ctx, c.Keys(ctx, revision), func(yield func(bulk.KeyState, error) bool) {
				for i := 0; i < len(states) && yield(states[i], nil); i++ {
				}
			}, len(states))
			plan.Result, applied = resultOf(&m), m.Applied
			return err
		}
		plan = Plan{To: past.At.UTC(), Node: past.Node, Late: past.Late}
		if err := merge(true); err != nil {
			return err
		}
		if plan.DryRun = o.DryRun; plan.Put+plan.Deleted == 0 {
			o.DryRun = true // there is nothing to write
		}
		if err := approve(plan); err != nil || o.DryRun {
			return err
		}
		plan.UndoTo = past.Now.Add(time.Since(received) - time.Millisecond).Truncate(time.Millisecond).UTC()
		switch err := merge(false); {
		case revision != 0 && errors.Is(err, client.ErrConflict):
			done := "stopped partway"
			if applied == 0 {
				done, plan.UndoTo = "nothing was changed", time.Time{}
			}
			return fmt.Errorf("%s: %w, on which the plan was based; repeat the command with --to %s for a new plan", done, err, plan.Moment(plan.To))
		case err != nil:
			return fmt.Errorf("stopped partway; repeat the command with --to %s to finish: %w", plan.Moment(plan.To), err)
		}
		return nil
	})
	if err != nil {
		err = fmt.Errorf("rollback: %w", err)
	}
	return plan, err
}

// review implements bulk.Merger.Skip, and adds the key to p.Differences.
func (p *Plan) review(have, want bulk.KeyState, changes []client.Change, fences bulk.Fences) (skip bool) {
	d := KeyPlan{Action: "put", Key: display.Printable(cmp.Or(have.Key, want.Key)), Current: describe(have), Then: describe(want)}
	why := cmp.Or(unrestorable(want), unrestorable(have))
	if why == "" && want.Key != "" && len(want.Changes) == 0 && want.Unexportable == "" {
		// Deleting the key would also remove a value that its owner keeps renewing.
		why = "the earlier value has expired"
	}
	if why == "" && have.Unexportable != "" && len(want.Changes) > 0 && have.Kind != want.Kind {
		why = "changing its type would delete its ephemeral parts"
	}
	if len(changes) > 0 && fences.Protect(cmp.Or(have.Key, want.Key)) {
		why = "its Consul prefix is or was in an eventual keyspace"
	}
	switch {
	case why != "":
		d.Action, d.Then = "skip", "("+why+")"
	case len(changes) == 0:
		return false
	case len(want.Changes) == 0:
		d.Action = "delete"
	}
	p.Differences = append(p.Differences, d)
	return why != ""
}

// unrestorable says why a rollback must leave a key alone that has, or has had, the state k. It
// returns "" if there is no reason. A set or map may have ephemeral parts beside the others.
func unrestorable(k bulk.KeyState) string {
	switch {
	case k.Unexportable != bulk.BoundToNode:
		return k.Unexportable
	case k.Kind == client.TypeRegister:
		return "bound to a node or a lease session"
	}
	return ""
}

func describe(k bulk.KeyState) string {
	changes := make([]client.Change, min(len(k.Changes), 16)) // more than fit in a table cell
	for i := range changes {
		changes[i] = k.Changes[i].Change
	}
	if k.Kind == client.TypeRegister {
		return display.Contents(changes)
	}
	return k.Kind.String() + " " + display.Shorten([]byte(display.Contents(changes)))
}
