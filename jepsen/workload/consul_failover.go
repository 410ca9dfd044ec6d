//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// failoverTTL is the TTL of a session. It outlasts a turn, so only a fault ends a session early.
	failoverTTL = 15 * time.Second
	// failoverHold is the longest holding. It exceeds the agents' --consul-node-timeout.
	failoverHold = 6 * time.Second
	// agentTimeout is how long a holder waits for an answer that needs no server.
	agentTimeout = 400 * time.Millisecond
)

// consulFailover returns a workload whose sessions end with their agent. As in Consul's Go
// client, a holder believes in its lock until a blocking query on the key returns.
func consulFailover() Workload {
	return Workload{
		Name:   "consul-failover",
		About:  "the holder of a Consul lock is told before its session ends with its agent",
		Strong: true,
		Consul: true,
		Run: func(ctx context.Context, s *Site) error {
			s.EachTurn(ctx, func(id, turn int, at Node, _ *rand.Rand) {
				c := consulContender{site: s, id: id, at: at}
				if !c.createSession(ctx, failoverTTL, `["serfHealth"]`) {
					return
				}
				held, answered := false, true
				for answered && !held && wait.Sleep(ctx, 5*consulHold) == nil && s.History.Now() < c.claim.AliveUntil-failoverHold {
					held, answered = c.put(ctx, opAcquire, "/v1/kv/"+consulLockKey+"?acquire=")
				}
				if held && turn > 0 { // the first holdings are short, so that the lock moves in a short run
					c.watchLock(ctx)
				}
				c.put(ctx, opDestroySession, "/v1/session/destroy/")
			})
			return nil
		},
		Check: checkConsulLock,
	}
}

// watchLock returns when the lock may be lost, or after failoverHold. A suspended agent cannot
// tell its clients anything, so watchLock also returns if the agent itself stops responding.
func (c *consulContender) watchLock(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, failoverHold)
	defer cancel()
	wg.Go(func() {
		defer cancel()
		for err := error(nil); err == nil && wait.Sleep(ctx, agentTimeout/4) == nil; {
			ping, stop := context.WithTimeout(ctx, agentTimeout)
			_, err = askConsul(ping, c.at, http.MethodGet, "/v1/catalog/datacenters", "", new([]string))
			stop()
		}
	})
	for index := uint64(0); ; {
		var entries []consulEntry
		r, err := askConsul(ctx, c.at, http.MethodGet, fmt.Sprintf("/v1/kv/%s?consistent&index=%d", consulLockKey, index), "", &entries)
		if err != nil || len(entries) == 0 || entries[0].Session != c.claim.Session {
			return
		}
		index = r.Index
	}
}
