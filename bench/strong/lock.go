package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// lockers opens a lease session for each client. Calling closeAll closes them.
func lockers(ctx context.Context, c *cluster, clients int) (all []locker, closeAll func(), err error) {
	closeAll = func() {
		var wg sync.WaitGroup
		for _, l := range all {
			wg.Go(l.close)
		}
		wg.Wait()
	}
	for i := range clients {
		attemptCtx, cancel := context.WithTimeout(ctx, opTimeout)
		l, err := c.store.locker(attemptCtx, i%members)
		cancel()
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		all = append(all, l)
	}
	return all, closeAll, nil
}

// locks measures uncontended locking: each client acquires and releases its own lock.
func (r *runner) locks(ctx context.Context, c *cluster, clients int) ([]figure, error) {
	all, closeAll, err := lockers(ctx, c, clients)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	return r.load(ctx, c, clients, "lock and unlock", func(ctx context.Context, i, _ int) error {
		unlock, err := all[i].lock(ctx, fmt.Sprintf("own/%03d", i))
		if err != nil {
			return err
		}
		return unlock(ctx)
	})
}

// contended measures all clients competing for one lock, and checks whether it is
// granted in FIFO order.
func (r *runner) contended(ctx context.Context, c *cluster, clients int) ([]figure, error) {
	all, closeAll, err := lockers(ctx, c, clients)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	overtaken, err := fifo(ctx, all)
	if err != nil {
		return nil, err
	}
	figures, err := r.load(ctx, c, clients, "handovers", func(ctx context.Context, i, _ int) error {
		unlock, err := all[i].lock(ctx, "contended")
		if err != nil {
			return err
		}
		return unlock(ctx)
	})
	return append(figures, figure{"served out of order, of " + fmt.Sprint(clients-1), float64(overtaken), ""}), err
}

// fifo queues the lockers one at a time while the first holds the lock. It returns how
// many of them were overtaken by one that queued later.
func fifo(ctx context.Context, all []locker) (overtaken int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	unlock, err := all[0].lock(ctx, "fifo")
	if err != nil {
		return 0, err
	}
	var mu sync.Mutex // protects order and failed
	var order []int
	var failed error
	var wg sync.WaitGroup
	for i, l := range all[1:] {
		wg.Go(func() {
			unlock, err := l.lock(ctx, "fifo")
			mu.Lock()
			order = append(order, i) // while holding the lock, so this is the order of grants
			mu.Unlock()
			if err == nil {
				err = unlock(ctx)
			}
			if err != nil {
				mu.Lock()
				failed = err
				mu.Unlock()
				cancel()
			}
		})
		if err := wait.Sleep(ctx, 25*time.Millisecond); err != nil { // give the request time to be queued
			break
		}
	}
	err = unlock(ctx)
	if err != nil {
		cancel()
	}
	wg.Wait()
	if err != nil || failed != nil {
		return 0, fmt.Errorf("queue: %w", errors.Join(failed, err))
	}
	for i := range order {
		if slices.Max(order[:i+1]) > order[i] {
			overtaken++
		}
	}
	return overtaken, nil
}
