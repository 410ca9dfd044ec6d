// Package clustertest runs a meshkv cluster inside a test, on an in-memory network that the test
// can partition and heal. The test can also crash and pause nodes, and run an application's
// identical replicas. It needs no ports, files or privileges.
//
//	func TestFailover(t *testing.T) {
//		clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
//			nodes := c.Start(node.Config{}, "a", "b", "c")
//			c.Partition([]string{"a"})
//			time.Sleep(time.Minute) // takes no real time
//			c.Heal()
//			...
//		})
//	}
package clustertest

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

const (
	// latency is the one-way delay between hosts. Without one, a loop that waits only for replies
	// would keep virtual time from advancing.
	latency = 100 * time.Microsecond
	// startTimeout bounds the wait for new nodes to become ready.
	startTimeout = time.Minute
)

// A Cluster is a network of hosts, each of which is named after its node. Call its methods from
// the test's goroutine. They fail the test on any error.
type Cluster struct {
	t       testing.TB
	network *testnet.Network
	seeds   []string // the addresses of the nodes that Start has started
	servers []string // the names of the servers among them
	hosts   []string // the names of all attached nodes

	replicas  *testnet.Service
	processes map[string]*process // by name
}

// Run calls test with an empty cluster in virtual time; see [testing/synctest]. Timeouts and
// sleeps then take no real time, but the test must not wait for real sockets or processes.
func Run(t *testing.T, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		// Some goroutines of memberlist outlive their node, until their timeouts expire.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, New(t))
	})
}

// New returns an empty cluster that runs in real time, for tests that cannot use [Run].
func New(t testing.TB) *Cluster {
	c := &Cluster{t: t, network: testnet.New(1), processes: make(map[string]*process)}
	c.replicas = c.network.Service(replicasName)
	c.network.SetDelay(testnet.Route{}, latency)
	return c
}

// Start starts a node with the configuration cfg for each name, and waits until they are ready.
// The nodes stop when the test ends.
//
// The first three nodes of the first call are servers, or only the first node if there are fewer.
// The nodes of later calls join them. To restart a stopped or crashed node, pass its name again.
// A server then returns as a server.
func (c *Cluster) Start(cfg node.Config, names ...string) []*node.Node {
	c.t.Helper()
	switch {
	case len(c.seeds) > 0:
	case len(names) >= 3:
		c.servers = slices.Clone(names[:3])
	default:
		c.servers = slices.Clone(names[:min(len(names), 1)])
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), startTimeout)
	defer cancel()
	var nodes []*node.Node
	for _, name := range names {
		own := cfg
		if own.Name = name; slices.Contains(c.servers, name) {
			own.Server, own.BootstrapServers = true, c.servers
		}
		n, err := node.Start(ctx, c.Attach(own))
		if err != nil {
			c.t.Fatalf("start node %s: %v", name, err)
		}
		c.run(c.network.Host(name), func(ctx context.Context) error {
			select {
			case <-ctx.Done():
			case <-n.Done():
			}
			return n.Stop(context.Background())
		})
		nodes, c.seeds = append(nodes, n), append(c.seeds, n.MeshAddr())
	}
	for _, n := range nodes {
		if err := n.WaitReady(ctx); err != nil {
			c.t.Fatalf("wait for node %s: %v", n.Name(), err)
		}
	}
	return nodes
}

// Attach returns cfg with the network of the host cfg.Name, for an application that calls
// [node.Run] or [node.Start] itself. If cfg.Join is empty, the node joins the nodes of
// [Cluster.Start]. Otherwise its entries can name hosts, as in "a:7950".
func (c *Cluster) Attach(cfg node.Config) node.Config {
	c.t.Helper()
	if len(cfg.Join) == 0 {
		cfg.Join = slices.Clone(c.seeds)
	}
	return c.attach(cfg)
}

// attach returns cfg with the network of the host cfg.Name.
func (c *Cluster) attach(cfg node.Config) node.Config {
	c.t.Helper()
	if cfg.Name == "" {
		c.t.Fatal("attach a node: Config.Name is empty")
	}
	host := c.network.Host(cfg.Name)
	if p := c.processes[cfg.Name]; p != nil && p.crashed && p.host == host {
		host = host.Successor(cfg.Name)
	}
	c.hosts = append(c.hosts, cfg.Name)
	cfg.Network, cfg.Listen = host, host.ListenTCP
	return cfg
}

// NewAuthority creates a CA, as "meshkv ca init" does, and returns the path for
// [node.Config.Authority]. The file is deleted when the test ends.
func (c *Cluster) NewAuthority() (path string) {
	c.t.Helper()
	ca, err := trust.NewAuthority(1, time.Now())
	if err != nil {
		c.t.Fatalf("create a CA: %v", err)
	}
	path = filepath.Join(c.t.TempDir(), "authority.pem")
	pem, err := ca.Encode()
	if err == nil {
		err = os.WriteFile(path, pem, 0o600)
	}
	if err != nil {
		c.t.Fatalf("write the CA: %v", err)
	}
	return path
}

// Dial connects a client to the API of n. The client runs on the node's host, so a partition
// does not separate them. o may be nil. The client is closed when the test ends.
func (c *Cluster) Dial(n *node.Node, o *client.DialOptions) *client.Client {
	c.t.Helper()
	var opts client.DialOptions
	if o != nil {
		opts = *o
	}
	opts.DialTo = c.network.Host(n.Name()).DialTCP
	cl, err := client.Dial(c.t.Context(), n.APIAddr(), &opts)
	if err != nil {
		c.t.Fatalf("dial node %s: %v", n.Name(), err)
	}
	c.t.Cleanup(func() { cl.Close() })
	return cl
}

// Partition lets the named nodes reach only the nodes of their own group. The nodes that are not
// listed form one more group. Traffic between groups is dropped silently, as by a broken cable.
// Partition replaces any earlier partition. Each name must have been passed to Start,
// StartReplica or Attach.
func (c *Cluster) Partition(groups ...[]string) {
	c.t.Helper()
	for _, name := range slices.Concat(groups...) {
		if !slices.Contains(c.hosts, name) {
			c.t.Fatalf("partition the cluster: no node is named %q", name)
		}
	}
	c.network.Partition(groups...)
}

// Heal ends the partition. The nodes then need a few seconds to find each other.
func (c *Cluster) Heal() { c.network.Heal() }
