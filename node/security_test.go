package node_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// awaitClusterID waits until the node's status has a cluster ID, and returns it.
func awaitClusterID(t *testing.T, n *nodetest.Machine) (id string) {
	t.Helper()
	nodetest.Await(t, n.Name()+" knows the cluster ID", func() bool {
		st, err := n.Node.Status(t.Context())
		id = st.ClusterID
		return err == nil && id != ""
	})
	return id
}

// A server creates a secured cluster, and another server and a plain member enroll.
func TestSecuredCluster(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a", Init: true})
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.JoinAddr(true)}})
		c := cluster.Start(node.Config{Name: "c", Join: []string{a.JoinAddr(false)}})
		for _, n := range []*nodetest.Machine{a, b, c} {
			if !n.Node.Secured() {
				t.Errorf("%s is not secured", n.Name())
			}
		}
		mustPut(t, open(t, c, "endpoints"), "web", "1", nil)
		for _, n := range []*nodetest.Machine{a, b} {
			awaitValue(t, open(t, n, "endpoints"), "web", "1")
		}
		if _, err := c.Node.JoinToken(false, 0); !errors.Is(err, client.ErrDenied) {
			t.Errorf("JoinToken at a plain member: got %v, want ErrDenied", err)
		}
		ids := map[string]bool{}
		for _, n := range []*nodetest.Machine{a, b, c} {
			ids[awaitClusterID(t, n)] = true
		}
		if len(ids) != 1 {
			t.Errorf("the nodes have different cluster IDs: %v", ids)
		}

		// After enrollment, a node needs neither its name nor a token to restart.
		c.Config.Name, c.Config.Join = "", []string{a.Node.MeshAddr()}
		c.Restart()
		if c.Node.Name() != "c" || !c.Node.Secured() {
			t.Errorf("after a restart: got name %q, secured %v; want c, true", c.Node.Name(), c.Node.Secured())
		}
		awaitValue(t, open(t, c, "endpoints"), "web", "1")
	})
}

// The next two servers to join a new secured cluster become voters of the placement table.
func TestServersBecomeVoters(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a", Init: true})
		join := []string{a.JoinAddr(true)}
		startInMemory(cluster, node.Config{Name: "b", Join: join})
		startInMemory(cluster, node.Config{Name: "c", Join: join})
		nodetest.AwaitVoters(t, "_system", 3, a)
	})
}

// Start rejects invalid security configurations with errors that name the fix and never
// contain the join token.
func TestSecuredRefusals(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a", Init: true, Cluster: "one"})
		other := cluster.NewMachineOn(cluster.Net.Host("other"), node.Config{Name: "a", Cluster: "two", Init: true})
		other.Start()
		b := cluster.Start(node.Config{Name: "b", Cluster: "one", Join: []string{a.JoinAddr(false)}})
		b.Stop()
		enrolledDir := b.Disk.Dir
		good, foreign := a.JoinAddr(false), other.JoinAddr(false)
		secret, _, _ := strings.Cut(good, "@")
		for _, c := range []struct {
			name string
			cfg  node.Config
			want error
			text string
		}{
			{"the token of another cluster", node.Config{Join: []string{strings.Split(foreign, "@")[0] + "@" + a.Node.MeshAddr()}}, node.ErrWrongCluster, "not the cluster of this join token"},
			{"a directory of another cluster", node.Config{DataDir: enrolledDir, Join: []string{foreign}}, node.ErrOtherCluster, "this directory belongs to cluster "},
			{"the name of a server", node.Config{Name: "a", Join: []string{good}}, node.ErrNotAdmitted, "--server"},
			{"a server with the certificate of a member", node.Config{DataDir: enrolledDir, Server: true}, node.ErrConfig, "join-token --server"},
			{"another name than the certificate has", node.Config{DataDir: enrolledDir, Name: "c"}, node.ErrConfig, "TOKEN@HOST in Config.Join"},
			{"init and join", node.Config{Init: true, Join: []string{good}}, node.ErrConfig, "Config.Init"},
			{"a truncated token", node.Config{Join: []string{secret[:40] + "@" + a.Node.MeshAddr()}}, node.ErrConfig, "TOKEN@HOST"},
			{"a token without a host", node.Config{Join: []string{secret}}, node.ErrConfig, "TOKEN@HOST"},
			{"a truncated token without a host", node.Config{Join: []string{secret[:len(secret)-1]}}, node.ErrConfig, "TOKEN@HOST"},
			{"a server with the token of a member", node.Config{Server: true, Join: []string{good}}, node.ErrConfig, "join-token --server"},
			{"no such authority", node.Config{Authority: enrolledDir + "/none"}, node.ErrConfig, "authority"},
			{"an address without an identity", node.Config{Bind: "192.0.2.1"}, node.ErrConfig,
				`"192.0.2.1:7950" is not loopback, and this node is not secured: create a secured cluster with Config.Init, join one with TOKEN@HOST in Config.Join, or set Config.Insecure if the network is trusted`},
		} {
			if c.cfg.Name == "" && c.cfg.DataDir == "" {
				c.cfg.Name = "x"
			}
			err := cluster.NewMachineOn(cluster.Net.Host("x"), c.cfg).TryStart()
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), secret[:30]) {
				t.Errorf("%s: got %v, want %v with %q", c.name, err, c.want, c.text)
			}
		}
	})
}

// Running Init on the data directory of an unsecured standalone node keeps its data and
// its cluster ID.
func TestInitKeepsExistingData(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := cluster.Start(node.Config{Name: "a"})
		mustPut(t, open(t, n, "endpoints"), "web", "1", nil)
		want := awaitClusterID(t, n)
		if n.Node.Secured() || n.Node.ClusterID() != "" {
			t.Error("a node without a certificate reports that it is secured")
		}
		n.Config.Name, n.Config.Init = "", true
		n.Restart()
		if !n.Node.Began() || n.Node.ClusterID() != want || awaitClusterID(t, n) != want {
			t.Errorf("began %v, cluster %s, %s, want %s", n.Node.Began(), n.Node.ClusterID(), awaitClusterID(t, n), want)
		}
		if e, err := open(t, n, "endpoints").Get(t.Context(), "web", nil); err != nil || string(e.Value) != "1" {
			t.Errorf("got %q, %v, want the value from before", e.Value, err)
		}
		if n.Restart(); n.Node.Began() || !n.Node.Secured() || n.Node.ClusterID() != want {
			t.Errorf("--init again: began %v, secured %v, cluster %s, want %s", n.Node.Began(), n.Node.Secured(), n.Node.ClusterID(), want)
		}
		if err := n.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "strong", Mode: "strong", Voters: 1}); err != nil {
			t.Errorf("strong keyspaces: %v", err)
		}
	})
}

// An unsecured cluster is migrated by two rolling restarts: first with certificates and
// --insecure, then without --insecure.
func TestInsecureClusterBecomesSecured(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var traffic recording
		restart := func(m *nodetest.Machine, cfg node.Config) {
			m.Config.Init, m.Config.Insecure, m.Config.Join = cfg.Init, cfg.Insecure, cfg.Join
			m.Restart()
		}
		a := traffic.start(cluster, node.Config{Name: "a"})
		b := traffic.start(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, a, "endpoints"), "plain", "1", nil)
		awaitValue(t, open(t, b, "endpoints"), "plain", "1")

		restart(a, node.Config{Init: true, Insecure: true, Join: []string{b.Node.MeshAddr()}})
		mustPut(t, open(t, a, "endpoints"), "half", "1", nil)
		awaitValue(t, open(t, b, "endpoints"), "half", "1")
		join := a.JoinAddr(false)
		restart(b, node.Config{Insecure: true, Join: []string{join}})
		mustPut(t, open(t, b, "endpoints"), "permissive", "1", nil)
		awaitValue(t, open(t, a, "endpoints"), "permissive", "1")

		restart(a, node.Config{Join: []string{b.Node.MeshAddr()}})
		restart(b, node.Config{Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, b, "endpoints"), "sealed-at-last", "1", nil)
		awaitValue(t, open(t, a, "endpoints"), "sealed-at-last", "1")
		if !traffic.has("plain") || traffic.has("sealed-at-last") {
			t.Error("want keys in cleartext on the wire before the migration, and none after it")
		}
		if traffic.has(join[:30]) || traffic.has("PRIVATE KEY") {
			t.Error("a secret was sent in cleartext during the migration")
		}
	})
}
