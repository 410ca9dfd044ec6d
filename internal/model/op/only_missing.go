package op

import "context"

type onlyMissingKey struct{}

// WithOnlyMissing returns a context for an update that fails if one of its keys exists; see
// client.Call.OnlyMissing.
func WithOnlyMissing(ctx context.Context) context.Context {
	return context.WithValue(ctx, onlyMissingKey{}, true)
}

// IsOnlyMissing reports whether ctx derives from [WithOnlyMissing].
func IsOnlyMissing(ctx context.Context) bool { return ctx.Value(onlyMissingKey{}) != nil }
