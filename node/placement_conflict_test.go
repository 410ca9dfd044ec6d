package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// A node that moves to another cluster, as docs/reference/identity.md describes, brings along the
// directory records of its former servers. These must not outvote the cluster's servers.
func TestMovedNodeDoesNotFenceItsNewCluster(t *testing.T) {
	t.Parallel()
	for name, moves := range map[string]int{"server": 2, "agent": 3} {
		t.Run(name, func(t *testing.T) {
			if name == "agent" {
				tier.RequireFull(t)
			}
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				former := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
				createOwned(t, former[0], "former", "locks")
				nodetest.Settle(3 * time.Second)
				server := c.Start(node.Config{Name: "n1", Server: true, BootstrapServers: []string{"n1"}})
				createOwned(t, server, "cluster", "locks")

				moved := former[moves]
				moved.Stop()
				removeFromDisk(t, moved, "identity", "members.known", "members", "security", "strong")
				moved.Config.BootstrapServers, moved.Config.Join = nil, []string{server.JoinAddr(true)}
				moved.Start()
				for range 100 {
					nodetest.Settle(100 * time.Millisecond)
					if hasWarningWith(server, "second placement table") {
						t.Fatalf("warnings of n1: %q", server.Node.Warnings())
					}
				}
				if moved.Config.Server && placementID(moved) != placementID(server) {
					t.Errorf("the moved server has placement table %q, want %s", placementID(moved), placementID(server))
				}
				if got := value(open(t, moved, "locks"), "owner"); got != "cluster" {
					t.Errorf("owner at the moved node is %q", got)
				}

				// The clusters stay apart, both before and after the former members are redialed.
				for _, d := range []time.Duration{time.Minute, 11 * time.Minute} {
					nodetest.Settle(d)
					if alive := statusOf(t, server).Members[client.MemberAlive]; alive != 2 {
						t.Fatalf("n1 sees %d alive members, want only itself and the moved node", alive)
					}
				}
			})
		})
	}
}

// loseAndRestore forms a secured cluster, crashes it, and rebuilds it with its saved CA on
// one new server. The lost machines are configured to join that server.
func loseAndRestore(t *testing.T, c *nodetest.Cluster) (lost []*nodetest.Machine, server *nodetest.Machine) {
	t.Helper()
	lost = c.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: true})
	createOwned(t, lost[0], "lost", "locks", "stray-only")
	nodetest.Settle(3 * time.Second)
	savedCA := writeAuthority(t, node.VaultOf(lost[0].Node).Authority())
	for _, m := range lost {
		m.Crash()
	}
	nodetest.Settle(time.Minute)

	server = c.Start(node.Config{Name: "n1", Authority: savedCA, BootstrapServers: []string{"n1"}})
	awaitPlacementID(t, server)
	startEpoch(t, server, "locks")
	mustPut(t, open(t, server, "locks"), "owner", "cluster", nil)
	for _, m := range lost {
		m.Config.Join = []string{server.Node.MeshAddr()}
	}
	return lost, server
}

// A cluster that is rebuilt with its saved CA accepts the nodes of the lost cluster. Such a
// node brings along the directory records of all the old servers, which must not outvote
// the restored placement table.
func TestOldNodeDoesNotDisplaceRestoredPlacementTable(t *testing.T) {
	t.Parallel()
	for name, returns := range map[string]int{"server": 2, "agent": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				lost, server := loseAndRestore(t, c)
				old := lost[returns]
				old.Start()
				checkServed := func() {
					t.Helper()
					for range 100 {
						nodetest.Settle(100 * time.Millisecond)
						if hasWarningWith(server, "this server has a second placement table") {
							t.Fatalf("warnings of n1: %q", server.Node.Warnings())
						}
					}
					if got := value(open(t, old, "locks"), "owner"); got != "cluster" {
						t.Fatalf("owner at %s is %q", old.Name(), got)
					}
				}
				checkServed()
				server.Restart()
				checkServed()
				if old.Config.Server {
					checkFenced(t, old, server)
				} else if hasWarningWith(server, "second placement table") {
					t.Errorf("n1 warns of servers that are not running: %q", server.Node.Warnings())
				}
			})
		})
	}
}

// A running majority of the lost cluster wins, but the restored data is served again once
// the operator stops those servers.
func TestRestoredPlacementTableReturnsWhenOldServersStop(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		lost, server := loseAndRestore(t, c)
		lost[0].Start()
		lost[1].Start()
		nodetest.Await(t, "n1 is fenced", func() bool { return hasWarningWith(server, "this server has a second placement table") })
		nodetest.Settle(time.Minute)
		lost[0].Stop()
		lost[1].Stop()
		nodetest.Await(t, "n1 serves again", func() bool { return !hasWarningWith(server, "second placement table") })
		nodetest.Settle(time.Minute)
		if got := value(open(t, server, "locks"), "owner"); got != "cluster" {
			t.Errorf("owner is %q", got)
		}
	})
}

// A restore supersedes another placement table only in a cluster that was rebuilt with
// its saved CA. A lone server that is restored and then sent to join another server
// must yield to it.
func TestRestoredNewcomerDoesNotDisplacePlacementTable(t *testing.T) {
	t.Parallel()
	for name, secured := range map[string]bool{"open": false, "shared CA": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				var ca string
				if secured {
					ca = writeAuthority(t, must(trust.NewAuthority(7, time.Now())))
				}
				server := c.Start(node.Config{Name: "s1", Server: true, Authority: ca, BootstrapServers: []string{"s1"}})
				createOwned(t, server, "cluster", "locks")
				nodetest.Settle(time.Minute)
				stray := c.Start(node.Config{Name: "s2", Server: true, Authority: ca, BootstrapServers: []string{"s2"}})
				createOwned(t, stray, "stray", "locks", "stray-only")
				startEpoch(t, stray, "locks")
				nodetest.Settle(time.Second)
				stray.Config.Join = []string{server.Node.MeshAddr()}
				stray.Restart()
				checkFenced(t, stray, server)
			})
		})
	}
}

// startEpoch starts a new epoch of a strong keyspace with one voter, as a restore does.
func startEpoch(t *testing.T, m *nodetest.Machine, keyspace string) {
	t.Helper()
	spec := client.KeyspaceSpec{Name: keyspace, Mode: client.StrongMode, Voters: 1}
	call := client.Call{Op: client.OpStartEpoch, Keyspace: keyspace, Spec: &spec, Epoch: &client.EpochOptions{}}
	if _, err := m.Node.API().Call(t.Context(), &call); err != nil {
		t.Fatal(err)
	}
}

// Tables that were created with BootstrapServers have no floors, so both count their tokens from 1.
func TestWinnersTokensRiseAboveThoseOfSecondBootstrap(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		lock := func(m *nodetest.Machine, keyspace string) (token uint64) {
			t.Helper()
			l, err := openStrong(t, m.Node, keyspace).Lock(t.Context(), "job", nil)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Unlock(t.Context())
			return uint64(l.Token())
		}
		winners := c.Form(nodetest.Shape{Servers: 3})
		createOwned(t, winners[0], "winner", "locks", "other")
		for _, keyspace := range []string{"locks", "other", "other"} {
			lock(winners[0], keyspace)
		}
		loser := c.Start(node.Config{Name: "n1", Server: true, BootstrapServers: []string{"n1"}})
		createOwned(t, loser, "loser", "locks", "other")
		lock(loser, "other")
		var last uint64
		for range 5 {
			last = lock(loser, "locks")
		}
		loser.Stop()
		removeFromDisk(t, loser, "identity")
		loser.Config.Join = []string{winners[0].JoinAddr(true)}
		loser.Start()
		nodetest.Settle(30 * time.Second)
		if next := lock(winners[1], "locks"); next <= last {
			t.Errorf("got the token %d after %d", next, last)
		}
		if next := lock(winners[1], "other"); next != 3 {
			t.Errorf("got the token %d in a keyspace whose tokens were higher anyway, want 3", next)
		}
	})
}
