package containernet

import (
	"bytes"
	"testing"
	"time"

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
