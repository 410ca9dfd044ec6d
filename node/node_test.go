package node_test

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestPutIsReadEverywhere(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		for i, n := range nodes {
			mustPut(t, open(t, n, "ks"), fmt.Sprintf("k%d", i), n.Name(), nil)
		}
		for i, writer := range nodes {
			for _, reader := range nodes {
				nodetest.Await(t, "the put is readable on every node", func() bool { return value(open(t, reader, "ks"), fmt.Sprintf("k%d", i)) == writer.Name() })
			}
		}
		nodetest.Await(t, "the entry's origin is the writer's name", func() bool {
			e, err := open(t, nodes[2], "ks").Get(t.Context(), "k0", nil)
			return err == nil && e.Origin == "n1"
		})
		mustDelete(t, open(t, nodes[1], "ks"), "k0")
		nodetest.AwaitConverged(t, "ks", nodes...)
		for _, n := range nodes {
			if v := value(open(t, n, "ks"), "k0"); v != "error: not found" {
				t.Errorf("%s still has the deleted key: %s", n.Name(), v)
			}
		}
	})
}

func TestRestartKeepsWrites(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := cluster.Start(node.Config{Name: "n1"})
		for i := range 100 {
			mustPut(t, open(t, n, "ks"), fmt.Sprintf("k%03d", i), "v", nil)
		}
		before := digest(t, n, "ks")
		inc := n.Node.Inc()
		n.Restart()
		if after := digest(t, n, "ks"); after.Digest != before.Digest || after.Entries != 100 {
			t.Errorf("after the restart %+v, before %+v", after, before)
		}
		if n.Node.Inc() == inc {
			t.Error("the incarnation is the same after a restart")
		}
	})
}

// A restarted node catches up on missed writes through anti-entropy, and the ephemeral
// keys of its previous incarnation are removed permanently.
func TestRestartCatchesUp(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		mustPut(t, open(t, third, "ks"), "mine", "v", &client.PutOptions{Ephemeral: true})
		nodetest.Await(t, "the ephemeral key is visible on another node", func() bool { return value(open(t, nodes[0], "ks"), "mine") == "v" })
		third.Stop()
		for i := range 500 {
			mustPut(t, open(t, nodes[0], "ks"), fmt.Sprintf("k%03d", i), "v", nil)
		}
		third.Start()
		nodetest.Await(t, "the ephemeral key of the previous incarnation is hidden", func() bool {
			return strings.HasPrefix(value(open(t, nodes[0], "ks"), "mine"), "error") && strings.HasPrefix(value(open(t, third, "ks"), "mine"), "error")
		})
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		nodetest.Await(t, "the ephemeral cell is collected", func() bool { return digest(t, third, "ks").Entries == 500 })
	})
}

func TestLeaveClosesEphemeralKeys(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		mustPut(t, open(t, nodes[1], "ks"), "mine", "v", &client.PutOptions{Ephemeral: true})
		nodetest.Await(t, "the ephemeral key is visible", func() bool { return value(open(t, nodes[0], "ks"), "mine") == "v" })
		w := mustWatch(t, open(t, nodes[0], "ks"), "", &client.WatchOptions{UpdatesOnly: true})
		ctx := within(t, 2*time.Minute)
		skipToSynced(t, w) // the watch reports events during the initial sync
		if err := nodes[1].Node.Leave(ctx); err != nil {
			t.Fatalf("leave: %v", err)
		}
		<-nodes[1].Node.Done()
		ev, err := w.Next(ctx)
		if err != nil || ev.Type != client.EventDelete || ev.Reason != client.ReasonOwnerFailed {
			t.Errorf("got %+v, %v", ev, err)
		}
		nodetest.Await(t, "the ephemeral key is garbage-collected", func() bool { return digest(t, nodes[0], "ks").Entries == 0 })
	})
}

// A failed node's ephemeral keys are garbage-collected even if every node that knew it
// has restarted since the failure.
func TestForgottenOwnerIsClosed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a", ReapAfter: 2 * time.Second, SealAfter: time.Second})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, b, "ks"), "mine", "v", &client.PutOptions{Ephemeral: true})
		nodetest.Await(t, "the ephemeral key is replicated", func() bool { return digest(t, a, "ks").Entries == 1 })
		b.Stop() // b fails without leaving the cluster
		a.Restart()
		if v := value(open(t, a, "ks"), "mine"); v == "v" {
			t.Error("the ephemeral key is visible, although no running node has seen its owner")
		}
		nodetest.Await(t, "the ephemeral key is garbage-collected", func() bool { return digest(t, a, "ks").Entries == 0 })
	})
}

// Rolling a data directory back to an older copy neither resurrects keys that were
// deleted since then, nor loses writes that other nodes have.
func TestRolledBackDirectoryIsHarmless(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		ks := open(t, third, "ks")
		mustPut(t, ks, "old", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		third.Stop()
		backup := third.Disk.Snapshot()
		third.Start()
		ks = open(t, third, "ks")
		mustDelete(t, ks, "old")
		mustPut(t, ks, "new", "2", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		third.Stop()

		third.Disk.RollBack(backup) // the copy predates the delete
		third.Start()
		mustPut(t, open(t, third, "ks"), "newer", "3", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		for _, n := range []*nodetest.Machine{nodes[0], nodes[1], third} {
			ks := open(t, n, "ks")
			if v := value(ks, "old"); v != "error: not found" {
				t.Errorf("%s: the deleted key came back: %s", n.Name(), v)
			}
			if a, b := value(ks, "new"), value(ks, "newer"); a != "2" || b != "3" {
				t.Errorf("%s: new = %s, newer = %s", n.Name(), a, b)
			}
		}
	})
}

func TestDamagedStoreIsRebuiltFromPeers(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		for i := range 200 {
			mustPut(t, open(t, third, "ks"), fmt.Sprintf("k%03d", i), strings.Repeat("v", 50), nil)
		}
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		third.Stop()
		logs, err := filepath.Glob(filepath.Join(third.Disk.Dir, "wal-*.log"))
		if err != nil || len(logs) == 0 {
			t.Fatalf("no log to damage: %v, %v", logs, err)
		}
		b, err := os.ReadFile(logs[0])
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)/2] ^= 1
		if err := os.WriteFile(logs[0], b, 0o600); err != nil {
			t.Fatal(err)
		}
		third.Start()
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		if d := digest(t, third, "ks"); d.Entries != 200 {
			t.Errorf("got %d entries, want 200", d.Entries)
		}
		if moved, _ := filepath.Glob(filepath.Join(third.Disk.Dir, "damaged-*")); len(moved) != 1 {
			t.Errorf("want one directory of damaged files, got %v", moved)
		}
	})
}

func TestStartErrors(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const taken = "127.0.0.1:7000"
		host := cluster.Net.Host("n1")
		defer must(host.ListenTCP(taken)).Close()
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		locked := cluster.Start(node.Config{Name: "holder"}).Disk.Dir
		for _, c := range []struct {
			name string
			cfg  node.Config
			want error
			text string
		}{
			{"bad name", node.Config{Name: "a b"}, node.ErrConfig, "name"},
			{"bad bind", node.Config{Bind: "nowhere"}, node.ErrConfig, "HOST:PORT"},
			{"not loopback", node.Config{Bind: "192.0.2.1:7950"}, node.ErrConfig, "Config.Insecure"},
			{"API not loopback", node.Config{HTTP: "0.0.0.0:7951"}, node.ErrConfig, "Config.Insecure"},
			{"bad seed", node.Config{Join: []string{"x"}}, node.ErrConfig, "HOST:PORT"},
			{"durability without a directory", node.Config{Durability: node.DurabilityFsync}, node.ErrConfig, "Config.DataDir"},
			{"unknown durability", node.Config{Durability: "never"}, node.ErrConfig, "fsync"},
			{"mesh port taken", node.Config{Bind: taken}, node.ErrAddrInUse, "Config.Bind"},
			{"API port taken", node.Config{HTTP: taken}, node.ErrAddrInUse, "Config.HTTP"},
			{"directory is a file", node.Config{DataDir: file}, node.ErrDataDir, "Config.DataDir"},
			{"directory in use", node.Config{DataDir: locked}, node.ErrDataDir, "Config.DataDir"},
		} {
			c.cfg.Name = cmp.Or(c.cfg.Name, "n1")
			m := cluster.NewMachineOn(host, c.cfg)
			m.Config.DataDir = c.cfg.DataDir // NewMachineOn assigns a data directory, but most cases need none
			if err := m.TryStart(); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s: got %v", c.name, err)
			}
		}
	})
}

// Start also recognizes the real operating system's error for a port that is in use.
func TestRealPortIsTaken(t *testing.T) {
	t.Parallel()
	const free = "127.0.0.1:0"
	taken := must(net.Listen("tcp", free))
	defer taken.Close()
	for field, cfg := range map[string]node.Config{
		"Config.Bind": {Name: "n1", Bind: taken.Addr().String(), HTTP: "off"},
		"Config.HTTP": {Name: "n1", Bind: free, HTTP: taken.Addr().String()},
	} {
		n, err := node.Start(t.Context(), cfg)
		if err == nil {
			n.Stop(t.Context())
		}
		if !errors.Is(err, node.ErrAddrInUse) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: got %v", field, err)
		}
	}
}

// A node whose seed belongs to another cluster reports that as the reason why it is not
// ready.
func TestSeedOfAnotherCluster(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Cluster: "other", Join: []string{a.Node.MeshAddr()}})
		want := "seed " + a.Node.MeshAddr() + ": refused by a"
		nodetest.AwaitNil(t, func() error {
			reasons := b.Node.NotReady()
			for _, s := range reasons {
				if strings.HasPrefix(s, want) && strings.Contains(s, "another cluster") && strings.Contains(s, "--cluster") {
					return nil
				}
			}
			return fmt.Errorf("not ready: %q, want %q", reasons, want)
		})
	})
}
