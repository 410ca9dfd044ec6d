package wait

import (
	"context"
	"time"
)

// maxMargin is the most by which WithMargin shortens a deadline.
const maxMargin = 250 * time.Millisecond

// WithMargin returns a context that expires slightly before ctx: by a tenth of the remaining
// time, at most maxMargin. A handler that waits on it can still return a specific error
// before the caller times out.
func WithMargin(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/10, maxMargin)))
}
