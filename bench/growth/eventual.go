package main

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// drain reads all results of a listing.
func drain[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		if err != nil {
			return err
		}
	}
	return nil
}

// absent returns nil if err says that a key does not exist.
func absent(err error) error {
	switch {
	case errors.Is(err, client.ErrNotFound):
		return nil
	case err == nil:
		return errors.New("the key exists")
	}
	return err
}

func update(ctx context.Context, ks client.Keyspace, changes ...client.Change) error {
	return errorOf(ks.Update(ctx, changes, nil))
}

// fill applies the change c to n items. They are elements of c.Key, or keys if that is empty.
func fill(ctx context.Context, ks client.Keyspace, c client.Change, n int) (err error) {
	for i := 0; i < n && err == nil; {
		var changes []client.Change
		for ; i < n && len(changes) < 500; i++ {
			changes = append(changes, about(c, item(i)))
		}
		err = update(ctx, ks, changes...)
	}
	return err
}

// about returns the change c for one item; see fill.
func about(c client.Change, item string) client.Change {
	if c.Key == "" {
		c.Key = item
	} else if c.Verb != client.VerbLogAppend {
		c.Path = []string{item}
	}
	return c
}

// plainOperations returns the operations that both modes support, for a keyspace with n items.
func plainOperations(ctx context.Context, ks client.Keyspace, n int) []operation {
	put := func(key string, o *client.PutOptions) error { return errorOf(ks.Put(ctx, key, value, o)) }
	return []operation{
		{"Get", 0, func(i int) error { return errorOf(ks.Get(ctx, scattered(i, n), nil)) }},
		{"List 10", 0, func(i int) error {
			return drain(ks.List(ctx, "", &client.ListOptions{After: scattered(i, n), Limit: 10}))
		}},
		{"List all", n, func(int) error { return drain(ks.List(ctx, "", nil)) }},
		{"Info", 0, func(int) error { return errorOf(ks.Info(ctx)) }},
		{"Watch one key", 0, func(i int) error {
			w, err := ks.Watch(ctx, scattered(i, n), nil)
			return then(err, func() error { return errors.Join(errorOf(w.Next(ctx)), w.Close()) })
		}},
		{"Put", 0, func(i int) error { return put(scattered(i, n), nil) }},
		{"Put with a TTL", 0, func(i int) error { return put(scattered(i, n), &client.PutOptions{TTL: time.Hour}) }},
		{"Expire", 0, func(i int) error {
			return update(ctx, ks, client.Change{Verb: client.VerbExpire, Key: scattered(i, n), TTL: time.Hour})
		}},
		{"Delete and Put", 0, func(i int) error {
			return then(errorOf(ks.Delete(ctx, scattered(i, n), nil)), func() error { return put(scattered(i, n), nil) })
		}},
	}
}

func keyOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	ks, err := s.Keyspace(ctx, "keys")
	if err != nil {
		return nil, err
	}
	repeat := func(c client.Change) func(int) error { return func(int) error { return update(ctx, ks, c) } }
	operations := append(plainOperations(ctx, ks, n), []operation{
		{"Digest", 0, func(int) error { return errorOf(ks.Digest(ctx)) }},
		{"History", min(n, feed.MaxChanges), func(i int) error { // searches the keyspace's recent changes
			return errorOf(s.History(ctx, "keys", scattered(i, n), nil))
		}},
		{"Increment", 0, repeat(client.Change{Verb: client.VerbIncrement, Key: "number", N: 1})},
		{"CounterAdd", 0, repeat(client.Change{Verb: client.VerbCounterAdd, Key: "counter", N: 1})},
		{"FlagEnable", 0, repeat(client.Change{Verb: client.VerbFlagEnable, Key: "flag"})},
		{"BoundedAdd", 0, repeat(client.Change{Verb: client.VerbBoundedAdd, Key: "bounded", N: 1})},
		{"Status", 0, func(int) error { return errorOf(s.Status(ctx)) }},
	}...)
	return operations, errors.Join(
		fill(ctx, ks, client.Change{Verb: client.VerbPut, Value: value}, n),
		update(ctx, ks, client.Change{Verb: client.VerbBoundedCreate, Key: "bounded"}))
}

func setOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	return collectionOperations(ctx, s, n, client.Change{Verb: client.VerbSetAdd, Key: "all"}, client.VerbSetRemove)
}

func mapOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	return collectionOperations(ctx, s, n, client.Change{Verb: client.VerbMapPut, Key: "all", Value: value}, client.VerbMapRemove)
}

// collectionOperations returns the operations of the set or map that add fills.
func collectionOperations(ctx context.Context, s *server, n int, add client.Change, removeVerb client.Verb) ([]operation, error) {
	ks, err := s.Keyspace(ctx, "collections")
	if err != nil {
		return nil, err
	}
	remove, temporary, expiring := client.Change{Verb: removeVerb, Key: add.Key}, add, add
	temporary.Key = "temporary"
	expiring.Key, expiring.TTL = "expired", time.Nanosecond
	elements := func(key string, o client.ElementsOptions) error { return drain(ks.Elements(ctx, key, &o)) }
	return []operation{
		{"View", 0, func(int) error { return errorOf(ks.View(ctx, add.Key, nil)) }},
		{"View with a token", 0, func(int) error { return errorOf(ks.View(ctx, add.Key, &client.GetOptions{Token: new(client.Token)})) }},
		{"one element", 0, func(i int) error { return elements(add.Key, client.ElementsOptions{Under: []string{scattered(i, n)}}) }},
		{"10 elements", 0, func(int) error { return elements(add.Key, client.ElementsOptions{Limit: 10}) }},
		{"all elements", n, func(int) error { return elements(add.Key, client.ElementsOptions{}) }},
		{"List", 0, func(int) error { return drain(ks.List(ctx, "", nil)) }},
		{"History", 0, func(int) error { return errorOf(s.History(ctx, "collections", add.Key, nil)) }},
		{"add", 0, func(i int) error { return update(ctx, ks, about(add, scattered(i, n))) }},
		{"remove and add", 0, func(i int) error {
			return then(update(ctx, ks, about(remove, scattered(i, n))), func() error { return update(ctx, ks, about(add, scattered(i, n))) })
		}},
		{"Expire", 0, func(int) error {
			return update(ctx, ks, client.Change{Verb: client.VerbExpire, Key: add.Key, TTL: time.Hour})
		}},
		{"add after Expire", 0, func(i int) error { return update(ctx, ks, about(add, scattered(i, n))) }},
		{"View of expired elements", 0, func(int) error { return absent(errorOf(ks.View(ctx, expiring.Key, nil))) }},
		{"fill and Delete", n, func(int) error {
			return then(fill(ctx, ks, temporary, n), func() error { return errorOf(ks.Delete(ctx, temporary.Key, nil)) })
		}},
	}, errors.Join(fill(ctx, ks, expiring, n), fill(ctx, ks, add, n))
}

func logOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	ks, err := s.Keyspace(ctx, "logs")
	if err != nil {
		return nil, err
	}
	n = min(n/20, crdt.MaxLogCap)
	appendEntry := client.Change{Verb: client.VerbLogAppend, Key: "log", Value: value}
	return []operation{
		{"View", 0, func(int) error { return errorOf(ks.View(ctx, "log", nil)) }},
		{"10 entries", 0, func(int) error { return drain(ks.Elements(ctx, "log", &client.ElementsOptions{Limit: 10})) }},
		{"all entries", n, func(int) error { return drain(ks.Elements(ctx, "log", nil)) }},
		{"append", 0, func(int) error { return update(ctx, ks, appendEntry) }},
	}, errors.Join(update(ctx, ks, client.Change{Verb: client.VerbLogCap, Key: "log", N: int64(n)}), fill(ctx, ks, appendEntry, n))
}

type noPeers struct{}

func (noPeers) Wake(string, gossip.PeerID) {}

// ephemeralOperations uses a replica without a node, so that it can decide when the writer of an
// ephemeral map fails, returns and takes a new incarnation.
func ephemeralOperations(ctx context.Context, _ *server, n int) ([]operation, error) {
	inc := crdt.Inc(1 << 22)
	env := &keyspace.Env{
		Name: "growth", Inc: inc, Self: "growth", Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(),
		Waker: noPeers{}, Closed: func([]crdt.Inc) {}, Logger: slog.New(slog.DiscardHandler),
	}
	ks := keyspace.Open("ephemeral", env, storage.KeyspaceState{}, time.Now())
	become := func(state crdt.OwnerState) {
		if env.Owners.Set(inc, keyspace.Owner{Name: env.Name, State: state}) {
			ks.OwnerChanged(time.Now(), inc)
		}
	}
	become(crdt.OwnerAlive)
	put := client.Change{Verb: client.VerbMapPut, Key: "map", Value: value, Ephemeral: true}
	return []operation{
		{"rewrite", n, func(int) error { return fill(ctx, ks, put, n) }},
		{"fail and return", n, func(int) error {
			become(crdt.OwnerFailed)
			become(crdt.OwnerAlive)
			return nil
		}},
		{"renew after failure", n, func(int) error {
			become(crdt.OwnerFailed)
			inc++
			become(crdt.OwnerAlive)
			if renewed := ks.Renew(time.Now(), inc, keyspace.CauseClosed); renewed.Put != n {
				return errors.New("some fields were not written again")
			}
			return nil
		}},
		{"View after failure", 0, func(int) error {
			become(crdt.OwnerFailed)
			return absent(errorOf(ks.View(ctx, put.Key, nil)))
		}},
		{"remove after failure", 0, func(int) error {
			become(crdt.OwnerFailed)
			return update(ctx, ks, client.Change{Verb: client.VerbMapRemove, Key: put.Key, Path: []string{"absent"}})
		}},
	}, fill(ctx, ks, put, n)
}
