package containernet

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestRestoreKeepsNewerNetworks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		must(t, a.create("shop"))
		awaitNetworks(t, hosts, "shop")
		var backup bytes.Buffer
		_, err := a.Node.Backup(t.Context(), &backup, nil)
		must(t, err)
		for _, d := range []Definition{{Name: "back", Internal: true}, {Name: "gone"}} {
			_, err = a.createAndWait(d, CreateOptions{})
			must(t, err)
		}
		must(t, a.removeNetwork("gone"))
		awaitNetworks(t, hosts, "back", "shop")
		subnet := b.segments()[1].Subnet

		a.kill()
		b.kill()
		nodetest.Settle(time.Second)
		must(t, a.Node.RemoveKeyspace(t.Context(), HostsKeyspace))
		_, err = a.Node.Restore(t.Context(), &backup, &node.RestoreOptions{Keyspaces: []string{HostsKeyspace}})
		must(t, err)
		a.run()
		b.run()
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts, "back", "shop")
		if got := b.segments()[1]; got.Subnet != subnet || !got.Internal {
			t.Errorf("got %+v, want an internal network with the subnet %v", got, subnet)
		}
		must(t, a.removeNetwork("back"))
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts, "shop")
	})
}

// A host that cannot announce a binding must not take the removal of the network for a restore.
func TestUnannouncedNetworkStaysRemoved(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		disk := b.useFillableDisk()
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		disk.full.Store(true)
		must(t, a.create("shop"))
		nodetest.Settle(10 * time.Second)
		must(t, a.removeNetwork("shop"))
		nodetest.Settle(10 * time.Second)
		disk.full.Store(false)
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts)
	})
}

// A laggingAgent delays each event of the watches on one prefix while lagging is set.
type laggingAgent struct {
	client.Cluster
	prefix  string
	lagging atomic.Bool
}

func (a *laggingAgent) Keyspace(ctx context.Context, name string) (client.Keyspace, error) {
	ks, err := a.Cluster.Keyspace(ctx, name)
	return laggingKeyspace{ks, a}, err
}

type laggingKeyspace struct {
	client.Keyspace
	agent *laggingAgent
}

func (k laggingKeyspace) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	w, err := k.Keyspace.Watch(ctx, prefix, o)
	if err != nil || prefix != k.agent.prefix {
		return w, err
	}
	return laggingWatch{w, k.agent}, nil
}

type laggingWatch struct {
	client.Watch
	agent *laggingAgent
}

func (w laggingWatch) Next(ctx context.Context) (client.Event, error) {
	ev, err := w.Watch.Next(ctx)
	if w.agent.lagging.Load() {
		time.Sleep(time.Second)
	}
	return ev, err
}

// A daemon that runs while its agent joins the restored cluster sees the records and the definitions change in either order.
func TestRunningDaemonKeepsNewerNetworks(t *testing.T) {
	for _, prefix := range []string{hostPrefix, definitionPrefix} {
		t.Run(prefix, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
				server, h := hosts[0], hosts[1]
				agent := &laggingAgent{Cluster: h.options.Cluster, prefix: prefix}
				h.options.Cluster = agent
				h.join()
				awaitAgreement(t, h)
				nodetest.Settle(time.Second)
				var backup bytes.Buffer
				_, err := server.Node.Backup(t.Context(), &backup, nil)
				must(t, err)
				must(t, h.create("shop"))
				awaitNetworks(t, hosts[1:], "shop")
				nodetest.Settle(time.Second)

				h.Stop()
				h.Disk.Wipe()
				must(t, server.Node.RemoveKeyspace(t.Context(), HostsKeyspace))
				_, err = server.Node.Restore(t.Context(), &backup, &node.RestoreOptions{Keyspaces: []string{HostsKeyspace}})
				must(t, err)
				agent.lagging.Store(true)
				h.Start()
				nodetest.Settle(time.Minute)
				agent.lagging.Store(false)
				nodetest.Settle(time.Minute)
				awaitNetworks(t, hosts[1:], "shop")
			})
		})
	}
}

// An agent with an outdated disk has the same data as one after a restore, until it has reached its peers.
func TestOutdatedAgentRevivesNoNetwork(t *testing.T) {
	for name, cutOff := range map[string]time.Duration{"connected": 0, "cut off": time.Minute} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
				a, b := hosts[0], hosts[1]
				a.join()
				b.join()
				awaitAgreement(t, a, b)
				nodetest.Settle(10 * time.Second)
				snapshot := b.Disk.Snapshot()
				must(t, a.create("shop"))
				awaitNetworks(t, hosts, "shop")
				nodetest.Settle(time.Second)
				b.powerOff()
				b.Disk.RollBack(snapshot)
				must(t, a.removeNetwork("shop"))
				if cutOff > 0 {
					c.Net.Isolate(b.Name())
				}
				b.run()
				nodetest.Settle(cutOff)
				c.Net.Heal()
				nodetest.Settle(time.Minute)
				awaitNetworks(t, hosts)
			})
		})
	}
}

func TestOutdatedStateRevivesNoNetwork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h := hosts[0]
		h.join()
		awaitAgreement(t, h)
		_, err := h.Node.ChangeSettings(t.Context(), HostsKeyspace, client.SettingsChange{History: new("0")})
		must(t, err)
		must(t, h.create("shop"))
		awaitNetworks(t, hosts, "shop")
		nodetest.Settle(time.Second)
		outdated, err := LoadState(h.options.Dir)
		must(t, err)
		must(t, h.removeNetwork("shop"))
		nodetest.Settle(10 * time.Second)

		h.kill()
		must(t, outdated.save(h.options.Dir))
		h.run()
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts)
	})
}

func TestExactRestoreRemovesNewerNetworks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		running, stopped := hosts[0], hosts[1]
		running.join()
		stopped.join()
		awaitAgreement(t, hosts...)
		var backup bytes.Buffer
		_, err := running.Node.Backup(t.Context(), &backup, nil)
		must(t, err)
		must(t, running.create("shop"))
		awaitNetworks(t, hosts, "shop")
		nodetest.Settle(time.Second)

		stopped.kill()
		_, err = running.Node.Restore(t.Context(), &backup, &node.RestoreOptions{Keyspaces: []string{HostsKeyspace}, Wins: "backup", Exact: true})
		must(t, err)
		nodetest.Settle(10 * time.Second)
		stopped.run()
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts)
	})
}

// The outdated disk has the deletion of an earlier network with the same name.
func TestOutdatedAgentKeepsRecreatedNetwork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h := hosts[0]
		h.join()
		awaitAgreement(t, h)
		must(t, h.create("shop"))
		awaitNetworks(t, hosts, "shop")
		must(t, h.removeNetwork("shop"))
		nodetest.Settle(time.Minute)
		snapshot := h.Disk.Snapshot()
		must(t, h.create("shop"))
		awaitNetworks(t, hosts, "shop")
		nodetest.Settle(time.Second)
		h.powerOff()
		h.Disk.RollBack(snapshot)
		h.run()
		nodetest.Settle(time.Minute)
		awaitNetworks(t, hosts, "shop")
	})
}
