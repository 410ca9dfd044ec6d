package op

import (
	"context"
	"sync/atomic"
)

type deferredFlushKey struct{}

// WithDeferredFlush returns a context for the calls of an endpoint that replies in batches. Its writes
// return before they would survive a crash, and set due. The endpoint must then call api.Server.Flush
// before it replies.
func WithDeferredFlush(ctx context.Context, due *atomic.Bool) context.Context {
	return context.WithValue(ctx, deferredFlushKey{}, due)
}

// DeferFlush records a write if ctx derives from [WithDeferredFlush], and reports whether it does.
func DeferFlush(ctx context.Context) bool {
	due, ok := ctx.Value(deferredFlushKey{}).(*atomic.Bool)
	if ok {
		due.Store(true)
	}
	return ok
}
