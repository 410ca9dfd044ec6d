package node_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func wantReadyAloneAdvice(t *testing.T, m *nodetest.Machine) {
	t.Helper()
	if err := m.Node.WaitReady(within(t, 20*time.Second)); err == nil || !strings.Contains(err.Error(), "Config.ReadyAlone") {
		t.Fatalf("WaitReady: %v, want an error that names Config.ReadyAlone", err)
	}
}

func TestReadyAloneStartsOneByOne(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		nodetest.Settle(2 * time.Second)
		nodes[1].Stop()
		nodes[0].Restart()
		wantReadyAloneAdvice(t, nodes[0])
		nodes[0].Stop()
		for _, m := range nodes {
			m.Config.ReadyAlone = true
			m.Start()
			waitReady(t, m)
		}
		cluster.Net.Isolate(nodes[1].Name())
		nodetest.Await(t, "a node that loses its cluster is not ready", func() bool { return len(nodes[1].Node.NotReady()) > 0 })
	})
}

func TestReadyAlonePermitsNoBootstrap(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		down := startEmbedded(cluster, "down")
		seed := down.Node.MeshAddr()
		down.Stop()
		s := cluster.Start(node.Config{Name: "s", Server: true, BootstrapServers: []string{"s"}, Join: []string{seed}, ReadyAlone: true})
		waitReady(t, s)
		nodetest.Settle(time.Minute)
		err := s.Node.CreateKeyspace(within(t, 20*time.Second), client.KeyspaceSpec{Name: "locks", Mode: string(client.ModeStrong)})
		if err == nil || errors.Is(err, client.ErrBadRequest) {
			t.Errorf("creating a strong keyspace: %v, want a failure for lack of a placement table", err)
		}
	})
}

// A headless Service with one pod resolves only to that pod.
func TestSeedNameOfTheNodeItself(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg   node.Config
		ready bool
	}{
		"only bootstrap server":     {node.Config{Server: true, BootstrapServers: []string{"a"}}, true},
		"one of three":              {node.Config{Server: true, BootstrapServers: []string{"a", "b", "c"}}, false},
		"agent":                     {node.Config{}, false},
		"agent that is ready alone": {node.Config{ReadyAlone: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				c.cfg.Name, c.cfg.Join = "a", []string{"a:7950"}
				a := cluster.Start(c.cfg)
				if !c.ready {
					wantReadyAloneAdvice(t, a)
					return
				}
				waitReady(t, a)
				a.Restart()
				waitReady(t, a)
			})
		})
	}
}
