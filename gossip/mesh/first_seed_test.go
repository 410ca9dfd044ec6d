package mesh

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// startSeeds starts three linked nodes at the addresses of c.seeds.
func (c *cluster) startSeeds() []*node {
	nodes := c.form(3, nil)
	waitFullMesh(waitTimeout, nodes...)
	time.Sleep(waitTimeout)
	return nodes
}

func TestJoinCostsOneLinkAndPushPull(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		for _, seed := range c.startSeeds() {
			seed.Want(nil)
		}
		n := c.startAt(3, incNow(3), meshPort, nil, c.seeds()...)
		n.Want(nil)
		time.Sleep(waitTimeout)
		if s := n.Stats(); s.Dials != 1 || s.Joins != 1 || s.Alive != 4 {
			t.Errorf("%d dials and %d push/pulls found %d members, want 1, 1 and 4", s.Dials, s.Joins, s.Alive)
		}
		if seeds := n.Seeds(); slices.ContainsFunc(seeds, func(s SeedStatus) bool { return !s.Reached }) {
			t.Errorf("not all seeds count as reached: %+v", seeds)
		}
	})
}

func TestSilentFirstSeedCostsOneTick(t *testing.T) {
	for name, want := range map[string]time.Duration{"agent": seedLinkWait, serverRole: 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				c.startSeeds()
				c.net.Block(testnet.Route{To: "outsider"})
				seeds := append([]string{c.outsider().Addr(meshPort)}, c.seeds()...)
				inc := incNow(0) // a multiple of len(seeds), so it selects the silent one
				n := c.startAt(3, inc, meshPort, func(cfg *Config) { cfg.Roles = []string{name} }, seeds...)
				n.until("the member list", want+controlTick/4, n.MembersSynced)
				n.until("the seed's problem", 2*time.Second, func() bool { return n.Seeds()[0].Problem != "" })
			})
		})
	}
}

// The wait for the first seed does not change which clusters merge.
func TestPostponedSeedOfAnotherCluster(t *testing.T) {
	for age, merges := range map[time.Duration]bool{maxMergeAgeGap: true, 2 * maxMergeAgeGap: false} {
		t.Run(age.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				a, b := c.start("a", 11, nil), c.start("b", 12, nil)
				a.InitClusterID(ClusterID{ID: 1, Born: 1})
				b.InitClusterID(ClusterID{ID: 2, Born: 1 + uint32(age.Seconds())})
				c.start("d", 14, nil, a.Addr(), b.Addr()) // the incarnation selects a
				time.Sleep(waitTimeout)
				if id, _ := b.Cluster(); (id.ID == 1) != merges || (a.Stats().Alive == 3) != merges {
					t.Errorf("b has the cluster ID %v, and a lists %d members; should they merge: %v", id, a.Stats().Alive, merges)
				}
			})
		})
	}
}

func TestRosterPostponesOtherSeeds(t *testing.T) {
	start := func() *roster {
		r := testRoster("m", 5, "b:1", "a:1") // the incarnation selects a
		r.lists = listSync{}
		return r
	}
	r := start()
	expect(t, "first", kinds(r.tickSeeds(epoch)), []string{"seed a:1"})
	r.linkUp(epoch, peer("a", 1), true)
	expect(t, "with a link", kinds(r.tickSeeds(epoch.Add(seedListWait-1))), nil)
	expect(t, "without a list", kinds(r.tickSeeds(epoch.Add(seedListWait))), []string{"seed b:1"})

	r = start()
	r.addFormer([]formerMember{{name: "a", addr: "a:1"}})
	expect(t, "restart in a full mesh", kinds(r.tickSeeds(epoch)), []string{"seed a:1", "seed b:1"})
}

// Gossip reports a restarted member, so its neighbors exchange member lists with it only if that fails.
func TestRosterAwaitsGossipAboutRestartedMember(t *testing.T) {
	moved := peer("n1", 2)
	moved.addr = "elsewhere:1"
	for _, tc := range []struct {
		name        string
		peer        hello
		gossip      bool
		soon, later []string
	}{
		{"restarted", peer("n1", 2), true, nil, nil},
		{"restarted, gossip is lost", peer("n1", 2), false, nil, []string{"join n1:1"}},
		{"new address", moved, true, []string{"join elsewhere:1"}, nil},
		{"same process", peer("n1", 1), true, []string{"join n1:1"}, nil},
	} {
		r := largeRoster(100)
		r.updateMember(epoch, member("n1", 1, StatusFailed))
		r.records["n1"].suspectUntil = time.Time{}
		r.linkUp(epoch, tc.peer, false)
		expect(t, tc.name+": at once", kinds(r.tick(epoch, 9)), tc.soon)
		if tc.gossip {
			r.updateMember(epoch, member("n1", tc.peer.inc, StatusAlive))
		}
		expect(t, tc.name+": later", kinds(r.tick(epoch.Add(7*r.timing.GossipInterval), 9)), tc.later)
	}
}
