package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	keys       = 10_000 // size of the key set, which the clients divide among themselves
	valueBytes = 100
	// opTimeout is the timeout of each operation.
	opTimeout = 5 * time.Second
	// maxErrors is the total number of errors that aborts a run.
	maxErrors = 1000
)

// Names of figures.
const (
	serverCPU = "server CPU per operation"
	clientCPU = "client CPU per operation"
)

// A figure is one measurement from one run.
type figure struct {
	name  string
	value float64
	unit  string
}

// load runs op in a closed loop on each client, for a warm-up and then for r.length. It
// reports throughput, latency, and the CPU time per operation of the members and of
// this process. op receives the client's index and the call's sequence number.
func (r *runner) load(ctx context.Context, c *cluster, clients int, what string, op func(ctx context.Context, client, n int) error) ([]figure, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var counting atomic.Bool
	var failed atomic.Int64
	var last atomic.Pointer[error]
	took := make([][]float64, clients)
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range clients {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil && failed.Load() < maxErrors; n++ {
				opCtx, done := context.WithTimeout(ctx, opTimeout)
				begin := time.Now()
				err := op(opCtx, i, n)
				done()
				switch {
				case err != nil && ctx.Err() == nil:
					failed.Add(1)
					last.Store(&err)
					wait.Sleep(ctx, 10*time.Millisecond) // on cancellation, the loop exits too
				case err == nil && counting.Load():
					// Count operations that started during the warm-up too. Omitting them would
					// understate the throughput of a system in proportion to its latency.
					took[i] = append(took[i], measure.Millis(time.Since(begin)))
				}
			}
		})
	}
	if err := wait.Sleep(ctx, r.warm); err != nil {
		return nil, err
	}
	before, err := measure.CPU(c.Agents...)
	if err != nil {
		return nil, err
	}
	ownBefore, err := measure.OwnCPU()
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	counting.Store(true)
	if err := wait.Sleep(ctx, r.length); err != nil {
		return nil, err
	}
	counting.Store(false)
	window := time.Since(begin)
	after, err := measure.CPU(c.Agents...)
	if err != nil {
		return nil, err
	}
	ownAfter, err := measure.OwnCPU()
	if err != nil {
		return nil, err
	}
	cancel()
	wg.Wait()
	all := slices.Concat(took...)
	if n := failed.Load(); n > 0 && (len(all) == 0 || n >= maxErrors) {
		return nil, fmt.Errorf("%d errors, the last: %w", n, *last.Load())
	}
	if len(all) == 0 {
		return nil, errors.New("no operation completed during the run")
	}
	figures := []figure{
		{what, float64(len(all)) / window.Seconds(), "1/s"},
		{"p50", measure.Percentile(all, 50), "ms"},
		{"p99", measure.Percentile(all, 99), "ms"},
		{serverCPU, float64(after-before) / 1e3 / float64(len(all)), "µs"},
		{clientCPU, float64(ownAfter-ownBefore) / 1e3 / float64(len(all)), "µs"},
	}
	if n := failed.Load(); n > 0 {
		figures = append(figures, figure{"errors", float64(n), ""})
	}
	return figures, nil
}

// key returns the key for a client's n-th call. Clients never share a key.
func key(client, clients, n int) string {
	return fmt.Sprintf("key/%05d", (client+n%(keys/clients)*clients)%keys)
}

// value returns a pseudorandom, incompressible value.
func value(seed int) []byte {
	b := make([]byte, valueBytes)
	x := uint64(seed)*0x9e3779b97f4a7c15 + 1
	for i := range b {
		x ^= x << 13
		x ^= x >> 7
		x ^= x << 17
		b[i] = byte(x)
	}
	return b
}

// writes measures puts from clients that each have one put in flight.
func (r *runner) writes(ctx context.Context, c *cluster, clients int) ([]figure, error) {
	return r.load(ctx, c, clients, "writes", func(ctx context.Context, i, n int) error {
		return c.store.put(ctx, target{i % members, mainSpace}, key(i, clients, n), value(n))
	})
}

// reads measures linearizable gets of existing keys.
func (r *runner) reads(ctx context.Context, c *cluster, clients int) ([]figure, error) {
	if err := fillKeys(ctx, c); err != nil {
		return nil, err
	}
	return r.load(ctx, c, clients, "reads", func(ctx context.Context, i, n int) error {
		v, err := c.store.get(ctx, target{i % members, mainSpace}, key(i, clients, n))
		if err == nil && len(v) != valueBytes {
			err = fmt.Errorf("got a value of %d bytes", len(v))
		}
		return err
	})
}

// fillKeys puts every key once. It does nothing if the cluster is already filled.
func fillKeys(ctx context.Context, c *cluster) error {
	if c.filled {
		return nil
	}
	const writers = 250
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("the keys could not be loaded in two minutes"))
	defer cancel()
	errs := make(chan error, writers)
	for i := range writers {
		go func() {
			var err error
			for n := 0; n < keys/writers && err == nil; n++ {
				err = c.store.put(ctx, target{i % members, mainSpace}, key(i, writers, n), value(n))
			}
			errs <- err
		}()
	}
	var all []error
	for range writers {
		all = append(all, <-errs)
	}
	err := errors.Join(all...)
	c.filled = err == nil
	return err
}

// memory reports the members' resident memory after the preceding benchmarks on this
// cluster.
func (r *runner) memory(ctx context.Context, c *cluster) ([]figure, error) {
	if err := fillKeys(ctx, c); err != nil {
		return nil, err
	}
	return resident(c)
}

func resident(c *cluster) ([]figure, error) {
	var sum, largest float64
	for _, a := range c.Agents {
		mib, err := measure.ResidentMiB(a)
		if err != nil {
			return nil, err
		}
		sum, largest = sum+mib, max(largest, mib)
	}
	return []figure{{"RSS of all members", sum, "MiB"}, {"RSS of the largest", largest, "MiB"}}, nil
}

// many compares writes spread over 50 keyspaces with writes to one, using the same
// number of clients.
func (r *runner) many(ctx context.Context, c *cluster) ([]figure, error) {
	spaces, err := createKeyspaces(ctx, c)
	if err != nil {
		return nil, err
	}
	const clients = 256
	one, err := r.writes(ctx, c, clients)
	if err != nil {
		return nil, err
	}
	all, err := r.load(ctx, c, clients, "writes to 50 keyspaces", func(ctx context.Context, i, n int) error {
		return c.store.put(ctx, target{i % members, spaces[i%len(spaces)]}, key(i, clients, n), value(n))
	})
	if err != nil {
		return nil, err
	}
	one[0].name = "writes to one keyspace"
	return append(all, one[0], figure{"50 to one", all[0].value / one[0].value, ""}), nil
}

// createKeyspaces creates 50 keyspaces and waits until every member serves each of
// them.
func createKeyspaces(ctx context.Context, c *cluster) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	spaces := make([]string, 50)
	for i := range spaces {
		spaces[i] = fmt.Sprintf("many-%02d", i)
	}
	if err := c.store.create(ctx, spaces); err != nil {
		return nil, err
	}
	for _, space := range spaces {
		for i := range members {
			if err := c.ready(ctx, target{i, space}); err != nil {
				return nil, err
			}
		}
	}
	return spaces, nil
}

// idle measures the CPU and memory cost of 50 unused keyspaces.
func (r *runner) idle(ctx context.Context, c *cluster) ([]figure, error) {
	if _, err := createKeyspaces(ctx, c); err != nil {
		return nil, err
	}
	if err := wait.Sleep(ctx, 10*time.Second); err != nil { // let the activity caused by creating them finish
		return nil, err
	}
	before, err := measure.CPU(c.Agents...)
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	if err := wait.Sleep(ctx, r.idleTime); err != nil {
		return nil, err
	}
	after, err := measure.CPU(c.Agents...)
	if err != nil {
		return nil, err
	}
	figures, err := resident(c)
	return append([]figure{{"CPU of all members", 100 * float64(after-before) / float64(time.Since(begin)), "% of a core"}}, figures...), err
}
