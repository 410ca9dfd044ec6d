package op

import "context"

type readOnlyKey struct{}

// WithReadOnly returns a context for a client that may not write to the keyspace of its call.
// Such a call leaves no trace in the cluster's data.
func WithReadOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, readOnlyKey{}, true)
}

// IsReadOnly reports whether ctx derives from [WithReadOnly].
func IsReadOnly(ctx context.Context) bool { return ctx.Value(readOnlyKey{}) != nil }
