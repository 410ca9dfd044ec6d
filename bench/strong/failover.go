package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	failoverClients = 16
	// failoverAttempt is the timeout of each write.
	failoverAttempt = 500 * time.Millisecond
	// failoverLimit is how long to wait for writes to resume after the leader is
	// killed.
	failoverLimit = 30 * time.Second
)

// failover repeatedly kills the leader under a write load. For each kill it reports the
// longest gap between successful writes, both across all clients and for the worst
// single client. After a failed write, a client switches to the next member.
func (r *runner) failover(ctx context.Context, c *cluster) ([]figure, error) {
	var figures []figure
	for range r.kills {
		leader, err := c.store.leader(ctx)
		if err != nil {
			return figures, fmt.Errorf("find the leader: %w", err)
		}
		server := &c.Agents[leader].Daemon // restarts with the same arguments
		all, worst, err := killLeader(ctx, c, server)
		if err != nil {
			return figures, err
		}
		figures = append(figures, figure{"no write succeeds for", measure.Millis(all), "ms"}, figure{"the unluckiest client waits", measure.Millis(worst), "ms"})
		if err := server.Start(); err != nil {
			return figures, err
		}
		if err := c.ready(ctx, target{leader, mainSpace}); err != nil {
			return figures, fmt.Errorf("after the restart: %w", err)
		}
		if err := wait.Sleep(ctx, 3*time.Second); err != nil { // let the restarted member catch up
			return figures, err
		}
	}
	return figures, nil
}

// killLeader kills the leader under a write load, and returns the longest gap between
// successful writes across all clients and for the worst single client. It measures
// from just before the kill until every client has written again.
func killLeader(ctx context.Context, c *cluster, leader *agents.Daemon) (all, worst time.Duration, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex // protects killed, successes and recovered
	var killed time.Time
	successes := make([][]time.Time, failoverClients)
	allRecovered := make(chan struct{}) // closed when every client has succeeded after the kill
	recovered := make(map[int]bool)

	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range failoverClients {
		wg.Go(func() {
			at := i % members
			for n := 0; ctx.Err() == nil; n++ {
				begin := time.Now()
				opCtx, done := context.WithTimeout(ctx, failoverAttempt)
				err := c.store.put(opCtx, target{at, mainSpace}, fmt.Sprintf("failover/%02d", i), value(n))
				done()
				if err != nil {
					at = (at + 1) % members
					wait.Sleep(ctx, 10*time.Millisecond) // on cancellation, the loop exits too
					continue
				}
				mu.Lock()
				successes[i] = append(successes[i], time.Now())
				if !killed.IsZero() && begin.After(killed) && !recovered[i] {
					if recovered[i] = true; len(recovered) == failoverClients {
						close(allRecovered)
					}
				}
				mu.Unlock()
			}
		})
	}
	if err := wait.Sleep(ctx, 2*time.Second); err != nil {
		return 0, 0, err
	}
	leader.Kill()
	mu.Lock()
	killed = time.Now()
	mu.Unlock()
	limit := time.NewTimer(failoverLimit)
	defer limit.Stop()
	select {
	case <-allRecovered:
	case <-limit.C:
		return 0, 0, fmt.Errorf("a client could not write for %v after the leader was killed", failoverLimit)
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return 0, 0, err
	}
	cancel()
	wg.Wait()
	from := killed.Add(-100 * time.Millisecond)
	for _, times := range successes {
		worst = max(worst, longestGap(times, from))
	}
	if worst == 0 {
		return 0, 0, errors.New("no writes around the kill")
	}
	return longestGap(slices.Concat(successes...), from), worst, nil
}

// longestGap sorts times and returns the longest interval between consecutive ones that
// ends after from.
func longestGap(times []time.Time, from time.Time) (gap time.Duration) {
	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		if times[i].After(from) {
			gap = max(gap, times[i].Sub(times[i-1]))
		}
	}
	return gap
}
