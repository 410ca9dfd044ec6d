//go:build integration

package etcd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/leasing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// testContext returns a context that expires after [agents.Timeout].
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), agents.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func session(t *testing.T, cli *clientv3.Client) *concurrency.Session {
	t.Helper()
	s, err := concurrency.NewSession(cli, concurrency.WithTTL(10))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// TestMutex increments a counter from several sessions. Without mutual exclusion,
// increments would be lost.
func TestMutex(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		const workers, turns = 4, 5
		var all sync.WaitGroup
		for range workers {
			m := concurrency.NewMutex(session(t, cli), "mutex")
			all.Go(func() {
				for range turns {
					if err := m.Lock(ctx); err != nil {
						t.Error(err)
						return
					}
					r, err := cli.Get(ctx, "count")
					if err != nil {
						t.Error(err)
						return
					}
					n := 0
					if len(r.Kvs) > 0 {
						n, _ = strconv.Atoi(string(r.Kvs[0].Value))
					}
					if _, err := cli.Txn(ctx).If(m.IsOwner()).Then(clientv3.OpPut("count", strconv.Itoa(n+1))).Commit(); err != nil {
						t.Error(err)
					}
					if err := m.Unlock(ctx); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if r, err := cli.Get(ctx, "count"); err != nil || string(r.Kvs[0].Value) != strconv.Itoa(workers*turns) {
			t.Errorf("count: %v %v", err, r)
		}
		other := concurrency.NewMutex(session(t, cli), "mutex")
		mine := concurrency.NewMutex(session(t, cli), "mutex")
		if err := mine.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		if err := other.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
			t.Errorf("TryLock of a held lock: %v", err)
		}
	})
}

func TestElection(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		first, second := concurrency.NewElection(session(t, cli), "chair"), concurrency.NewElection(session(t, cli), "chair")
		if err := first.Campaign(ctx, "one"); err != nil {
			t.Fatal(err)
		}
		if err := first.Proclaim(ctx, "still one"); err != nil {
			t.Fatal(err)
		}
		seen := second.Observe(ctx)
		if r := <-seen; string(r.Kvs[0].Value) != "still one" {
			t.Errorf("observed %v", r.Kvs)
		}
		won := make(chan error, 1)
		go func() { won <- second.Campaign(ctx, "two") }()
		if err := first.Resign(ctx); err != nil {
			t.Fatal(err)
		}
		if err := <-won; err != nil {
			t.Fatal(err)
		}
		if r, err := first.Leader(ctx); err != nil || string(r.Kvs[0].Value) != "two" {
			t.Errorf("leader: %v %v", err, r)
		}
	})
}

// TestSTM makes concurrent transfers between accounts, and checks that the total
// balance is unchanged.
func TestSTM(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		const accounts, balance = 3, 100
		for i := range accounts {
			if _, err := cli.Put(ctx, fmt.Sprint("account/", i), strconv.Itoa(balance)); err != nil {
				t.Fatal(err)
			}
		}
		var all sync.WaitGroup
		for w := range 4 {
			all.Go(func() {
				for i := range 5 {
					from, to := fmt.Sprint("account/", (w+i)%accounts), fmt.Sprint("account/", (w+i+1)%accounts)
					_, err := concurrency.NewSTM(cli, func(s concurrency.STM) error {
						a, _ := strconv.Atoi(s.Get(from))
						b, _ := strconv.Atoi(s.Get(to))
						s.Put(from, strconv.Itoa(a-w))
						s.Put(to, strconv.Itoa(b+w))
						return nil
					}, concurrency.WithAbortContext(ctx))
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		r, err := cli.Get(ctx, "account/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		sum := 0
		for _, kv := range r.Kvs {
			n, _ := strconv.Atoi(string(kv.Value))
			sum += n
		}
		if sum != accounts*balance {
			t.Errorf("the total balance is %d, want %d", sum, accounts*balance)
		}
	})
}

// TestLeasing checks that one client's writes invalidate the read cache of another.
func TestLeasing(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx := testContext(t)
		one, closeOne, err := leasing.NewKV(c.client(t), "leasing/")
		if err != nil {
			t.Fatal(err)
		}
		defer closeOne()
		two, closeTwo, err := leasing.NewKV(c.client(t), "leasing/")
		if err != nil {
			t.Fatal(err)
		}
		defer closeTwo()
		for i := range 3 {
			want := strconv.Itoa(i)
			if _, err := one.Put(ctx, "cached", want); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if r, err := two.Get(ctx, "cached"); err != nil || string(r.Kvs[0].Value) != want {
					t.Fatalf("got %v %v, want %s", err, r, want)
				}
			}
		}
	})
}

// TestLease checks that an expiring lease deletes all its keys in one revision.
func TestLease(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		lease, err := cli.Grant(ctx, 1)
		if err != nil || lease.TTL != 2 {
			t.Fatalf("grant: %v %v", err, lease)
		}
		var revision int64
		for _, key := range []string{"leased/b", "leased/a"} {
			r, err := cli.Put(ctx, key, "x", clientv3.WithLease(lease.ID))
			if err != nil {
				t.Fatal(err)
			}
			revision = r.Header.Revision
		}
		if r, err := cli.KeepAliveOnce(ctx, lease.ID); err != nil || r.TTL != 2 {
			t.Errorf("keep alive: %v %v", err, r)
		}
		var gone []string
		first := <-cli.Watch(ctx, "leased/", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
		for _, e := range first.Events {
			gone = append(gone, string(e.Kv.Key))
		}
		if got := strings.Join(gone, " "); got != "leased/a leased/b" {
			t.Errorf("the lease's expiry deleted %q, want both keys", got)
		}
		if _, err := cli.KeepAliveOnce(ctx, lease.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("keep-alive after expiry: got %v, want ErrLeaseNotFound", err)
		}
		long, err := cli.Grant(ctx, 86400)
		if err != nil || long.TTL != 86400 {
			t.Errorf("grant for one day: %v %v", err, long)
		}
	})
}

// TestLargeRange reads a range that is larger than one reply from meshkv's store.
func TestLargeRange(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, cli := testContext(t), c.client(t)
		value := strings.Repeat("x", 60<<10)
		const keys = 100
		for i := range keys {
			if _, err := cli.Put(ctx, fmt.Sprintf("large/%03d", i), value); err != nil {
				t.Fatal(err)
			}
		}
		r, err := cli.Get(ctx, "large/", clientv3.WithPrefix())
		if err != nil || len(r.Kvs) != keys || r.Count != keys || r.More || string(r.Kvs[keys-1].Value) != value {
			t.Errorf("all: %v, %d keys", err, len(r.Kvs))
		}
		r, err = cli.Get(ctx, "large/", clientv3.WithPrefix(), clientv3.WithLimit(keys-10))
		if err != nil || len(r.Kvs) != keys-10 || r.Count != keys || !r.More {
			t.Errorf("with a limit: %v, %d keys of %d, more %t", err, len(r.Kvs), r.Count, r.More)
		}
	})
}
