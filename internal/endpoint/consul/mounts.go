package consul

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/program"
)

// A request whose keys are moving is repeated with this backoff, for at most moveTimeout.
const (
	minMoveBackoff, maxMoveBackoff = 20 * time.Millisecond, 250 * time.Millisecond
	moveTimeout                    = strongkv.QuorumTimeout
)

var (
	// errMoving means that a request had no effect, because it reached the wrong keyspace or a move
	// is in progress.
	errMoving = errors.New("the keys are moving between keyspaces")
	// errReroute ends a blocking query so that it is routed again.
	errReroute = errors.New("the query must be routed again")
)

// mounts are the prefixes that eventual keyspaces serve.
type mounts []consulmount.Mount

// of returns the mount that serves key.
func (ms mounts) of(key string) (consulmount.Mount, bool) {
	i := slices.IndexFunc(ms, func(m consulmount.Mount) bool { return strings.HasPrefix(key, m.Prefix) })
	if i < 0 {
		return consulmount.Mount{}, false
	}
	return ms[i], true
}

// touching returns the mounts that serve key or, if prefix is set, any key that starts with it.
func (ms mounts) touching(key string, prefix bool) mounts {
	return keep(ms, func(m *consulmount.Mount) bool { return touches(key, prefix, m.Prefix) })
}

func touches(key string, prefix bool, mounted string) bool {
	return strings.HasPrefix(key, mounted) || prefix && strings.HasPrefix(mounted, key)
}

// readMounts returns the mounts that this node has heard of.
func (s *Server) readMounts(ctx context.Context) (ms mounts, err error) {
	registry, err := s.node.Lookup(consulmount.Registry)
	if err != nil {
		return nil, err
	}
	for e, err := range registry.List(ctx, consulmount.MountKey, nil) {
		var m consulmount.Mount
		if err == nil {
			err = json.Unmarshal(e.Value, &m)
		}
		if err != nil {
			return nil, fmt.Errorf("read the Consul prefixes of eventual keyspaces: %w", err)
		}
		if m.Routes() && m.Strong == s.opts.Keyspace {
			ms = append(ms, m)
		}
	}
	return ms, nil
}

// A mountEpoch lasts until a mount changes.
type mountEpoch struct {
	mu  sync.Mutex // protects the fields below
	ctx context.Context
	end context.CancelFunc
}

// current returns a context that is canceled when the epoch ends.
func (e *mountEpoch) current() context.Context {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx == nil {
		e.ctx, e.end = context.WithCancel(context.Background())
	}
	return e.ctx
}

func (e *mountEpoch) advance() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx != nil {
		e.end()
		e.ctx = nil
	}
}

// watchMounts ends the epoch whenever a mount may have changed, until ctx is done.
func (s *Server) watchMounts(ctx context.Context) {
	for {
		w, err := s.watch(ctx, consulmount.Registry, consulmount.MountKey)
		if err == nil {
			err = drain(ctx, w, s.epoch.advance)
		}
		if wait.Sleep(ctx, time.Second) != nil {
			return
		}
		s.opts.Logger.Debug("watching the Consul prefixes again", "err", err)
	}
}

// watch watches the changes to a prefix of an eventual keyspace, without checking permissions.
func (s *Server) watch(ctx context.Context, keyspace, prefix string) (client.Watch, error) {
	ks, err := s.node.Lookup(keyspace)
	if err != nil {
		return nil, err
	}
	return ks.Watch(ctx, prefix, &client.WatchOptions{UpdatesOnly: true})
}

// drain calls changed for each event of w that can concern Consul's keys, until w fails or ctx is
// done. It closes w.
func drain(ctx context.Context, w client.Watch, changed func()) error {
	defer w.Close()
	for {
		switch ev, err := w.Next(ctx); {
		case err != nil:
			return err
		case ev.Type != client.EventHeartbeat && !consulmount.IsForeign(ev.Entry.Key):
			changed()
		}
	}
}

// withMounts calls serve with the current mounts. It calls it again while the keys are moving,
// and if the mounts change during a blocking query.
func (r *request) withMounts(serve func(mounts) (any, error)) (any, error) {
	outer, end := r.ctx, time.Now().Add(r.wait)
	defer func() { r.ctx = outer }()
	var giveUp time.Time
	for delay := minMoveBackoff; ; delay = backoff.Next(delay, minMoveBackoff, maxMoveBackoff) {
		r.ctx, r.wait = outer, max(time.Until(end), 0)
		result, err := r.attempt(serve)
		if err != nil {
			r.scan.End()
		}
		switch {
		case errors.Is(err, errReroute):
			giveUp = time.Time{}
		case !errors.Is(err, errMoving):
			return result, err
		case giveUp.IsZero():
			giveUp = time.Now().Add(moveTimeout)
		case time.Now().After(giveUp):
			return nil, err
		}
		if err := wait.Sleep(outer, delay); err != nil {
			return nil, err
		}
	}
}

// attempt calls serve once. It replaces r.ctx.
func (r *request) attempt(serve func(mounts) (any, error)) (any, error) {
	if r.wait > 0 {
		ctx, cancel := context.WithCancelCause(r.ctx)
		defer cancel(nil)
		defer context.AfterFunc(r.server.epoch.current(), func() { cancel(errReroute) })()
		r.ctx = ctx
	}
	ctx := r.ctx
	ms, err := r.server.readMounts(ctx)
	var result any
	if err == nil {
		result, err = serve(ms)
	}
	if err != nil && context.Cause(ctx) == errReroute {
		return nil, errReroute
	}
	return result, err
}

// checkFences returns errMoving if the strong keyspace lacked some of the keys in spans at the
// given revision, because they had moved to a mount that is not among the known ones.
func (s *Server) checkFences(ctx context.Context, revision uint64, known mounts, spans ...client.TxnGet) error {
	fences := consulmount.Fences()
	fences.Revision = revision
	call := func(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
		return s.keyspace.Call(ctx, s.node, c)
	}
	_, err := strongkv.Scan(ctx, call, fences, true, func(page []client.StrongEntry) error {
		for i := range page {
			prefix, isFence := program.FencedPrefix(page[i].Key, page[i].LockIndex)
			touched := slices.ContainsFunc(spans, func(s client.TxnGet) bool { return touches(s.Key, s.End != "", prefix) })
			if _, isKnown := known.of(prefix); !isFence || !touched || isKnown {
				continue
			}
			if f, err := consulmount.ParseFence(&page[i]); err != nil {
				return err
			} else if f.Emptied() {
				return fmt.Errorf(`%w: keyspace %s has the prefix %q, but this agent has not heard of that; if this lasts, run "%s" again`,
					errMoving, f.Keyspace, prefix, consulmount.MoveCommand(f.Keyspace, s.opts.Keyspace, prefix))
			}
		}
		return nil
	})
	return err
}
