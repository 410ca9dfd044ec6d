package consul

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

const (
	// keptSessionTTL is how long a session without a TTL outlives its agent.
	keptSessionTTL    = 30 * time.Second
	keepAliveInterval = 5 * time.Second
	maxKeptSessions   = 4096
	keeperConcurrency = 64 // calls in flight
)

// A sessionKeeper renews the agent's sessions that have no TTL. In Consul, such a session
// ends when its agent fails; here it is a lease that expires when the agent stops
// renewing it. After a restart, the keeper finds its sessions in the keyspace.
type sessionKeeper struct {
	keyspace *strongkv.Keyspace
	node     Node
	log      *slog.Logger

	mu       sync.Mutex // protects sessions
	sessions map[client.SessionID]struct{}
}

func newSessionKeeper(keyspace *strongkv.Keyspace, n Node, log *slog.Logger) *sessionKeeper {
	return &sessionKeeper{keyspace: keyspace, node: n, log: log, sessions: make(map[client.SessionID]struct{})}
}

// add keeps a session alive until it is destroyed. It returns false if the keeper is full.
func (k *sessionKeeper) add(id client.SessionID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.sessions) >= maxKeptSessions {
		return false
	}
	k.sessions[id] = struct{}{}
	return true
}

// run keeps the sessions alive until ctx is done.
func (k *sessionKeeper) run(ctx context.Context) {
	for adopted := false; ; {
		adopted = adopted || k.adopt(ctx)
		k.mu.Lock()
		ids := slices.Collect(maps.Keys(k.sessions))
		k.mu.Unlock()
		k.callEach(ctx, client.CallKeepAlive, ids, func(client.StrongReply) {})
		if wait.Sleep(ctx, keepAliveInterval) != nil {
			return
		}
	}
}

// adopt adds the sessions that the agent created before its restart, and reports whether
// it has examined all sessions.
func (k *sessionKeeper) adopt(ctx context.Context) bool {
	all, err := k.keyspace.CallExisting(ctx, k.node, &client.StrongCall{Kind: client.CallSessions})
	return err == nil && k.callEach(ctx, client.CallSession, all.Sessions, func(s client.StrongReply) {
		if info := sessionInfoOf(s.Spec); info.keptAlive() && info.Node == k.node.Name() {
			k.add(s.Session)
		}
	})
}

// callEach makes one call for each session, and passes the replies to handle concurrently.
// It forgets the sessions that have ended. If a call fails, callEach skips the remaining
// sessions and returns false.
func (k *sessionKeeper) callEach(ctx context.Context, kind client.StrongCallKind, ids []client.SessionID, handle func(client.StrongReply)) bool {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	slots := make(chan struct{}, keeperConcurrency)
	for _, id := range ids {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		wg.Go(func() {
			defer func() { <-slots }()
			switch reply, err := k.keyspace.CallExisting(ctx, k.node, &client.StrongCall{Kind: kind, Session: id}); {
			case errors.Is(err, client.ErrSessionLost):
				k.mu.Lock()
				defer k.mu.Unlock()
				delete(k.sessions, id)
			case err != nil:
				fail(err)
			default:
				handle(reply)
			}
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		k.log.Debug("cannot reach the servers to keep Consul sessions alive", "err", context.Cause(ctx))
	}
	return ctx.Err() == nil
}
