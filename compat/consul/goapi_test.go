//go:build integration

package consul

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

func TestGoKV(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		writer, reader := c.Nodes[1].Client.KV(), c.Nodes[2].Client.KV()
		missing, meta, err := reader.Get("go/kv/a", nil)
		if err != nil || missing != nil || meta.LastIndex == 0 {
			t.Fatalf("get of a missing key: %v, %+v, %v", missing, meta, err)
		}
		for _, want := range []bool{true, false} {
			created, _, err := writer.CAS(&api.KVPair{Key: "go/kv/a", Value: []byte("1"), Flags: 1 << 63}, nil)
			check(t, err)
			expect(t, "put if absent", created, want)
		}
		a, meta, err := reader.Get("go/kv/a", nil)
		check(t, err)
		expect(t, "flags", a.Flags, 1<<63)
		expect(t, "index", meta.LastIndex, a.ModifyIndex)

		ok, result, _, err := c.Nodes[0].Client.Txn().Txn(api.TxnOps{
			{KV: &api.KVTxnOp{Verb: api.KVCAS, Key: "go/kv/a", Value: []byte("2"), Index: a.ModifyIndex}},
			{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "go/kv/dir/b", Value: []byte("3")}},
			{KV: &api.KVTxnOp{Verb: api.KVGet, Key: "go/kv/a"}},
		}, nil)
		check(t, err)
		expect(t, "transaction", ok, true)
		expect(t, "get after cas", string(result.Results[2].KV.Value), "2")
		ok, result, _, err = c.Nodes[1].Client.Txn().Txn(api.TxnOps{
			{KV: &api.KVTxnOp{Verb: api.KVDeleteTree, Key: "go/kv/dir/"}},
			{KV: &api.KVTxnOp{Verb: api.KVCheckIndex, Key: "go/kv/a", Index: a.ModifyIndex}},
		}, nil)
		check(t, err)
		expect(t, "transaction with an old index", ok, false)
		expect(t, "failed operation", result.Errors[0].OpIndex, 1)

		keys, _, err := reader.Keys("go/kv/", "/", nil)
		check(t, err)
		expect(t, "keys", set(keys), "go/kv/a go/kv/dir/")
		_, err = writer.DeleteTree("go/kv/", nil)
		check(t, err)
		left, _, err := reader.List("go/kv/", nil)
		check(t, err)
		expect(t, "keys after deleting the tree", len(left), 0)
	})
}

// contend runs two workers at each node. Each calls acquire and holds the result for a
// moment. contend returns the highest number of simultaneous holders.
func contend(t *testing.T, c *testbed.Cluster, acquire func(*api.Client) (release func() error, err error)) int {
	var mu sync.Mutex
	var holders, most int
	count := func(delta int) {
		mu.Lock()
		defer mu.Unlock()
		holders += delta
		most = max(most, holders)
	}
	var wg sync.WaitGroup
	for i := range 2 * len(c.Nodes) {
		wg.Go(func() {
			release, err := acquire(c.Nodes[i%len(c.Nodes)].Client)
			if err == nil {
				count(+1)
				time.Sleep(100 * time.Millisecond)
				count(-1)
				err = release()
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return most
}

func TestGoLock(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		most := contend(t, c, func(client *api.Client) (func() error, error) {
			lock, err := client.LockKey("go/lock")
			if err != nil {
				return nil, err
			}
			_, err = lock.Lock(t.Context().Done())
			return lock.Unlock, err
		})
		expect(t, "simultaneous holders", most, 1)

		// An operator breaks the lock at another agent.
		lock, err := c.Nodes[1].Client.LockKey("go/lock")
		check(t, err)
		lost, err := lock.Lock(nil)
		check(t, err)
		operator := c.Nodes[2].Client
		held, _, err := operator.KV().Get("go/lock", nil)
		check(t, err)
		expect(t, "LockIndex", held.LockIndex, uint64(2*len(c.Nodes)+1))
		_, err = operator.Session().Destroy(held.Session, nil)
		check(t, err)
		receive(t, "the loss of the lock", lost)
		check(t, lock.Unlock())
		check(t, lock.Destroy())
	})
}

func TestGoSemaphore(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		most := contend(t, c, func(client *api.Client) (func() error, error) {
			sem, err := client.SemaphorePrefix("go/semaphore", 2)
			if err != nil {
				return nil, err
			}
			_, err = sem.Acquire(t.Context().Done())
			return sem.Release, err
		})
		if most > 2 {
			t.Errorf("%d simultaneous holders of 2 permits", most)
		}
		other, err := c.Nodes[0].Client.SemaphorePrefix("go/semaphore", 3)
		check(t, err)
		if _, err := other.Acquire(nil); err == nil {
			t.Error("acquired the semaphore with a different limit")
		}
		lock, err := c.Nodes[0].Client.LockKey("go/semaphore/.lock")
		check(t, err)
		if _, err := lock.Lock(nil); !errors.Is(err, api.ErrLockConflict) {
			t.Errorf("locking the semaphore's key: %v, want a conflict of flags", err)
		}
	})
}

// follow runs a watch plan at a node, and returns a function that describes the plan's
// latest result.
func follow[T any](t *testing.T, n *testbed.Node, params map[string]any, describe func(T) string) func() string {
	plan, err := watch.Parse(params)
	check(t, err)
	var latest atomic.Value
	latest.Store("no result")
	plan.Handler = func(_ uint64, result any) {
		value, _ := result.(T)
		latest.Store(describe(value))
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := plan.Run(n.HTTP()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		plan.Stop()
		wg.Wait()
	})
	return func() string { return latest.Load().(string) }
}

func each[T any](name func(T) string) func([]T) string {
	return func(items []T) string {
		var names []string
		for _, item := range items {
			names = append(names, name(item))
		}
		return set(names)
	}
}

func TestGoWatchPlans(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		writer, watcher := c.Nodes[1], c.Nodes[2]
		key := follow(t, watcher, map[string]any{"type": "key", "key": "go/watch/a"}, func(p *api.KVPair) string {
			if p == nil {
				return "missing"
			}
			return string(p.Value)
		})
		prefix := follow(t, watcher, map[string]any{"type": "keyprefix", "prefix": "go/watch/", "stale": true}, func(p api.KVPairs) string {
			return each(func(p *api.KVPair) string { return p.Key })(p)
		})
		nodes := follow(t, watcher, map[string]any{"type": "nodes"}, each(func(n *api.Node) string { return n.Node }))
		tags := follow(t, watcher, map[string]any{"type": "services"}, func(all map[string][]string) string { return set(all["watched"]) })
		passing := follow(t, watcher, map[string]any{"type": "service", "service": "watched", "passingonly": true},
			each(func(e *api.ServiceEntry) string { return e.Service.ID }))
		checks := follow(t, watcher, map[string]any{"type": "checks", "service": "watched"}, each(func(c *api.HealthCheck) string { return c.Status }))

		suite.Eventually(t, "key", "missing", key)
		suite.Eventually(t, "nodes", "n1 n2 n3", nodes)
		put(t, writer, "go/watch/a", "1")
		put(t, writer, "go/watch/b", "2")
		suite.Eventually(t, "key", "1", key)
		suite.Eventually(t, "prefix", "go/watch/a go/watch/b", prefix)
		_, err := writer.Client.KV().Delete("go/watch/a", nil)
		check(t, err)
		suite.Eventually(t, "deleted key", "missing", key)
		suite.Eventually(t, "prefix", "go/watch/b", prefix)

		register(t, writer, instance(t, "watched", "watched-1", "v1"))
		suite.Eventually(t, "tags", "v1", tags)
		suite.Eventually(t, "passing instances", "watched-1", passing)
		failCheck(t, writer, "watched-1")
		suite.Eventually(t, "passing instances", "", passing)
		suite.Eventually(t, "checks", "critical", checks)
	})
}
