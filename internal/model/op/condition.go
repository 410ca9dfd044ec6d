package op

import (
	"context"

	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Condition holds the fields of a client.Call that limit what an update replaces.
type Condition struct {
	OnlyMissing   bool
	Combine       *undo.Combine
	IfFingerprint uint64
}

type conditionKey struct{}

// WithCondition returns a context for an update with the condition c.
func WithCondition(ctx context.Context, c Condition) context.Context {
	return context.WithValue(ctx, conditionKey{}, c)
}

// ConditionOf returns the argument of [WithCondition], if ctx derives from it.
func ConditionOf(ctx context.Context) (c Condition, ok bool) {
	c, ok = ctx.Value(conditionKey{}).(Condition)
	return c, ok
}
