package nodetest

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// Latency is the one-way delay between hosts, until a test sets another.
const Latency = 100 * time.Microsecond

// A Cluster is a set of machines on one network. Its methods, and those of its
// machines and disks, fail the test on an unexpected error, and must be called
// from the test's goroutine.
type Cluster struct {
	// Net connects the machines. Their host names are the names of their nodes.
	Net *testnet.Network

	t        *testing.T
	machines []*Machine
}

// Run calls test with an empty cluster, in virtual time. Afterwards it stops all
// nodes, and fails the test if a goroutine is left.
func Run(t *testing.T, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &Cluster{Net: testnet.New(1), t: t}
		c.Net.SetDelay(testnet.Route{}, Latency)
		// memberlist does not wait for its goroutines when it shuts down. They
		// exit when their timeouts expire.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, c)
	})
}

// Start adds a machine and starts its node. See NewMachine.
func (c *Cluster) Start(cfg node.Config) *Machine {
	c.t.Helper()
	m := c.NewMachine(cfg)
	m.Start()
	return m
}

// Machines returns all machines, running or not, oldest first.
func (c *Cluster) Machines() []*Machine { return slices.Clone(c.machines) }

// A Shape describes the cluster that Form creates.
type Shape struct {
	Servers int  // named s1, s2, ...
	Agents  int  // nodes that are not servers, named a1, a2, ...
	Secured bool // requires a server
	// Configure, if set, edits the configuration of each node before it starts.
	Configure func(*node.Config)
}

// Form creates a cluster the way an operator would, and returns its machines,
// servers first. It waits until every node is ready and sees all others, and until the
// servers vote in the placement table.
func (c *Cluster) Form(s Shape) []*Machine {
	c.t.Helper()
	servers := names("s", s.Servers)
	voters := min(s.Servers, 3)
	if voters == 2 {
		voters = 1
	}
	var all []*Machine
	for i, name := range slices.Concat(servers, names("a", s.Agents)) {
		cfg := node.Config{Name: name, Server: i < s.Servers, Init: s.Secured && i == 0}
		if i > 0 {
			cfg.Join = []string{all[0].JoinAddr(cfg.Server)}
		}
		if !s.Secured && i < voters {
			cfg.BootstrapServers = servers[:voters]
		}
		if s.Configure != nil {
			s.Configure(&cfg)
		}
		all = append(all, c.Start(cfg))
	}
	AwaitReady(c.t, all...)
	if voters > 0 {
		AwaitVoters(c.t, "_system", voters, all...)
	}
	return all
}

func names(prefix string, count int) []string {
	all := make([]string, count)
	for i := range all {
		all[i] = fmt.Sprint(prefix, i+1)
	}
	return all
}

// CreateStrong creates a strong keyspace with the given number of voters, and
// waits until every running node can use it.
func (c *Cluster) CreateStrong(name string, voters int) {
	c.t.Helper()
	running := slices.DeleteFunc(c.Machines(), func(m *Machine) bool { return !m.Running() })
	spec := client.KeyspaceSpec{Name: name, Mode: string(client.ModeStrong), Voters: voters}
	if err := running[0].Node.CreateKeyspace(c.t.Context(), spec); err != nil {
		c.t.Fatalf("create keyspace %s: %v", name, err)
	}
	AwaitVoters(c.t, name, voters, running...)
}
