package hold

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// sessionTTL is how long a key in a strong keyspace outlives the node that holds it.
	sessionTTL = 10 * time.Second
	// rewritePause limits how often a key that keeps being deleted is written again.
	rewritePause = 100 * time.Millisecond
	// retryDelay is the pause after a failure to watch or write the key.
	retryDelay = time.Second
)

// A heldKey keeps one key in existence. So that the key does not outlive the node either, it
// is ephemeral in an eventual keyspace, and bound to a lease session in a strong one.
//
// Holders of the same key do not coordinate. Each writes the key when it starts and
// whenever the key is missing, and deletes it at the end only if the value is its own.
type heldKey struct {
	cfg      *Config
	entry    client.HoldEntry
	keyspace client.Keyspace
	strong   client.Strong // nil for an eventual keyspace
	cancel   context.CancelFunc
	stopped  chan struct{} // closed when maintain has returned

	// These fields belong to maintain while it runs.
	version client.Version // of the last write
	session client.Session
	failing bool // the latest attempt to write the key again has failed
}

// holdKey writes the key, and starts to maintain it.
func holdKey(ctx context.Context, cfg *Config, e client.HoldEntry) (k *heldKey, err error) {
	if err := cmp.Or(client.CheckKeyspaceName(e.Keyspace), client.CheckKey(e.Key)); err != nil {
		return nil, err
	}
	e.Value = slices.Clone(e.Value)
	k = &heldKey{cfg: cfg, entry: e, stopped: make(chan struct{})}
	switch {
	case cfg.IsStrong(ctx, e.Keyspace):
		k.strong, err = cfg.Cluster.Strong(ctx, e.Keyspace)
		k.keyspace = k.strong
	case !cfg.Replicates(e.Keyspace): // a forwarded write would be tied to the wrong node
		err = fmt.Errorf("%w: node %s does not replicate keyspace %s, so it cannot hold a key there; make it join the keyspace, or use another node", client.ErrBadRequest, cfg.Node, e.Keyspace)
	default:
		k.keyspace, err = cfg.Cluster.Keyspace(ctx, e.Keyspace)
	}
	if err != nil {
		return nil, err
	}
	if err := k.write(ctx); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		_ = k.remove(ctx) // the write may have been applied; if this fails too, the session expires
		return nil, err
	}
	ctx, k.cancel = context.WithCancel(context.Background())
	go k.maintain(ctx)
	return k, nil
}

func (k *heldKey) write(ctx context.Context) (err error) {
	o := client.PutOptions{Ephemeral: true}
	if k.strong != nil {
		if k.session == nil || wait.Closed(k.session.Lost()) {
			if k.session, err = k.strong.NewSession(ctx, &client.SessionOptions{TTL: sessionTTL}); err != nil {
				return err
			}
		}
		o = client.PutOptions{Session: k.session.ID()}
	}
	version, err := k.keyspace.Put(ctx, k.entry.Key, k.entry.Value, &o)
	if err == nil {
		k.version = version
	}
	return setting.ForCLI(err) // the client may be the CLI
}

// maintain writes the key again whenever it is missing, until ctx is done.
func (k *heldKey) maintain(ctx context.Context) {
	defer close(k.stopped)
	for {
		err := k.rewriteWhenMissing(ctx)
		if wait.Sleep(ctx, retryDelay) != nil {
			return
		}
		k.cfg.Logger.Debug("failed to maintain a held key; retrying", "keyspace", k.entry.Keyspace, "err", err)
	}
}

func (k *heldKey) rewriteWhenMissing(ctx context.Context) error {
	w, err := client.WatchKey(ctx, k.keyspace, k.entry.Key, nil)
	if err != nil {
		return err
	}
	defer w.Close()
	for exists := false; ; {
		ev, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if ev.Type == client.EventPut || ev.Type == client.EventDelete || ev.Type == client.EventResync {
			exists = ev.Type == client.EventPut
		}
		if !exists && (ev.Type == client.EventDelete || ev.Type == client.EventSynced) {
			err := k.write(ctx)
			if err != nil && !k.failing && ctx.Err() == nil {
				k.cfg.Logger.Warn("failed to write a held key again, so it is missing; retrying", "keyspace", k.entry.Keyspace, "err", err)
			}
			if k.failing = err != nil; k.failing {
				return err
			}
			if err := wait.Sleep(ctx, rewritePause); err != nil {
				return err
			}
		}
	}
}

// stop ends maintain and waits for it.
func (k *heldKey) stop() {
	k.cancel()
	<-k.stopped
}

// remove deletes the key, unless another write has replaced the held value.
func (k *heldKey) remove(ctx context.Context) error {
	if k.session != nil {
		return k.session.Close(ctx)
	}
	if k.version.IsZero() {
		return nil
	}
	e, err := k.keyspace.Get(ctx, k.entry.Key, &client.GetOptions{Siblings: true})
	if errors.Is(err, client.ErrNotFound) {
		// Other nodes may have removed the key because they considered this node gone. The
		// node would then restore it, unless it has deleted the key itself.
		return k.delete(ctx)
	}
	if err != nil {
		return err
	}
	own := func(s client.Sibling) bool {
		// A node rewrites its ephemeral values under new versions when it renews its incarnation.
		renewed := s.Origin == k.cfg.Node && s.Version.Inc != k.version.Inc && bytes.Equal(s.Value, k.entry.Value)
		return s.Version == k.version || renewed
	}
	switch {
	case own(client.Sibling{Value: e.Value, Version: e.Version, Origin: e.Origin}):
	case !slices.ContainsFunc(e.Siblings, own):
		return nil
	case !e.Ephemeral && e.Expires.IsZero() && e.Type == client.TypeRegister:
		// A concurrent plain value hides the held one, and a Delete would remove both.
		_, err = k.keyspace.Put(ctx, k.entry.Key, e.Value, nil)
		return k.overrideFreeze(ctx, err, client.Change{Verb: client.VerbPut, Key: k.entry.Key, Value: e.Value})
	}
	return k.delete(ctx)
}

func (k *heldKey) delete(ctx context.Context) error {
	_, err := k.keyspace.Delete(ctx, k.entry.Key, nil)
	return k.overrideFreeze(ctx, err, client.Change{Verb: client.VerbDelete, Key: k.entry.Key})
}

// overrideFreeze applies a change that has failed with err, if the cause was a freeze. The end of a
// hold is like an expiry, which a freeze does not stop either.
func (k *heldKey) overrideFreeze(ctx context.Context, err error, c client.Change) error {
	if errors.Is(err, client.ErrFrozen) {
		_, err = k.keyspace.Update(ctx, []client.Change{c}, &client.UpdateOptions{Override: true})
	}
	return err
}
