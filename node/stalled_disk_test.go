package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var stalls = map[string]func(*nodetest.Disk){
	"full": func(d *nodetest.Disk) { d.SetFree(0) },
	"hung": (*nodetest.Disk).Hang,
}

func repairDisk(d *nodetest.Disk) {
	d.SetFree(nodetest.DiskSize)
	d.Heal()
}

// A node follows its cluster, and publishes its checks, without its disk. The disk catches up later.
func TestNodeFollowsWithoutItsDisk(t *testing.T) {
	t.Parallel()
	for name, stall := range stalls {
		for role, cfg := range map[string]node.Config{"agent": {}, "fsync": {Durability: node.DurabilityFsync}, "server": {Server: true}} {
			t.Run(name+"/"+role, func(t *testing.T) {
				nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) { testFollowing(t, c, cfg, stall) })
			})
		}
	}
}

func testFollowing(t *testing.T, c *nodetest.Cluster, cfg node.Config, stall func(*nodetest.Disk)) {
	machines := c.Form(nodetest.Shape{Servers: 3})
	c.CreateStrong("conf", 3)
	peer, m := machines[0], machines[2]
	if !cfg.Server {
		cfg.Name, cfg.Join = "troubled", []string{peer.JoinAddr(false)}
		m = c.Start(cfg)
	}
	catalog, ks := m.Node.Services(), open(t, peer, "ks")
	if err := catalog.Register(t.Context(), client.Service{Name: "web", Checks: []client.HealthCheck{{ID: "up", TTL: time.Hour}}}, nil); err != nil {
		t.Fatal(err)
	}
	mustPut(t, open(t, m, "ks"), "durable", "kept", &client.PutOptions{Durable: true})
	nodetest.Await(t, "the node serves local reads", func() bool { return localEntries(t, m, "conf") != nil })
	nodetest.AwaitReady(t, c.Machines()...)
	nodetest.Settle(15 * time.Second) // the clock's bound expires

	stall(m.Disk)
	follows := func(what string, cond func() bool) {
		t.Helper()
		if took := nodetest.Await(t, what, cond); took > 2*time.Second {
			t.Errorf("%s took %v", what, took)
		}
	}
	instance := func(at *nodetest.Machine, service string) (in client.ServiceInstance) {
		if r, _ := at.Node.Services().Instances(t.Context(), &client.ServiceQuery{Service: service}); len(r.Instances) > 0 {
			in = r.Instances[0]
		}
		return in
	}
	for round, status := range []client.CheckStatus{client.CheckPassing, client.CheckCritical, client.CheckPassing} {
		start := time.Now()
		err := errors.Join(catalog.UpdateCheck(t.Context(), "up", status, ""), peer.Node.Services().Register(t.Context(), client.Service{Name: "db", Port: 1 + round}, nil))
		if err != nil || time.Since(start) > 1500*time.Millisecond {
			t.Fatalf("change the services: %v after %v", err, time.Since(start))
		}
		follows("the node's own check", func() bool { return instance(peer, "web").Status == status })
		follows("the peer's service", func() bool { return instance(m, "db").Service.Port == 1+round })

		text, created := fmt.Sprint(round), fmt.Sprint("created-", round)
		mustPut(t, ks, "k", text, nil)
		mustPut(t, open(t, peer, created), "k", text, nil)
		follows("a put", func() bool { return value(open(t, m, "ks"), "k") == text })
		follows("a new keyspace", func() bool { return value(open(t, m, created), "k") == text })
		nodetest.AwaitNil(t, func() error {
			_, err := openStrong(t, peer.Node, "conf").Put(within(t, 5*time.Second), "k", []byte(text), nil)
			return err
		})
		if cfg.Server { // its Raft replica serves the reads until it counts as stalled
			nodetest.Settle(group.StallTimeout)
		}
		follows("a linearizable read", func() bool {
			e, _ := openStrong(t, m.Node, "conf").Get(within(t, 5*time.Second), "k", nil)
			return string(e.Value) == text
		})
		follows("a local read", func() bool { return strings.HasPrefix(localEntries(t, m, "conf")["k"], text+" ") })
		if st := statusOf(t, m); !st.Ready || st.Storage.Backlog == 0 {
			t.Errorf("ready: %t, backlog: %d", st.Ready, st.Storage.Backlog)
		}
		nodetest.Settle(10 * time.Second)
	}
	if _, err := open(t, m, "ks").Put(within(t, 5*time.Second), "own", nil, nil); err == nil {
		t.Error("the node accepts a put")
	}
	if _, err := ks.Put(within(t, 5*time.Second), "all", nil, &client.PutOptions{Acks: client.AcksAll, Durable: true}); err == nil {
		t.Error("the node confirms a write as durable")
	}

	repairDisk(m.Disk)
	nodetest.Await(t, "the disk catches up", func() bool { return statusOf(t, m).Storage.Backlog == 0 })
	c.Net.Isolate(m.Name())
	m.Crash()
	m.Start()
	if got := value(open(t, m, "ks"), "k") + " " + value(open(t, m, "ks"), "durable"); got != "2 kept" {
		t.Errorf("after a crash, the disk has %q", got)
	}
}

// Only the net change counts toward the memory that a stalled disk may take. Beyond that, the
// node is not ready, but still follows the service catalog.
func TestBacklogOfStalledDiskIsBounded(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		peer := startInMemory(c, node.Config{Name: "peer", Join: []string{m.JoinAddr(false)}})
		ks := open(t, peer, "ks")
		nodetest.AwaitReady(t, m, peer)
		m.Disk.SetFree(0)
		write80MiB := func(key func(i int) string) {
			for i := range 1280 {
				mustPut(t, ks, key(i), strings.Repeat("x", 64<<10), nil)
				nodetest.Settle(5 * time.Millisecond)
			}
		}
		write80MiB(func(int) string { return "overwritten" })
		nodetest.AwaitConverged(t, "ks", m, peer)
		if st := statusOf(t, m); !st.Ready || st.Storage.Backlog > 4<<20 {
			t.Errorf("after overwrites: ready: %t, backlog: %d", st.Ready, st.Storage.Backlog)
		}

		write80MiB(func(i int) string { return fmt.Sprint(i) })
		if st := statusOf(t, m); st.Ready || st.Storage.Backlog > 70<<20 {
			t.Errorf("after new keys: ready: %t, backlog: %d", st.Ready, st.Storage.Backlog)
		}
		if err := peer.Node.Services().Register(t.Context(), client.Service{Name: "db"}, nil); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the service arrives", func() bool {
			r, _ := m.Node.Services().Instances(t.Context(), &client.ServiceQuery{Service: "db"})
			return len(r.Instances) == 1
		})
		repairDisk(m.Disk)
		nodetest.AwaitConverged(t, "ks", m, peer)
		nodetest.AwaitReady(t, m, peer)
	})
}

// A keyspace that the node created before it reached its cluster replicates only once the disk has
// recorded that. Until then, the node keeps running, and is not ready.
func TestProvisionalKeyspaceOnStalledDisk(t *testing.T) {
	t.Parallel()
	for name, stall := range stalls {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				peer := c.Form(nodetest.Shape{Agents: 1})[0]
				c.Net.Isolate(peer.Name())
				m := c.Start(node.Config{Name: "late", Join: []string{peer.JoinAddr(false)}})
				mustPut(t, open(t, m, "ks"), "k", "early", &client.PutOptions{Durable: true})
				nodetest.Settle(10 * time.Second)
				stall(m.Disk)
				c.Net.Heal()
				nodetest.Settle(time.Minute)
				if reasons := m.Node.NotReady(); !m.Running() || !strings.Contains(fmt.Sprint(reasons), "replication is paused") {
					t.Fatalf("running: %t, not ready: %q", m.Running(), reasons)
				}
				mustPut(t, open(t, peer, "other"), "k", "v", nil)
				awaitValue(t, open(t, m, "other"), "k", "v")
				repairDisk(m.Disk)
				awaitValue(t, open(t, peer, "ks"), "k", "early")
				nodetest.AwaitReady(t, m, peer)
			})
		})
	}
}

// A full disk cannot record that a provisional keyspace is gone. The node keeps running, and records it later.
func TestDropProvisionalKeyspaceOnFullDisk(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		peer := c.Form(nodetest.Shape{Agents: 1})[0]
		c.Net.Isolate(peer.Name())
		m := c.Start(node.Config{Name: "late", Join: []string{peer.JoinAddr(false)}})
		for _, name := range []string{"dropped", "kept"} {
			mustPut(t, open(t, m, name), "k", "early", &client.PutOptions{Durable: true})
		}
		m.Disk.SetFree(0)
		err := m.Node.RemoveKeyspace(within(t, 10*time.Second), "dropped")
		nodetest.Settle(5 * time.Second)
		repairDisk(m.Disk)
		nodetest.Settle(time.Minute)
		if !m.Running() {
			t.Fatalf("the node has stopped; the removal returned %v", err)
		}
		nodetest.Await(t, "the list on disk is current", func() bool {
			list, _ := os.ReadFile(filepath.Join(m.Config.DataDir, "early"))
			return string(list) == "kept\n"
		})
	})
}

func TestAcknowledgedWriteSurvivesCrash(t *testing.T) {
	t.Parallel()
	writers := map[string]func(context.Context, *testing.T, *nodetest.Machine, string) error{
		"native": func(ctx context.Context, t *testing.T, m *nodetest.Machine, text string) error {
			_, err := openAt(t, m.Client(nil), "ks").Put(ctx, "k", []byte(text), nil)
			return err
		},
		"http": func(_ context.Context, t *testing.T, m *nodetest.Machine, text string) error {
			if code, body := callHTTP(t, m, http.MethodPut, "/v1/kv/ks/k", text); code != http.StatusOK {
				return errors.New(body)
			}
			return nil
		},
	}
	for name, put := range writers {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				m := c.Form(nodetest.Shape{Agents: 1})[0]
				mustPut(t, open(t, m, "ks"), "k", "first", &client.PutOptions{Durable: true})
				m.Disk.Hang() // like an fsync that takes a while
				for _, text := range []string{"second", "last"} {
					if err := put(t.Context(), t, m, text); err != nil {
						t.Fatal(err)
					}
					nodetest.Settle(50 * time.Millisecond)
				}
				m.Crash()
				m.Start()
				if got := value(open(t, m, "ks"), "k"); got != "last" {
					t.Errorf("got %q after a crash", got)
				}
			})
		})
	}
}

// An agent passes over the servers that are short of disk space, and reports ErrFull only if all are.
func TestForwardedWriteAvoidsFullServer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("conf", 3)
		agent := c.Start(node.Config{Name: "agent", Join: []string{servers[0].JoinAddr(false)}})
		nodetest.AwaitReady(t, c.Machines()...)
		put := func() error {
			nodetest.Settle(time.Second)
			_, err := openStrong(t, agent.Node, "conf").Put(within(t, 5*time.Second), "k", nil, nil)
			return err
		}
		for _, m := range servers {
			m.Disk.SetFree(1 << 20)
			if err := put(); err != nil {
				t.Errorf("%s is full: %v", m.Name(), err)
			}
			repairDisk(m.Disk)
		}
		for _, m := range servers {
			m.Disk.SetFree(1 << 20)
		}
		if err := put(); !errors.Is(err, client.ErrFull) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("all servers are full: got %v, want ErrFull", err)
		}
	})
}
