package op

import "context"

type onlyMissingKey struct{}

// WithOnlyMissing returns a context for an update that replaces nothing; see client.Call.OnlyMissing
// and client.Call.Combine.
func WithOnlyMissing(ctx context.Context, combine bool) context.Context {
	return context.WithValue(ctx, onlyMissingKey{}, combine)
}

// OnlyMissing reports whether ctx derives from [WithOnlyMissing], and with which argument.
func OnlyMissing(ctx context.Context) (onlyMissing, combine bool) {
	combine, onlyMissing = ctx.Value(onlyMissingKey{}).(bool)
	return onlyMissing, combine
}
