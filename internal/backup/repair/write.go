// Package repair is the writer of undo, rollback, restore and import.
//
// A repair has a source, which finds the wanted value of each key in the history or in a file. Package
// revert plans the change, and package managed says whether the key's owner allows it. [Apply] then
// writes each batch of plans to a [Store], on the condition that the keys are still as planned.
package repair

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Write is what a repair does with one key.
type Write struct {
	Key string
	revert.Plan
	// Owner and WantOwner are the kinds of the current and of the wanted record.
	Owner, WantOwner managed.Kind
	// Changes is the plan as an update, for a store that cannot write cells.
	Changes []client.Change
	// IfChanged, if not empty, is the reason to skip the write if the contents that Changes would
	// replace are no longer those in Listed. Both fields are used only in an eventual keyspace.
	IfChanged undo.Reason
	Listed    []client.Change
	// Entry is used only in a strong keyspace.
	Entry Entry
	// Applied is set by [Apply].
	Applied bool
}

// Protect skips w if the owner of its key does not allow the repair r to change it.
func (w *Write) Protect(r managed.Repair) {
	if w.Action == "" {
		return
	}
	action := managed.ActionOf(w.Exists, w.Action == undo.Put)
	if reason := managed.Obstacle(r, action, w.Owner, w.WantOwner); reason != "" {
		w.Skip(reason)
	}
}

// Skip cancels w.
func (w *Write) Skip(reason undo.Reason) { w.Action, w.Skipped = "", reason }

// Pending reports whether w has yet to be written.
func (w *Write) Pending() bool { return w.Action != "" && !w.Applied }

// A Store is a keyspace that a repair writes to.
type Store interface {
	// Apply executes the writes in order, and reports for each whether its key was still as planned.
	// After an error, the result covers the writes before the one that has failed.
	Apply(ctx context.Context, batch []*Write) (applied []bool, err error)
}

// maxAttempts limits how often [Apply] tries a key that other clients keep changing.
const maxAttempts = 8

// Apply writes a batch to s. If a key has changed since its plan was made, Apply calls replan, which
// updates or skips the write. If replan is nil, Apply skips the write itself.
func Apply(ctx context.Context, s Store, batch []*Write, replan func(*Write)) error {
	for attempt := 1; len(batch) > 0; attempt++ {
		applied, err := s.Apply(ctx, batch)
		var again []*Write
		for i, ok := range applied {
			switch w := batch[i]; {
			case ok:
				w.Applied = w.Action != "" // a store may skip a write itself
			case replan == nil || attempt == maxAttempts:
				w.Skip(undo.Changed)
			default:
				replan(w)
				if w.Pending() {
					again = append(again, w)
				}
			}
		}
		if err != nil {
			return err
		}
		batch = again
	}
	return nil
}
