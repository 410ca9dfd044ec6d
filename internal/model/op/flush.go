package op

import "context"

type deferredFlushKey struct{}

// WithDeferredFlush returns a context for the calls of an endpoint that replies in batches. Its writes
// return before they would survive a crash, so the endpoint must call api.Server.Flush before it replies.
func WithDeferredFlush(ctx context.Context) context.Context {
	return context.WithValue(ctx, deferredFlushKey{}, true)
}

// DefersFlush reports whether ctx derives from [WithDeferredFlush].
func DefersFlush(ctx context.Context) bool { return ctx.Value(deferredFlushKey{}) != nil }
