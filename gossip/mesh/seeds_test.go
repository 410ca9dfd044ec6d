package mesh

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A seed name resolves to all nodes, including this one. It is dialed until a live
// member is at every address.
func TestSeedOfManyAddresses(t *testing.T) {
	r := testRoster("m", 5, "peers.example:1")
	all := []string{"a:1", "b:1", "m:1"}
	at := epoch
	try := func(want ...string) []string {
		t.Helper()
		at = at.Add(3 * time.Second)
		if len(r.tick(at, 9)) == 0 {
			if len(want) > 0 {
				t.Errorf("nothing is tried, want %q", want)
			}
			return nil
		}
		got := r.nextSeedAddrs(r.seeds[0], all)
		slices.Sort(got)
		expect(t, "tried", got, want)
		return got
	}
	end := func(answers ...seedAnswer) { r.seedDialed(at, r.seeds[0], answers, nil) }
	try("a:1", "b:1")
	end(seedAnswer{addr: "a:1", err: errors.New("a:1: no answer")}, seedAnswer{addr: "b:1", name: "b"})
	r.updateMember(at, member("b", 1, StatusAlive))
	r.linkUp(at, peer("b", 1), true)
	try("a:1")
	end(seedAnswer{addr: "a:1", name: "a"})
	r.updateMember(at, member("a", 1, StatusAlive))
	r.linkUp(at, peer("a", 1), true)
	try()
	// The name is resolved again periodically, to discover nodes that were added behind
	// it.
	all = append(all, "z:1")
	at = at.Add(seedRefreshInterval)
	try("z:1")
}

// If a seed has more than maxSeedDials addresses, successive attempts cover them all.
func TestSeedAddressesRotate(t *testing.T) {
	r := testRoster("m", 5, "peers.example:1")
	var all []string
	for i := range 3*maxSeedDials - 1 {
		all = append(all, fmt.Sprintf("n%02d:1", i))
	}
	tried := make(map[string]int)
	for range 3 {
		for _, a := range r.nextSeedAddrs(r.seeds[0], all) {
			tried[a]++
		}
	}
	if len(tried) != len(all) {
		t.Errorf("%d of %d addresses were tried", len(tried), len(all))
	}
}

// Seeds reports a human-readable reason for each seed that cannot be reached.
func TestSeedProblems(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		silent := must(c.outsider().ListenTCP(":1"))
		defer silent.Close()
		web := &http.Server{Handler: http.NotFoundHandler()}
		go web.Serve(must(c.outsider().ListenTCP(":80")))
		defer web.Close()
		other := c.start("o", 10, func(c *Config) { c.Cluster = "other" })
		good := c.start("a", 11, nil)
		want := map[string]string{
			silent.Addr().String(): "mesh address, not its API address",
			c.outsider().Addr(2):   "nothing listens there",
			c.outsider().Addr(80):  "another program",
			other.Addr():           "another cluster",
			good.Addr():            "",
			"no..name:7950":        "cannot resolve",
		}
		var seeds []string
		for addr := range want {
			seeds = append(seeds, addr)
		}
		b := c.start("b", 12, nil, seeds...)
		for addr, text := range want {
			b.until(addr+": "+text, waitTimeout, func() bool {
				for _, s := range b.Seeds() {
					if s.Addr == addr {
						return s.Reached == (text == "") && strings.Contains(s.Problem, text) && (text == "") == (s.Problem == "")
					}
				}
				return false
			})
		}
	})
}

var starts = flag.Int("starts", scaled(1, 4, 20), "random orders of start in TestOneClusterInAnyOrder")

// manyHosts is an in-memory host whose resolver returns the addresses of all hosts, in
// an order that depends on the seed and the time, for any name.
type manyHosts struct {
	*testnet.Host
	all  []netip.Addr
	seed uint64
}

func (h manyHosts) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	out := slices.Clone(h.all)
	random := rand.New(rand.NewPCG(h.seed, uint64(time.Now().UnixNano())))
	random.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out, nil
}

// All nodes share one seed name, which resolves to each of them and to one unused
// address. In any start order, they form one cluster soon after the last start.
func TestOneClusterInAnyOrder(t *testing.T) {
	random := tier.Rand(t)
	for run := range tier.Short(1, *starts) {
		t.Run(fmt.Sprint(run), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				n := 2 + random.IntN(19)
				var all []netip.Addr
				for i := range n + 1 { // the last address stays unused
					all = append(all, c.net.Host(nameOf(i)).IP())
				}
				nodes := make([]*node, n)
				for _, i := range random.Perm(n) {
					resolver := manyHosts{c.net.Host(nameOf(i)), all, random.Uint64()}
					nodes[i] = c.startAt(i, incNow(i), meshPort, func(cfg *Config) {
						cfg.Network = resolver
					}, "peers:7950")
					go nodes[i].bootstrapIfAlone()
					if random.IntN(2) == 0 {
						time.Sleep(time.Duration(random.IntN(6000)) * time.Millisecond)
					}
				}
				last := time.Now()
				for i, o := range nodes {
					o.until("all members", 5*time.Second-time.Since(last), func() bool {
						for j := range nodes {
							if i != j && o.latest[nameOf(j)].Status != StatusAlive {
								return false
							}
						}
						return true
					})
				}
				t.Logf("%d nodes were one cluster %v after the last start", n, time.Since(last))
				time.Sleep(2 * seedRefreshInterval)
				want, _ := nodes[0].Cluster()
				for _, o := range nodes {
					if got, ok := o.Cluster(); !ok || got != want || o.Stats().Alive != n {
						t.Errorf("%s belongs to %v with %d alive; %s to %v", o.self.name, got, o.Stats().Alive, nodes[0].self.name, want)
					}
				}
			})
		})
	}
}

// bootstrapIfAlone creates a cluster ID if the node has not found a cluster by the end
// of its seed search. Many nodes may do so at the same time.
func (n *node) bootstrapIfAlone() {
	for range 100 {
		time.Sleep(200 * time.Millisecond)
		if _, known := n.Cluster(); known {
			return
		}
		if !n.Seeking() {
			n.InitClusterID(ClusterIDOf(n.self.inc))
		}
	}
}
