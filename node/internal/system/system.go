package system

import (
	"context"
	"encoding/json"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/storage"
)

// Keyspaces holds the local replicas of the system keyspaces. Unlike other replicas,
// they are never dropped or replaced while the node runs.
type Keyspaces struct {
	Members  *keyspace.Keyspace // the member directory
	Registry *keyspace.Keyspace // the keyspace registry
	Strong   *keyspace.Keyspace // a gossiped copy of the placement entries
	Seals    *keyspace.Keyspace // the state of the protocol that garbage-collects closed incarnations
}

// Open opens the system keyspaces from the stored states, which are keyed by keyspace ID.
func Open(env *keyspace.Env, states map[string]storage.KeyspaceState, now time.Time) Keyspaces {
	open := func(name string) *keyspace.Keyspace { return keyspace.Open(name, env, states[name], now) }
	return Keyspaces{
		Registry: open(holdings.Catalog),
		Members:  open(holdings.Members),
		Seals:    open(holdings.Seals),
		Strong:   open(holdings.Strong),
	}
}

// All returns the system keyspaces, sorted by name.
func (k Keyspaces) All() []*keyspace.Keyspace {
	return []*keyspace.Keyspace{k.Registry, k.Members, k.Seals, k.Strong}
}

// PutJSON stores the JSON encoding of v under key.
func PutJSON(ctx context.Context, ks *keyspace.Keyspace, key string, v any, o *client.PutOptions) error {
	b, err := json.Marshal(v)
	if err == nil {
		_, err = ks.Put(ctx, key, b, o)
	}
	return err
}

// Watch calls handle for the current contents of ks and then for every change. It
// returns when ctx is done or ks is closed.
func Watch(ctx context.Context, ks *keyspace.Keyspace, handle func(client.Event)) {
	w, err := ks.Watch(ctx, "", nil)
	if err != nil {
		return // the node is stopping
	}
	defer w.Close()
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			return
		}
		handle(ev)
	}
}
