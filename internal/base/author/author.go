// Package author identifies who made a write, for the history of a keyspace.
package author

import (
	"context"
	"strings"
)

// An Author says who made a write. Either field is empty if it is unknown.
type Author struct {
	Client string // the name under which the client has authenticated
	Node   string // the node that the client has sent the write to
}

// String returns the form in which nodes exchange a. It is empty for the zero Author.
func (a Author) String() string {
	if a.Node == "" {
		return a.Client
	}
	return a.Client + "\x00" + a.Node
}

// Parse is the inverse of [Author.String].
func Parse(text string) (a Author) {
	a.Client, a.Node, _ = strings.Cut(text, "\x00")
	return a
}

// Restore is the client.Call.Author with which a client marks the writes of a restore or an import. The
// node appends it to the name of the client, so that an undo can tell that it would revert them.
const Restore = "+restore"

// SplitClient returns the name of a's client without the mark [Restore], and whether it had the mark.
func (a Author) SplitClient() (name string, restores bool) {
	return strings.CutSuffix(a.Client, Restore)
}

// WithRestore returns a context whose author has the mark [Restore].
func WithRestore(ctx context.Context) context.Context {
	by := Of(ctx)
	name, _ := by.SplitClient()
	by.Client = name + Restore
	return With(ctx, by)
}

type contextKey struct{}

// With returns a context whose writes are attributed to a.
func With(ctx context.Context, a Author) context.Context {
	return context.WithValue(ctx, contextKey{}, a)
}

// Of returns the author of the writes that are made with ctx.
func Of(ctx context.Context) Author {
	a, _ := ctx.Value(contextKey{}).(Author)
	return a
}
