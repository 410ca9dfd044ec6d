package strong

import (
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
)

// Update implements client.Keyspace. It can only change when keys expire, because strong
// keyspaces have no CRDT types.
func (s *Space) Update(ctx context.Context, changes []client.Change, o *client.UpdateOptions) (client.Version, error) {
	r, err := strongwrite.Do(ctx, s.Call, &client.Call{Op: client.OpUpdate, Keyspace: s.name, Steps: changes, Update: o}, strongwrite.Options{})
	return r.Version, err
}

// View implements client.Keyspace. It always fails.
func (s *Space) View(context.Context, string, *client.GetOptions) (client.View, error) {
	return client.View{}, client.ErrTypes(s.name)
}

// Elements implements client.Keyspace. It always fails.
func (s *Space) Elements(context.Context, string, *client.ElementsOptions) iter.Seq2[client.Element, error] {
	return func(yield func(client.Element, error) bool) { yield(client.Element{}, client.ErrTypes(s.name)) }
}
