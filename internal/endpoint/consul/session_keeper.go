package consul

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

const (
	// keptSessionTTL is how long a session without a TTL outlives its agent by default.
	keptSessionTTL = 30 * time.Second
	// MinNodeTimeout and MaxNodeTimeout bound Options.NodeTimeout.
	MinNodeTimeout, MaxNodeTimeout = 3 * time.Second, keptSessionTTL
	// renewalsPerLease is how often the keeper renews a lease within its TTL.
	renewalsPerLease = 6
	// holderNotice is how long before a bound session can expire its holder is told.
	holderNotice = time.Second

	maxKeptSessions   = 4096
	keeperConcurrency = 64 // calls in flight
)

var errSessionsAtRisk = statusErrorf(http.StatusInternalServerError, "the agent cannot renew its sessions with the servers, so their locks may be lost; see --consul-node-timeout")

// A sessionKeeper renews the sessions that end with their agent. In Consul, a session with the
// check serfHealth ends when its agent fails; here it is a lease that expires when the agent
// stops renewing it. After a restart, the keeper finds its sessions in the keyspace.
//
// The lease of a bound session (see sessionInfo.Bound) can be shorter than the time in which
// a query finds out that the agent is cut off. The keeper therefore fails the queries by which
// clients watch their locks before such a lease can expire; see guard.
type sessionKeeper struct {
	keyspace *strongkv.Keyspace
	node     Node
	log      *slog.Logger

	mu       sync.Mutex // protects the fields below
	sessions map[client.SessionID]keptSession
	shortest time.Duration   // of all leases that the keeper has had or expects
	safe     context.Context // canceled by alarm while a bound session is about to expire
	endSafe  context.CancelFunc
	alarm    *time.Timer // nil if there is no bound session
}

// A keptSession is what the keeper knows of a session.
type keptSession struct {
	sessionInfo
	aliveUntil time.Time // the lease does not expire earlier
	ttlUntil   time.Time // nor does the lease sessionInfo.TTLLease
}

func newSessionKeeper(keyspace *strongkv.Keyspace, n Node, o Options) *sessionKeeper {
	k := &sessionKeeper{keyspace: keyspace, node: n, log: o.Logger, sessions: make(map[client.SessionID]keptSession), shortest: keptSessionTTL}
	if o.NodeTimeout > 0 {
		k.shortest = o.NodeTimeout
	}
	k.safe, k.endSafe = context.WithCancel(context.Background())
	return k
}

// add keeps a session alive until it is destroyed. It returns false if the keeper is full.
func (k *sessionKeeper) add(id client.SessionID, lease time.Duration, s keptSession) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.sessions) >= maxKeptSessions {
		return false
	}
	k.sessions[id], k.shortest = s, min(k.shortest, lease)
	if s.Bound {
		k.setAlarm()
	}
	return true
}

// guard returns a context that is canceled with errSessionsAtRisk while a bound session of
// this agent could expire within holderNotice.
func (k *sessionKeeper) guard(ctx context.Context) (context.Context, context.CancelFunc) {
	k.mu.Lock()
	defer k.mu.Unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(k.safe, func() { cancel(errSessionsAtRisk) })
	return ctx, func() { stop(); cancel(nil) }
}

// setAlarm schedules the end of k.safe, or replaces it if it has ended. The caller holds k.mu.
func (k *sessionKeeper) setAlarm() {
	if k.alarm != nil && !k.alarm.Stop() {
		k.safe, k.endSafe = context.WithCancel(context.Background())
	}
	var first time.Time
	for _, s := range k.sessions {
		if s.Bound && (first.IsZero() || s.aliveUntil.Before(first)) {
			first = s.aliveUntil
		}
	}
	if k.alarm = nil; !first.IsZero() {
		k.alarm = time.AfterFunc(time.Until(first)-holderNotice, k.endSafe)
	}
}

// run keeps the sessions alive until ctx is done.
func (k *sessionKeeper) run(ctx context.Context) {
	for adopted := false; ; {
		adopted = adopted || k.adopt(ctx)
		k.mu.Lock()
		ids, lease := slices.Collect(maps.Keys(k.sessions)), k.shortest
		k.mu.Unlock()
		next := time.Now().Add(lease / renewalsPerLease)
		k.forEach(ctx, ids, func(ctx context.Context, id client.SessionID) error {
			ctx, cancel := context.WithTimeout(ctx, lease/3) // a call that is lost must leave time for the next
			defer cancel()
			return k.renew(ctx, id)
		})
		k.mu.Lock()
		k.setAlarm()
		k.mu.Unlock()
		if wait.Sleep(ctx, time.Until(next)) != nil || ctx.Err() != nil {
			return
		}
	}
}

func (k *sessionKeeper) call(ctx context.Context, kind client.StrongCallKind, id client.SessionID) (client.StrongReply, error) {
	return k.keyspace.CallExisting(ctx, k.node, &client.StrongCall{Kind: kind, Session: id})
}

// renew renews the lease of a session. If the session has ended, or its client has let its TTL
// run out, renew revokes its leases and forgets it.
func (k *sessionKeeper) renew(ctx context.Context, id client.SessionID) error {
	k.mu.Lock()
	s := k.sessions[id]
	k.mu.Unlock()
	sent := time.Now()
	reply, err := k.call(ctx, client.CallKeepAlive, id)
	s.aliveUntil = sent.Add(time.Duration(reply.TTL) * time.Millisecond)
	remaining := client.SessionID(s.TTLLease) // if the other lease has ended
	if err == nil && s.TTLLease != 0 && !sent.Before(s.ttlUntil) {
		reply, err = k.call(ctx, client.CallSession, remaining)
		s.ttlUntil, remaining = sent.Add(time.Duration(reply.Left)*time.Millisecond), id
	}
	ended := errors.Is(err, client.ErrSessionLost)
	if ended && remaining != 0 {
		_, err = k.call(ctx, client.CallRevoke, remaining)
	}
	if err != nil && !errors.Is(err, client.ErrSessionLost) {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.sessions[id] = s; ended {
		delete(k.sessions, id)
	}
	return nil
}

// adopt adds the sessions that the agent created before its restart, and reports whether
// it has examined all sessions.
func (k *sessionKeeper) adopt(ctx context.Context) bool {
	all, err := k.call(ctx, client.CallSessions, 0)
	return err == nil && k.forEach(ctx, all.Sessions, func(ctx context.Context, id client.SessionID) error {
		sent := time.Now()
		s, err := k.call(ctx, client.CallSession, id)
		if info := sessionInfoOf(s.Spec); err == nil && info.keptAlive() && info.Node == k.node.Name() {
			k.add(id, time.Duration(s.TTL)*time.Millisecond, keptSession{sessionInfo: info, aliveUntil: sent.Add(time.Duration(s.Left) * time.Millisecond)})
		}
		return err
	})
}

// forEach calls do for the sessions concurrently. If a call fails for another reason than the
// end of its session, forEach skips the remaining sessions and returns false.
func (k *sessionKeeper) forEach(ctx context.Context, ids []client.SessionID, do func(context.Context, client.SessionID) error) bool {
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
			if err := do(ctx, id); err != nil && !errors.Is(err, client.ErrSessionLost) {
				fail(err)
			}
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		k.log.Debug("cannot reach the servers to keep Consul sessions alive", "err", context.Cause(ctx))
	}
	return ctx.Err() == nil
}
