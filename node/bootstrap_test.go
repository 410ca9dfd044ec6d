package node_test

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// placementID returns the ID of the placement table on a server's disk, or "".
func placementID(m *nodetest.Machine) string {
	var file struct{ Cluster string }
	if err := json.Unmarshal(must(os.ReadFile(filepath.Join(m.Disk.Dir, "strong", "server.json"))), &file); err != nil {
		panic(err)
	}
	return file.Cluster
}

func awaitPlacementID(t *testing.T, m *nodetest.Machine) string {
	t.Helper()
	nodetest.Await(t, m.Name()+" has a placement table", func() bool { return placementID(m) != "" })
	return placementID(m)
}

func hasWarningWith(m *nodetest.Machine, text string) bool {
	return slices.ContainsFunc(m.Node.Warnings(), func(w string) bool { return strings.Contains(w, text) })
}

func removeFromDisk(t *testing.T, m *nodetest.Machine, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.RemoveAll(filepath.Join(m.Disk.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLeftoverBootstrapFlagCreatesNoPlacementTable(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]func(*testing.T, *nodetest.Cluster, *nodetest.Machine){
		"the others reconnect": func(_ *testing.T, _ *nodetest.Cluster, s1 *nodetest.Machine) { s1.Start() },
		"a join address is unreachable": func(t *testing.T, c *nodetest.Cluster, s1 *nodetest.Machine) {
			s1.Config.Join = []string{c.Machines()[1].Node.MeshAddr()}
			c.Net.Isolate("s1")
			s1.Start()
			nodetest.Settle(10 * time.Second)
			if !hasWarningWith(s1, "remove it from --join") {
				t.Errorf("warnings are %q", s1.Node.Warnings())
			}
			c.Net.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				s1 := c.Form(nodetest.Shape{Servers: 1, Agents: 1})[0]
				want := placementID(s1)
				entries := open(t, c.Machines()[1], "_strong")
				nodetest.AwaitNil(t, func() error { // the agent must remember the placement table
					_, err := entries.Get(t.Context(), "_system", nil)
					return err
				})
				s1.Crash()
				s1.Disk.Wipe()
				nodetest.Settle(10 * time.Second)
				restart(t, c, s1)
				if got := awaitPlacementID(t, s1); got != want {
					t.Errorf("s1 has placement table %s, want %s", got, want)
				}
			})
		})
	}
}

// The pods of a StatefulSet have the same flags, and start one after another.
func TestServersWithIdenticalFlags(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		names := []string{"s1", "s2", "s3"}
		join := []string{"s1:7950", "s2:7950", "s3:7950"}
		for _, name := range names {
			nodetest.Settle(time.Second)
			c.Start(node.Config{Name: name, Server: true, BootstrapServers: names, Join: join})
		}
		start, all := time.Now(), c.Machines()
		want := awaitPlacementID(t, all[0])
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the placement table was created %v after the last start, want at most 5s", took)
		}
		nodetest.AwaitVoters(t, "_system", 3, all...)
		all[0].Crash()
		all[0].Disk.Wipe()
		all[0].Start()
		if got := awaitPlacementID(t, all[0]); got != want {
			t.Errorf("the replaced pod has placement table %s, want %s", got, want)
		}
	})
}

// A shared configuration may list machines that are not running yet, or have been
// retired.
func TestSilentMinorityOfJoinAddressesOnlyDelaysThePlacementTable(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		join := []string{"s1:7950", "a1:7950", "a2:7950"}
		s1 := c.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}, Join: join})
		nodetest.Settle(40 * time.Second)
		if placementID(s1) != "" {
			t.Fatal("s1 has created a placement table although it reaches no other node")
		}
		c.Start(node.Config{Name: "a1", Join: join})
		awaitPlacementID(t, s1)
	})
}

func TestLeftoverInitCreatesNoCA(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Secured: true})
		s1 := all[0]
		s1.Crash()
		s1.Disk.Wipe()
		nodetest.Settle(10 * time.Second)
		stray := c.NewMachine(node.Config{Name: "stray", Init: true, Join: []string{all[1].Node.MeshAddr()}})
		for _, m := range []*nodetest.Machine{s1, stray} {
			if err := m.TryStart(); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "replace Config.Init with TOKEN@HOST in Config.Join") {
				t.Errorf("start %s: got %v, want a refusal with the fix", m.Name(), err)
			}
			if _, err := os.Stat(filepath.Join(m.Disk.Dir, "security")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s has a security directory: %v", m.Name(), err)
			}
		}
	})
}

// The two clusters cannot merge: they have different CAs, or both are established.
func TestSecondClusterOfIsolatedServerIsReported(t *testing.T) {
	t.Parallel()
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				s1 := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Secured: secured})[0]
				s1.Crash()
				s1.Disk.Wipe()
				c.Net.Isolate("s1")
				s1.Start()
				awaitPlacementID(t, s1)
				s1.Restart()
				const warning = "has created a second cluster"
				if hasWarningWith(s1, warning) {
					t.Error("s1 warns before any contact")
				}
				c.Net.Heal()
				nodetest.Await(t, "s1 warns", func() bool { return hasWarningWith(s1, warning) })
			})
		})
	}
}

// checkFenced checks that only the cluster's placement table is served, and that the
// fix works.
func checkFenced(t *testing.T, stray, server *nodetest.Machine) {
	t.Helper()
	nodetest.Await(t, "both sides report the second placement table", func() bool {
		return hasWarningWith(stray, filepath.Join(stray.Disk.Dir, "strong")) && hasWarningWith(server, "server "+stray.Name()+" has a second placement table")
	})
	if len(stray.Node.NotReady()) == 0 || len(server.Node.NotReady()) > 0 {
		t.Errorf("stray server is not ready because %q, cluster's server because %q; want reasons only for the stray one", stray.Node.NotReady(), server.Node.NotReady())
	}
	nodetest.Settle(3 * time.Second)
	for _, m := range []*nodetest.Machine{stray, server} {
		if got := value(open(t, m, "locks"), "owner"); got != "cluster" {
			t.Errorf("owner at %s is %q", m.Name(), got)
		}
	}
	if _, err := open(t, server, "_strong").Get(t.Context(), "stray-only", nil); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("entry of the second placement table: got %v, want it deleted", err)
	}

	stray.Stop()
	removeFromDisk(t, stray, "strong")
	stray.Start()
	if got, want := awaitPlacementID(t, stray), placementID(server); got != want {
		t.Errorf("after the fix the server has placement table %s, want %s", got, want)
	}
	nodetest.Await(t, "the warnings are gone", func() bool {
		return !hasWarningWith(stray, "second placement table") && !hasWarningWith(server, "second placement table")
	})
}

// createOwned creates strong keyspaces with one voter, and writes their key "owner".
func createOwned(t *testing.T, m *nodetest.Machine, owner string, keyspaces ...string) {
	t.Helper()
	for _, name := range keyspaces {
		createStrong(t, m.Node, name, 1)
		mustPut(t, open(t, m, name), "owner", owner, nil)
	}
}

func TestSecondPlacementTableOfIsolatedServerIsFenced(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
		createOwned(t, s1, "cluster", "locks")
		s2 := c.Start(node.Config{Name: "s2", Server: true, Join: []string{s1.JoinAddr(true)}})
		awaitPlacementID(t, s2)
		nodetest.Settle(2 * time.Second) // let s2 register in the placement table
		s2.Crash()
		s2.Disk.Wipe()
		c.Net.Isolate("s2")
		s2.Config.Join, s2.Config.BootstrapServers = nil, []string{"s2"}
		s2.Start()
		createOwned(t, s2, "stray", "stray-only", "locks")
		c.Net.Heal()
		checkFenced(t, s2, s1)
	})
}

// The stray placement table is the older one, and its entries have higher revisions.
func TestPlacementTableOfStrayInitIsNotMerged(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		stray := c.Start(node.Config{Name: "s2", Init: true})
		createOwned(t, stray, "stray", "stray-only", "locks")
		stray.Stop()
		s1 := c.Start(node.Config{Name: "s1", Init: true})
		createOwned(t, s1, "cluster", "locks")

		stray.Config.Init, stray.Config.Join = false, []string{s1.JoinAddr(true)}
		if err := stray.TryStart(); !errors.Is(err, node.ErrOtherCluster) || !strings.Contains(err.Error(), "move all of "+stray.Disk.Dir) {
			t.Fatalf("got %v, want a refusal with the directory and the fix", err)
		}
		removeFromDisk(t, stray, "security", "identity")
		stray.Start()
		checkFenced(t, stray, s1)
	})
}

func TestWritesResumeWhenTheLeadersDiskHangs(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("locks", 3)
		mustPut(t, open(t, servers[0], "locks"), "k", "before", nil)
		leader := must(servers[0].Node.StrongInfo(t.Context(), "locks")).Leader
		i := slices.IndexFunc(servers, func(m *nodetest.Machine) bool { return m.Name() == leader })
		hung, other := servers[i], servers[(i+1)%3]

		hung.Disk.Hang()
		start := time.Now()
		for _, m := range []*nodetest.Machine{other, hung} { // the hung server forwards
			if _, err := open(t, m, "locks").Put(within(t, 10*time.Second-time.Since(start)), "k", []byte("after"), nil); err != nil {
				t.Fatalf("put at %s, %v after the hang: %v", m.Name(), time.Since(start), err)
			}
			t.Logf("writes at %s resumed after %v", m.Name(), time.Since(start))
		}
		if !hasWarningWith(hung, "check its disk") {
			t.Errorf("warnings are %q", hung.Node.Warnings())
		}
		hung.Disk.Heal()
		nodetest.Await(t, "the warning is gone", func() bool { return !hasWarningWith(hung, "check its disk") })
	})
}
