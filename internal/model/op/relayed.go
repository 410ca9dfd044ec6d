package op

import "context"

type relayedKey struct{}

// WithRelayedWatch returns a context for a watch that a node opens at a replica for its own client.
// Such a watch keeps the versions of its entries, but only a limited amount of their values.
func WithRelayedWatch(ctx context.Context) context.Context {
	return context.WithValue(ctx, relayedKey{}, true)
}

// IsRelayedWatch reports whether ctx derives from [WithRelayedWatch].
func IsRelayedWatch(ctx context.Context) bool { return ctx.Value(relayedKey{}) != nil }
