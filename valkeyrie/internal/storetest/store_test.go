// Package storetest tests the store against a cluster. The tests are not in the store's own package because "go mod tidy" in a user's
// module resolves the test imports of that package, and the meshkv version that users get may lack internal/testutil/nodetest.
package storetest

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/kvtools/valkeyrie"
	"github.com/kvtools/valkeyrie/store"
	"github.com/kvtools/valkeyrie/testsuite"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	meshkv "github.com/meshkv/meshkv/valkeyrie"
)

// start runs a server with a strong keyspace named "strong".
func start(cluster *nodetest.Cluster) *nodetest.Machine {
	m := cluster.Form(nodetest.Shape{Servers: 1})[0]
	cluster.CreateStrong("strong", 1)
	return m
}

func open(t *testing.T, m *nodetest.Machine, keyspace string) store.Store {
	t.Helper()
	s, err := valkeyrie.NewStore(t.Context(), meshkv.StoreName, []string{m.Node.APIAddr()}, &meshkv.Config{Keyspace: keyspace, Dial: client.DialOptions{DialTo: m.Host.DialTCP}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func TestStrong(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := start(cluster)
		kv := open(t, m, "strong")
		testsuite.RunTestCommon(t, kv)
		testsuite.RunTestAtomic(t, kv)
		testsuite.RunTestWatch(t, kv)
		testsuite.RunTestLock(t, kv)
		testsuite.RunTestLockTTL(t, kv, open(t, m, "strong"))
		testsuite.RunTestListLock(t, kv)
		testsuite.RunTestTTL(t, kv, open(t, m, "strong"))
		testsuite.RunCleanup(t, kv)
	})
}

func TestEventual(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := start(cluster)
		kv := open(t, m, "eventual")
		testsuite.RunTestCommon(t, kv)
		testsuite.RunTestWatch(t, kv)
		testsuite.RunTestTTL(t, kv, open(t, m, "eventual"))
		testsuite.RunCleanup(t, kv)
	})
}

// An eventual keyspace rejects the calls that need consensus, and they have no effect.
func TestEventualRefusesConditions(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := t.Context()
		kv := open(t, start(cluster), "eventual")
		if err := kv.Put(ctx, "dir/a", []byte("1"), nil); err != nil {
			t.Fatal(err)
		}
		now, err := kv.Get(ctx, "dir/a", nil)
		if err != nil {
			t.Fatal(err)
		}
		consistent := &store.ReadOptions{Consistent: true}
		for what, call := range map[string]func() error{
			"AtomicPut":            func() error { _, _, err := kv.AtomicPut(ctx, "dir/a", []byte("2"), now, nil); return err },
			"AtomicPut of no key":  func() error { _, _, err := kv.AtomicPut(ctx, "dir/b", []byte("2"), nil, nil); return err },
			"AtomicDelete":         func() error { _, err := kv.AtomicDelete(ctx, "dir/a", now); return err },
			"a consistent Get":     func() error { _, err := kv.Get(ctx, "dir/a", consistent); return err },
			"a consistent List":    func() error { _, err := kv.List(ctx, "dir", consistent); return err },
			"a Put with KeepAlive": func() error { return kv.Put(ctx, "dir/a", nil, &store.WriteOptions{TTL: time.Minute, KeepAlive: true}) },
			"Lock": func() error {
				l, err := kv.NewLock(ctx, "dir/a", nil)
				if err == nil {
					_, err = l.Lock(ctx)
				}
				return err
			},
		} {
			if err := call(); !errors.Is(err, store.ErrCallNotSupported) || !errors.Is(err, client.ErrNeedsStrong) {
				t.Errorf("%s: got %v", what, err)
			}
		}
		if pairs, err := kv.List(ctx, "dir", nil); err != nil || len(pairs) != 1 || string(pairs[0].Value) != "1" || pairs[0].LastIndex != now.LastIndex {
			t.Errorf("afterwards: got %v, %v", pairs, err)
		}
	})
}

// A key written with KeepAlive outlives its TTL, but not the store.
func TestKeepAlive(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := t.Context()
		m := start(cluster)
		kv, other := open(t, m, "strong"), open(t, m, "strong")
		events, err := kv.Watch(ctx, "a", nil)
		if err != nil {
			t.Fatal(err)
		}
		keep := &store.WriteOptions{TTL: time.Hour, KeepAlive: true}
		for _, value := range []string{"1", "2"} {
			if err := other.Put(ctx, "a", []byte(value), keep); err != nil {
				t.Fatal(err)
			}
			if p := <-events; p == nil || string(p.Value) != value {
				t.Errorf("got %v, want %s", p, value)
			}
		}
		other.Close()
		if p := <-events; p == nil || p.Key != "a" || p.Value != nil {
			t.Errorf("got %v, want a deletion", p)
		}
		kv.Close()
		if p, open := <-events; open {
			t.Errorf("after the end of the store: got %v", p)
		}
	})
}

func TestKeepAliveOutlastsOutage(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := t.Context()
		machines := cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		cluster.CreateStrong("strong", 1)
		other, kv := open(t, machines[0], "strong"), open(t, machines[1], "strong")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		expect := func(want string) {
			t.Helper()
			nodetest.Settle(2 * time.Minute)
			pairs, err := other.List(ctx, "", nil)
			must(err)
			var got string
			for _, p := range pairs {
				got += p.Key + "=" + string(p.Value) + " "
			}
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		for _, value := range []string{"old", "new"} {
			for _, key := range []string{"deleted", "kept", "kept too", "taken", "withdrawn"} {
				must(kv.Put(ctx, key, []byte(value), &store.WriteOptions{TTL: 10 * time.Second, KeepAlive: true}))
			}
		}
		must(other.Delete(ctx, "deleted"))
		expect("kept=new kept too=new taken=new withdrawn=new ")

		cluster.Net.Isolate(machines[1].Name())
		expect("")
		must(other.Put(ctx, "taken", []byte("other"), nil))
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := kv.Delete(brief, "withdrawn"); err == nil {
			t.Error("a delete has succeeded in the partition")
		}
		cluster.Net.Heal()
		expect("kept=new kept too=new taken=other ")

		cluster.Net.Isolate(machines[1].Name())
		expect("taken=other ")
		cluster.Net.Heal()
		expect("kept=new kept too=new taken=other ")
		kv.Close()
		expect("taken=other ")
	})
}

// A store can be created before its node is up, and reports that the node is
// unreachable.
func TestWithoutNode(t *testing.T) {
	t.Parallel()
	if _, err := valkeyrie.NewStore(t.Context(), meshkv.StoreName, []string{"host-1:7951"}, "config"); err == nil {
		t.Error("a configuration of the wrong type was accepted")
	}
	refuse := func(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	s, err := meshkv.New(t.Context(), []string{"host-1:7951"}, &meshkv.Config{Dial: client.DialOptions{FailFast: true, Dialer: refuse}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.Get(t.Context(), "a", nil); !errors.Is(err, store.ErrNotReachable) {
		t.Errorf("got %v", err)
	}
}

// Without a quorum, every read matches ErrNotReachable.
func TestWithoutQuorum(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers := cluster.Form(nodetest.Shape{Servers: 3})
		cluster.CreateStrong("strong", 3)
		kv := open(t, servers[0], "strong")
		if err := kv.Put(t.Context(), "dir/a", []byte("1"), nil); err != nil {
			t.Fatal(err)
		}
		servers[1].Crash()
		servers[2].Crash()
		time.Sleep(10 * time.Second)
		for name, call := range map[string]func() error{
			"List":   func() error { _, err := kv.List(t.Context(), "dir", nil); return err },
			"Get":    func() error { _, err := kv.Get(t.Context(), "dir/a", nil); return err },
			"Exists": func() error { _, err := kv.Exists(t.Context(), "dir/a", nil); return err },
		} {
			if err := call(); !errors.Is(err, store.ErrNotReachable) {
				t.Errorf("%s: got %v", name, err)
			}
		}
	})
}

// An eventual keyspace is created on first use, even by a node that is cut off.
func TestEventualAtCutOffNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
		cluster.Net.Isolate(m.Name())
		nodetest.Await(t, "the node is cut off", func() bool { return len(m.Node.NotReady()) > 0 })
		kv := open(t, m, "eventual")
		if _, err := kv.Get(t.Context(), "k", nil); !errors.Is(err, store.ErrKeyNotFound) {
			t.Errorf("Get: got %v, want ErrKeyNotFound", err)
		}
		if err := kv.Put(t.Context(), "k", nil, nil); err != nil {
			t.Errorf("Put: %v", err)
		}
	})
}
