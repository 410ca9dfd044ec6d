package host

import (
	"context"
	"sync"
	"time"
)

// deadServerTimeout is how long askAll and atLeader wait for a server that membership considers dead.
const deadServerTimeout = 250 * time.Millisecond

// askAll calls query concurrently for each of the servers, and returns the results by
// server name. A result is omitted if query returns false with it.
//
// Each query's context expires after the given timeout. A server that gossip membership
// considers dead is queried too, in case membership is out of date, but only for
// deadServerTimeout.
func askAll[T any](ctx context.Context, h *Host, servers []string, timeout time.Duration,
	query func(ctx context.Context, server string, alive bool) (result T, keep bool),
) map[string]T {
	results := make(map[string]T, len(servers))
	var mu sync.Mutex // protects results
	var work sync.WaitGroup
	for _, server := range servers {
		work.Go(func() {
			alive, _ := h.cfg.Alive(server)
			limit := deadServerTimeout
			if alive {
				limit = timeout
			}
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			if result, keep := query(ctx, server, alive); keep {
				mu.Lock()
				defer mu.Unlock()
				results[server] = result
			}
		})
	}
	work.Wait()
	return results
}
