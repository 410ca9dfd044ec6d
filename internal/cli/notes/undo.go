package notes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// Undoable is the note for a command that has changed keys under a prefix since began. It qualifies the
// given promise of an undo unless the keyspace's history has recorded that period, which it does not on a
// nearly full disk, for example.
func Undoable(ctx context.Context, c client.Caller, keyspace, prefix string, began time.Time, promise string) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	period := &client.PastOptions{Moment: client.Moment{Ago: max(deadline.Sub(began), time.Millisecond)}, Limit: 1} // reaches back to began, whenever the call arrives
	past, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Key: prefix, Past: period}))
	if errors.Is(err, client.ErrCompacted) {
		return "this cannot be undone: " + display.OneLine(err.Error())
	}
	start := past.Now.Add(-time.Since(began)).Truncate(time.Millisecond) // began, by the clock of the history
	recorded := slices.ContainsFunc(past.Changes, func(c client.PastChange) bool { return !c.Time.Before(start) })
	for _, gap := range past.Gaps {
		switch overlaps := gap.To.After(start) || gap.To.Equal(start) && !gap.From.IsZero(); {
		case !overlaps:
		case recorded:
			return "this may not be undoable, because the history lacks the changes " + display.Gap(gap) + "; for what it has recorded, " + promise
		default:
			return "this cannot be undone, because the history lacks the changes " + display.Gap(gap)
		}
	}
	if err != nil || !recorded {
		return Unconfirmed(promise)
	}
	return promise
}

// ClockSkew returns the warning of [display.ClockSkew] for a key that did not exist at the
// time when. That answer is an error, which lacks the node's clock.
func ClockSkew(ctx context.Context, c client.Caller, keyspace, key string, when client.Moment) string {
	if when.At.IsZero() {
		return ""
	}
	ctx, cancel := limit(ctx)
	defer cancel()
	sent := time.Now()
	past, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Key: key, Past: &client.PastOptions{Moment: when, Limit: 1}}))
	if err != nil {
		return ""
	}
	return display.ClockSkew(when, past, sent, time.Now())
}

// Unconfirmed qualifies the promise of an undo, if the history has not confirmed it.
func Unconfirmed(promise string) string {
	return "cannot tell whether the history has recorded this; if it has, " + promise
}
