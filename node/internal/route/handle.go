package route

import (
	"context"
	"iter"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// Keyspace returns a handle for an embedding application. It creates an eventual keyspace that
// does not exist, if this node is configured to replicate it.
func (r *Router) Keyspace(name string) (client.Keyspace, error) {
	base, shadowed := strings.CutSuffix(name, client.EventualSuffix)
	if err := client.CheckKeyspaceName(base); err != nil {
		return nil, err
	}
	set := r.cfg.Replicas
	knowsAll := set.KnowsKeyspaces() // first, so that Discover applies the entries of a sync that has just finished
	known := set.Discover(base)
	if shadowed {
		return r.Lookup(name)
	}
	h := newHandle(target{router: r, name: name, strong: r.cfg.Strong.IsStrong(name)})
	if !h.target.strong && set.Wants(name) && name != client.ServicesKeyspace && (known || knowsAll) { // if the node cannot tell yet whether the keyspace exists, the handle's first call opens it
		replica, err := set.Open(name)
		if err != nil {
			return nil, r.ForApplication(err)
		}
		h.cached.Store(replica)
	}
	return h, nil
}

// Lookup is like Keyspace, but never creates a keyspace. If this node is configured to replicate
// the keyspace and does not know it, the error matches client.ErrNoKeyspace, or client.ErrJoining
// until the keyspace registry has synced.
func (r *Router) Lookup(name string) (client.Keyspace, error) {
	t, err := r.resolveExisting(name, false)
	if err != nil {
		return nil, err
	}
	return newHandle(t), nil
}

// A handle implements client.Keyspace for an embedding application. It stays valid when
// the node leaves or joins the keyspace, and when the keyspace is removed.
//
// As a fast path, the handle calls a local replica directly if that replica can answer
// without waiting (see target.placeAtOnce). Every other call is wrapped in a
// client.Call and routed like a call from a network client.
type handle struct {
	target target
	routed client.Keyspace                  // turns each method call into a client.Call on the target
	cached atomic.Pointer[replicas.Replica] // avoids the lookup by name; may be nil, or a replica that has been dropped
}

func newHandle(t target) *handle {
	h := &handle{target: t}
	h.routed = client.NewKeyspace(t.router.ApplicationCaller(&h.target), t.name)
	return h
}

// replica returns this node's eventual replica of the keyspace, or nil.
func (h *handle) replica() *replicas.Replica {
	replica := h.cached.Load()
	if replica == nil || replica.Gone() {
		if replica = h.target.router.cfg.Replicas.Get(h.target.name); replica != nil {
			h.cached.Store(replica)
		}
	}
	return replica
}

// run calls method on the local replica if that replica can answer without waiting.
// Otherwise, or if the replica was dropped during the call, run calls method on
// h.routed, which takes the normal routing path.
func run[T any](ctx context.Context, h *handle, writes, addsData bool, method func(client.Keyspace) (T, error)) (T, error) {
	if ks, replica := h.target.placeAtOnce(h.replica(), writes, addsData); ks != nil {
		if v, err := method(ks); err == nil || !h.target.dropped(ctx, replica, err) {
			return v, h.target.router.ForApplication(err)
		}
	}
	return method(h.routed)
}

// Name implements client.Keyspace.
func (h *handle) Name() string { return h.target.name }

// Put implements client.Keyspace.
func (h *handle) Put(ctx context.Context, key string, value []byte, o *client.PutOptions) (client.Version, error) {
	return run(ctx, h, true, true, func(ks client.Keyspace) (client.Version, error) { return ks.Put(ctx, key, value, o) })
}

// Delete implements client.Keyspace.
func (h *handle) Delete(ctx context.Context, key string, o *client.DeleteOptions) (client.Deletion, error) {
	return run(ctx, h, true, false, func(ks client.Keyspace) (client.Deletion, error) { return ks.Delete(ctx, key, o) })
}

// Update implements client.Keyspace.
func (h *handle) Update(ctx context.Context, changes []client.Change, o *client.UpdateOptions) (client.Version, error) {
	if err := client.CheckChanges(changes); err != nil {
		return client.Version{}, err
	}
	return run(ctx, h, true, updateAddsData(changes), func(ks client.Keyspace) (client.Version, error) { return ks.Update(ctx, changes, o) })
}

// Get implements client.Keyspace.
func (h *handle) Get(ctx context.Context, key string, o *client.GetOptions) (client.Entry, error) {
	// This is the body of the function run, inlined by hand for speed. Returning the
	// Entry through run and its closure would take a third of the time of a local read.
	if ks, replica := h.target.placeAtOnce(h.replica(), false, false); ks != nil {
		if e, err := ks.Get(ctx, key, o); err == nil || !h.target.dropped(ctx, replica, err) {
			return e, h.target.router.ForApplication(err)
		}
	}
	return h.routed.Get(ctx, key, o)
}

// View implements client.Keyspace.
func (h *handle) View(ctx context.Context, key string, o *client.GetOptions) (client.View, error) {
	return run(ctx, h, false, false, func(ks client.Keyspace) (client.View, error) { return ks.View(ctx, key, o) })
}

// List implements client.Keyspace.
func (h *handle) List(ctx context.Context, prefix string, o *client.ListOptions) iter.Seq2[client.Entry, error] {
	if ks, _ := h.target.placeAtOnce(h.replica(), false, false); ks != nil {
		return ks.List(ctx, prefix, o)
	}
	t := h.target
	t.list = new(listState)
	return client.NewKeyspace(t.router.ApplicationCaller(&t), t.name).List(ctx, prefix, o)
}

// Elements implements client.Keyspace.
func (h *handle) Elements(ctx context.Context, key string, o *client.ElementsOptions) iter.Seq2[client.Element, error] {
	if ks, _ := h.target.placeAtOnce(h.replica(), false, false); ks != nil {
		return ks.Elements(ctx, key, o)
	}
	return h.routed.Elements(ctx, key, o)
}

// Info implements client.Keyspace. It describes this node's replica if there is one, even
// during the initial sync.
func (h *handle) Info(ctx context.Context) (client.KeyspaceInfo, error) { return h.routed.Info(ctx) }

// Digest implements client.Keyspace. It uses the same replica as Info.
func (h *handle) Digest(ctx context.Context) (client.Digest, error) { return h.routed.Digest(ctx) }

// Watch implements client.Keyspace. During the initial sync, the watch delivers the data as it
// arrives, and sends its synced event when the sync is complete.
func (h *handle) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	return h.routed.Watch(ctx, prefix, o)
}
