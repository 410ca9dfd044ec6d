package op

import "context"

type relayedKey struct{}

// WithRelayedWatch returns a context for a watch that a node opens at a replica for its own client.
// Such a watch keeps no copy of its entries. Like a watch of a local replica, it reports a gap as a resync.
func WithRelayedWatch(ctx context.Context) context.Context {
	return context.WithValue(ctx, relayedKey{}, true)
}

// IsRelayedWatch reports whether ctx derives from [WithRelayedWatch].
func IsRelayedWatch(ctx context.Context) bool { return ctx.Value(relayedKey{}) != nil }
