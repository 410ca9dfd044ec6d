package bulk

import (
	"context"
	"iter"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// KeysAt yields the keys that the keyspace had at an earlier time, like [Target.Keys]. It reads
// the first page at once, and returns it too. The keys can be iterated only once.
func (t *Target) KeysAt(ctx context.Context, when client.Moment) (iter.Seq2[KeyState, error], client.Past, error) {
	read := func(o client.PastOptions) (client.Past, error) {
		return reply.Document[client.Past](t.Conn.Call(ctx, &client.Call{Op: client.OpListAt, Keyspace: t.Name(), Key: t.Prefix, Past: &o}))
	}
	first, err := read(client.PastOptions{Moment: when})
	pages := func(yield func([]client.Change, error) bool) {
		page, err := first, error(nil)
		for yield(page.Contents, err) && err == nil && page.Next != "" {
			page, err = read(client.PastOptions{Cursor: page.Next})
		}
	}
	return func(yield func(KeyState, error) bool) {
		for k, err := range groupByKey(pages, func(string) bool { return false }) {
			if k.Kind == client.TypeLog || k.Kind == client.TypeBounded {
				k.Changes, k.Unexportable = nil, "a "+k.Kind.String()
			}
			if !yield(k, err) {
				return
			}
		}
	}, first, err
}

// WarnOfClockSkew writes the warning of [display.ClockSkew], if there is one, for an answer p that has just arrived.
func (r *Reporter) WarnOfClockSkew(when client.Moment, p client.Past, sent time.Time) {
	if warning := display.ClockSkew(when, p, sent, time.Now()); warning != "" {
		r.Notef("%s", warning)
	}
}
