package op

import "context"

type mergedKey struct{}

// WithMerged returns a context for an update that an endpoint has merged from independent puts. A
// local replica applies the update only if the keyspace's limits would also allow each put by
// itself. Otherwise it fails with client.ErrBadRequest, and the endpoint repeats the puts one by one.
func WithMerged(ctx context.Context) context.Context {
	return context.WithValue(ctx, mergedKey{}, true)
}

// IsMerged reports whether ctx derives from [WithMerged].
func IsMerged(ctx context.Context) bool { return ctx.Value(mergedKey{}) != nil }
