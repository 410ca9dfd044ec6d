package keyspace

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// Watch implements client.Keyspace.
func (k *Keyspace) Watch(_ context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	if err := o.Check(client.ModeEventual); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.done {
		return nil, client.ErrDraining
	}
	if o.Contents() {
		return k.contents(k.env.now()), nil
	}
	return k.feed.Watch(prefix, o)
}

// source is what the feed asks the keyspace.
type source struct{ k *Keyspace }

func (s source) Entry(c *crdt.Cell) client.Entry { return s.k.entry(c) }

func (s source) Page(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string, more bool) {
	return s.k.page(cells, prefix, from, s.k.shownOf)
}

func (s source) Causal() bool { return s.k.causal.Load() }
