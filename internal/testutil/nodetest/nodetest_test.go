package nodetest_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func put(t *testing.T, at client.Cluster, keyspace, key, value string, o *client.PutOptions) {
	t.Helper()
	if _, err := must(at.Keyspace(t.Context(), keyspace)).Put(t.Context(), key, []byte(value), o); err != nil {
		t.Fatalf("put %s/%s: %v", keyspace, key, err)
	}
}

// wantValue checks the value of a key. An empty want means that there is none.
func wantValue(t *testing.T, at client.Cluster, keyspace, key, want string) {
	t.Helper()
	e, err := must(at.Keyspace(t.Context(), keyspace)).Get(t.Context(), key, nil)
	if err != nil && !errors.Is(err, client.ErrNotFound) || string(e.Value) != want {
		t.Errorf("get %s/%s = %q, %v; want %q", keyspace, key, e.Value, err, want)
	}
}

var durable = &client.PutOptions{Durable: true}

func TestClientsReachEveryNode(t *testing.T) {
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: secured})
				c.CreateStrong("locks", 3)
				var o client.DialOptions
				if secured {
					o.AccessToken = all[0].AdminToken()
				}
				for _, m := range all {
					if m.Node.Secured() != secured {
						t.Errorf("%s: Secured() = %v", m.Name(), !secured)
					}
					put(t, m.Client(&o), "locks", "key", m.Name(), nil)
					wantValue(t, c.Dial(&o, all...), "locks", "key", m.Name())
				}
			})
		})
	}
}

func TestHTTPClient(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		put(t, m.Node, "ks", "key", "value", nil)
		resp := must(m.HTTPClient().Get("http://" + m.Node.APIAddr() + "/v1/kv/ks/key"))
		defer resp.Body.Close()
		if body := string(must(io.ReadAll(resp.Body))); body != "value" {
			t.Errorf("got %q, want %q", body, "value")
		}
	})
}

func TestCrashLosesWhatStopKeeps(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		put(t, m.Node, "ks", "stopped", "v", nil)
		m.Restart()
		put(t, m.Node, "ks", "durable", "v", durable)

		// The first write occupies the disk, so the second stays in memory.
		m.Disk.Hang()
		put(t, m.Node, "ks", "written", "v", nil)
		nodetest.Settle(200 * time.Millisecond)
		put(t, m.Node, "ks", "buffered", "v", nil)
		m.Crash()
		m.Start()
		wantValue(t, m.Node, "ks", "stopped", "v")
		wantValue(t, m.Node, "ks", "durable", "v")
		wantValue(t, m.Node, "ks", "buffered", "")
	})
}

func TestPeersDetectCrash(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3})
		all[2].Crash()
		nodetest.Await(t, "a3 has failed", func() bool {
			return must(all[0].Node.Status(t.Context())).Members[client.MemberFailed] == 1
		})
		all[2].Start()
		nodetest.AwaitReady(t, all...)
	})
}

func TestRollBackAndWipe(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		put(t, m.Node, "ks", "key", "old", durable)
		snapshot := m.Disk.Snapshot()
		put(t, m.Node, "ks", "key", "new", durable)
		m.Stop()
		m.Disk.RollBack(snapshot)
		m.Start()
		wantValue(t, m.Node, "ks", "key", "old")
		m.Stop()
		m.Disk.Wipe()
		m.Start()
		wantValue(t, m.Node, "ks", "key", "")
	})
}

func TestHungDiskBlocksDurableWrites(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("strong", 1)
		for keyspace, o := range map[string]*client.PutOptions{"eventual": durable, "strong": nil} {
			put(t, m.Node, keyspace, "key", "before", o)
			m.Disk.Hang()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if _, err := must(m.Node.Keyspace(ctx, keyspace)).Put(ctx, "key", []byte("hung"), o); err == nil {
				t.Errorf("%s: a put was acknowledged while the disk hung", keyspace)
			}
			cancel()
			m.Disk.Heal()
			put(t, m.Node, keyspace, "key", "after", o)
		}
	})
}

// A service registration is stored in a file of its own, not in a log.
func TestHungDiskBlocksOtherFiles(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		m.Disk.Hang()
		time.AfterFunc(time.Second, m.Disk.Heal)
		if err := m.Node.Services().Register(t.Context(), client.Service{Name: "web"}, nil); err != nil {
			t.Fatal(err)
		}
		if m.Disk.Hung() {
			t.Error("a registration was acknowledged while the disk hung")
		}
	})
}

func TestFailedDiskStopsNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		put(t, m.Node, "ks", "key", "v", durable)
		m.Disk.Fail(syscall.EIO)
		put(t, m.Node, "ks", "key", "w", nil)
		nodetest.Await(t, "the node exits", func() bool { return !m.Running() })
		if err := m.Node.Err(); !errors.Is(err, node.ErrDataDir) || !errors.Is(err, syscall.EIO) {
			t.Errorf("got %v, want ErrDataDir caused by EIO", err)
		}
	})
}

func TestSkewedClock(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 3}) // it takes three peers to outvote a clock
		c.CreateStrong("strong", 1)
		m := all[0]
		m.SkewClock(10 * time.Minute)
		for _, keyspace := range []string{"eventual", "strong"} {
			put(t, m.Node, keyspace, "key", "v", nil)
			e := must(must(m.Node.Keyspace(t.Context(), keyspace)).Get(t.Context(), "key", nil))
			if off := m.Now().Sub(e.Modified).Abs(); off > time.Second {
				t.Errorf("%s: the timestamp is %v off the machine's clock", keyspace, off)
			}
		}
		nodetest.Await(t, "the node warns about its clock", func() bool {
			return slices.ContainsFunc(m.Node.Warnings(), func(w string) bool { return strings.Contains(w, "clock") })
		})

		put(t, m.Node, "eventual", "brief", "v", &client.PutOptions{TTL: time.Minute})
		nodetest.Settle(59 * time.Second)
		wantValue(t, m.Node, "eventual", "brief", "v")
		nodetest.Settle(2 * time.Second)
		wantValue(t, m.Node, "eventual", "brief", "")
		nodetest.AwaitReady(t, all...)
	})
}
