package mesh

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

func TestIdentityFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "identity")
	if id, err := readIdentity(path); err != nil || id.node != 0 {
		t.Errorf("no file: %+v, %v", id, err)
	}
	rapid.Check(t, func(t *rapid.T) {
		want := identityFile{
			node:       NodeID(rapid.Uint64Min(1).Draw(t, "node")),
			hadPeers:   rapid.Bool().Draw(t, "hadPeers"),
			clusterIDs: genClusterIDs(t, "clusterIDs", maxClusterIDs),
		}
		if err := os.WriteFile(path, append(want.text(), "later: something new\n"...), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readIdentity(path); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v; want %+v", got, err, want)
		}
	})
	for _, text := range []string{"", "company\n", "node x\n", "node 1\ncluster 1 x\n", "node 1\ncluster 123456789 1\n"} {
		os.WriteFile(path, []byte(text), 0o600)
		if id, err := readIdentity(path); err == nil {
			t.Errorf("invalid file %q was accepted: %+v", text, id)
		}
	}
}

// Two clusters with the same name do not merge when an address is reused, whatever the
// new node is named. A member that lost its disk is readmitted.
func TestReusedAddressIsForeign(t *testing.T) {
	for _, name := range []string{"p2", "s3"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				found := func(n *node) *node {
					n.InitClusterID(ClusterIDOf(n.self.inc))
					return n
				}
				p1 := found(c.start("p1", incNow(1), nil))
				p2 := c.start("p2", incNow(2), nil, p1.Addr())
				s1 := found(c.start("s1", incNow(3), nil))
				s2 := c.start("s2", incNow(4), nil, s1.Addr())
				waitFullMesh(waitTimeout, p1, p2)
				waitFullMesh(waitTimeout, s1, s2)
				p2.kill()
				p1.sees(waitTimeout, StatusFailed, "p2")
				other := c.start(name, incNow(5), func(cfg *Config) { cfg.Network, cfg.Bind = c.net.Host("p2"), p2.Addr() }, s1.Addr())
				waitFullMesh(waitTimeout, s1, s2, other)
				refused := other.Stats().LinksRefused
				other.until("the first cluster's dials are refused", waitTimeout, func() bool { return other.Stats().LinksRefused > refused+1 })
				if got := p1.Stats(); got.Links != 0 || got.Alive != 1 {
					t.Errorf("p1 has %d links and sees %d alive", got.Links, got.Alive)
				}
				if got := len(other.Members()); got != 3 {
					t.Errorf("the other cluster has %d members", got)
				}
				// Both clusters now dial this address, and an empty node joins the first
				// one that knows its name.
				for _, n := range []*node{other, s1, s2} {
					n.kill()
				}
				p2 = c.start("p2", incNow(6), func(c *Config) { c.Bind = p2.Addr() })
				waitFullMesh(waitTimeout, p1, p2)
				if a, _ := p1.Cluster(); a != ClusterIDOf(p1.self.inc) {
					t.Errorf("p1 belongs to %v", a)
				}
				if a, ok := p2.Cluster(); !ok || a != ClusterIDOf(p1.self.inc) {
					t.Errorf("p2 belongs to %v", a)
				}
			})
		})
	}
}

// A node that has always been alone has had no peers, even though its serf snapshot
// lists the node itself. It is therefore free to adopt the ID of a cluster that it
// joins.
func TestLoneNodeHasHadNoPeers(t *testing.T) {
	for file, hadPeers := range map[string]bool{"": false, "alive: a 127.0.0.1:1\n": false, "alive: a 127.0.0.1:1\nalive: b 127.0.0.1:2\n": true} {
		path := filepath.Join(t.TempDir(), "members")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := New(Config{Name: "a", Inc: 1, Bind: "127.0.0.1:0", SnapshotPath: path})
		if err != nil {
			t.Fatal(err)
		}
		if got := m.currentHello().hadPeers; got != hadPeers {
			t.Errorf("%q: hadPeers = %v", file, got)
		}
		m.Close()
	}
}

// New reserves space in the serf tags for the cluster ID, which is learned later.
func TestTagsReserveSpaceForClusterID(t *testing.T) {
	for zone := swim.MaxTagsSize; ; zone-- {
		m, err := New(Config{Name: "a", Inc: incNow(1), Bind: "127.0.0.1:0", Zone: strings.Repeat("z", zone)})
		if errors.Is(err, ErrConfig) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		m.InitClusterID(ClusterIDOf(m.self.inc))
		if got := swim.TagsSize(m.tags()); got > swim.MaxTagsSize {
			t.Errorf("the tags take %d bytes", got)
		}
		return
	}
}

// A cluster's first node has no seeds. If it comes back without its disk and a new node
// joins it before the old members dial it, they must all still end up in one cluster.
func TestFirstNodeRestartsWithoutDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		p1 := c.start("p1", incNow(1), nil)
		p1.InitClusterID(ClusterID{ID: 1, Born: 1})
		p2 := c.start("p2", incNow(2), nil, p1.Addr())
		waitFullMesh(waitTimeout, p1, p2)
		p1.kill()
		c.net.Isolate("p2")
		p1 = c.start("p1", incNow(3), func(cfg *Config) { cfg.Bind = p1.Addr() })
		p1.InitClusterID(ClusterIDOf(p1.self.inc))
		p3 := c.start("p3", incNow(4), nil, p1.Addr())
		waitFullMesh(waitTimeout, p1, p3)
		c.net.Heal()
		waitFullMesh(waitTimeout, p1, p2, p3)
		for _, n := range []*node{p1, p2, p3} {
			if got, _ := n.Cluster(); got.ID != 1 {
				t.Errorf("%s belongs to %v", n.self.name, got)
			}
		}
	})
}
