package containernet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func anyRange(netip.Prefix) error { return nil }

// checkIsolation takes the named segments in each host's kernel. No two may share an address, and
// two may let each other's packets pass only if they belong to one network.
func checkIsolation(kernels [][]Segment) error {
	all := slices.Concat(kernels...)
	for i, a := range all {
		for _, b := range all[:i] {
			if a.Subnet.Overlaps(b.Subnet) {
				return fmt.Errorf("%+v and %+v share addresses", a, b)
			}
			if a.Name != b.Name && slices.Contains(a.Peers, b.Subnet) && slices.Contains(b.Peers, a.Subnet) {
				return fmt.Errorf("packets pass between %+v and %+v", a, b)
			}
		}
	}
	return nil
}

// Hosts bind and unbind networks at will, and each acts on any past record of the others.
func TestOutdatedRecordsConnectNoOtherNetwork(t *testing.T) {
	random := rand.New(rand.NewPCG(tier.Seed(t), 0))
	for range tier.Size(100, 10000) {
		hosts, past := make([]Host, 3), make([][]Host, 3)
		for i := range hosts {
			hosts[i] = Host{Name: fmt.Sprint(i), Network: testNetwork, Subnet: testNetwork.subnetAt(firstOf(testNetwork.Range) + uint64(i)<<8)}
			past[i], hosts[i].admitted = []Host{hosts[i]}, make([]Host, len(hosts))
		}
		for range 60 {
			i, j, name := random.IntN(3), random.IntN(3), fmt.Sprint("net", random.IntN(2))
			switch h := &hosts[i]; random.IntN(3) {
			case 0:
				h.bindAll([]Definition{{Name: name, Range: testNetwork.defaultNamedRange()}}, anyRange)
			case 1:
				h.Named.unbind(name)
			default:
				h.admitted[j] = past[j][random.IntN(len(past[j]))]
				h.Named.catchUp(h.admitted)
			}
			past[i] = append(past[i], hosts[i])
			must(t, checkIsolation([][]Segment{hosts[0].NamedSegments(), hosts[1].NamedSegments(), hosts[2].NamedSegments()}))
		}
	}
}

func (h *testHost) create(name string) error {
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Second)
	defer cancel()
	_, err := define(ctx, h.options.Cluster, Definition{Name: name}, CreateOptions{})
	return err
}

func (h *testHost) removeNetwork(name string) error {
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Second)
	defer cancel()
	_, err := undefine(ctx, h.options.Cluster, h.options.Catalog, name)
	return err
}

// segments returns the named networks in the host's kernel.
func (h *testHost) segments() (segments []Segment) {
	h.runtime.with(func() { segments = h.runtime.isolated })
	return segments
}

// awaitNetworks waits until the kernel and the runtime of each host have exactly these networks, with all others as peers.
func awaitNetworks(t *testing.T, hosts []*testHost, names ...string) {
	t.Helper()
	nodetest.AwaitNil(t, func() (err error) {
		for _, h := range hosts {
			h.runtime.with(func() {
				r := h.runtime
				complete := func(s Segment) bool {
					return slices.Contains(names, s.Name) && r.networks[s.Name] == s.Subnet && len(s.Peers) == len(hosts)-1
				}
				if len(r.networks) != len(names) || len(r.isolated) != len(names) || slices.ContainsFunc(r.isolated, func(s Segment) bool { return !complete(s) }) {
					err = fmt.Errorf("%s has the rules %+v and the networks %v, want %q", h.Name(), r.isolated, r.networks, names)
				}
			})
		}
		return err
	})
}

func TestNamedNetworksInPartitions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		random := rand.New(rand.NewPCG(tier.Seed(t), 0))
		server, hosts := newWireGuardHosts(t, c, 4)
		server.Crash()
		counts := map[string]int{}
		for range tier.Size(tier.Short(50, 100), 2000) {
			h, name := hosts[random.IntN(len(hosts))], fmt.Sprint("net", random.IntN(3))
			step := []string{"create", "create", "create", "remove", "remove", "remove", "partition", "partition", "heal", "kill", "run"}[random.IntN(11)]
			switch step {
			case "create":
				must(t, h.create(name))
			case "remove":
				if err := h.removeNetwork(name); errors.Is(err, client.ErrNotFound) {
					step = "nothing to remove"
				} else {
					must(t, err)
				}
			case "partition":
				c.Net.Partition([]string{h.Name(), hosts[random.IntN(len(hosts))].Name()})
			case "heal":
				c.Net.Heal()
			case "kill":
				h.kill()
			case "run":
				for _, h := range hosts {
					h.runDaemon()
				}
			}
			counts[step]++
			nodetest.Settle([]time.Duration{time.Millisecond, 50 * time.Millisecond, time.Second}[random.IntN(3)])
			var kernels [][]Segment
			for _, h := range hosts {
				h.runtime.with(func() {
					kernels = append(kernels, h.runtime.isolated)
					for name, subnet := range h.runtime.networks {
						if !slices.ContainsFunc(h.runtime.isolated, func(s Segment) bool { return s.Name == name && s.Subnet == subnet }) {
							t.Errorf("the runtime of %s has %s at %v, but the kernel has the rules %+v", h.Name(), name, subnet, h.runtime.isolated)
						}
					}
				})
			}
			must(t, checkIsolation(kernels))
		}
		t.Log(counts)
		c.Net.Heal()
		var machines []*nodetest.Machine
		for _, h := range hosts {
			h.runDaemon()
			machines = append(machines, h.Machine)
		}
		must(t, hosts[0].create("last"))
		nodetest.AwaitConverged(t, HostsKeyspace, machines...)
		_, definitions, err := readNamed(t.Context(), hosts[0].Node)
		must(t, err)
		var names []string
		for _, d := range definitions {
			names = append(names, d.Name)
		}
		awaitNetworks(t, hosts, names...)
	})
}

func TestRemoveNetwork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		must(t, a.create("shop"))
		awaitNetworks(t, hosts, "shop")
		subnet := b.segments()[0].Subnet
		db := Container{Name: "db", Network: "shop", Addr: subnet.Addr().Next().Next()}
		b.runtime.set(db)
		a.awaitName("db.shop.meshkv", db.Addr)
		if err := a.removeNetwork("shop"); !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "db on a1") {
			t.Fatalf("removing a network with a container = %v, want a refusal that names it", err)
		}

		// A host that has lost its state keeps its subnets.
		must(t, a.create("blog"))
		awaitNetworks(t, hosts, "blog", "shop")
		nodetest.Settle(time.Second)
		b.kill()
		must(t, os.Remove(filepath.Join(b.options.Dir, stateFile)))
		b.join()
		awaitNetworks(t, hosts, "blog", "shop")
		must(t, a.removeNetwork("blog"))
		awaitNetworks(t, hosts, "shop")

		b.runtime.set()
		a.awaitName("db.shop.meshkv")
		c.Net.Isolate(b.Name())
		b.runtime.set(db)
		must(t, a.removeNetwork("shop"))
		if n, err := AwaitHosts(t.Context(), a.Node, a.options.Catalog, "shop"); err != nil || len(n.Hosts) != 1 || n.Hosts[0].Name != b.Name() {
			t.Fatalf("got %+v (%v), want only the unreachable host", n, err)
		}
		c.Net.Heal()
		a.awaitName("db.shop.meshkv", db.Addr)
		nodetest.Settle(5 * time.Second)
		if got := b.segments(); len(got) != 1 || got[0].Subnet != subnet {
			t.Fatalf("the host with a container has %+v, want %v", got, subnet)
		}
		if s, _ := LoadState(b.options.Dir); s.Format != namedFormat {
			t.Errorf("the state has format %d, which version 0.4 would accept", s.Format)
		}
		b.runtime.set()
		awaitNetworks(t, hosts)
		if s, _ := LoadState(b.options.Dir); s.Format != vxlanFormat {
			t.Errorf("without named networks, the state has format %d, want %d", s.Format, vxlanFormat)
		}
	})
}

// A host in a partition may still act on the record from before the other host left.
func TestEpochGrowsAcrossLeave(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h := hosts[0]
		h.join()
		awaitAgreement(t, h)
		must(t, h.create("shop"))
		awaitNetworks(t, hosts, "shop")
		before := h.record().Named.Epoch
		_, err := Leave(t.Context(), h.options)
		must(t, err)
		h.kill()
		h.join()
		awaitNetworks(t, hosts, "shop")
		if since := h.record().Named.Networks[0].Since; since <= before {
			t.Errorf("the new binding has the epoch %d, and the host had reached %d before it left", since, before)
		}
	})
}

func TestLimitsOfNamedNetworks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h := hosts[0]
		h.kernel.addr = netip.MustParseAddr("10.50.0.1")
		h.join()
		awaitAgreement(t, h)
		create := func(name, r string) error {
			_, err := h.createAndWait(Definition{Name: name, Range: netip.MustParsePrefix(r)}, CreateOptions{})
			return err
		}
		for _, err := range []error{h.create("Shop"), h.create("host"), h.create("a.b"), create("a", "10.40.0.0/13"), create("a", "10.64.0.0/16"), create("a", "8.0.0.0/13")} {
			if !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("got %v, want ErrBadRequest", err)
			}
		}
		if err := create("a", "10.48.0.0/13"); !strings.Contains(fmt.Sprint(err), "the address of "+h.Name()) {
			t.Errorf("a range with the address of a host = %v, want a refusal that names the host", err)
		}
		names := []string{"first"}
		must(t, create("first", "172.24.0.0/13"))
		if err := create("second", "10.48.0.0/13"); !errors.Is(err, client.ErrConflict) {
			t.Errorf("a second range = %v, want ErrConflict", err)
		}
		for len(names) < MaxNamed {
			names = append(names, fmt.Sprint("net", len(names)))
			must(t, h.create(names[len(names)-1]))
		}
		awaitNetworks(t, hosts, names...)
		must(t, errors.Join(h.create("first"), checkIsolation([][]Segment{h.segments()})))
		if err := h.create("more"); !errors.Is(err, client.ErrPoolExhausted) {
			t.Errorf("one network too many = %v, want ErrPoolExhausted", err)
		}
	})
}

// A member can neither move another host's subnet to another network, nor switch a host that requires WireGuard to VXLAN.
func TestMemberCannotWeakenHosts(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		liar, hosts := newWireGuardHosts(t, c, 2)
		strict, victim := hosts[0], hosts[1]
		strict.kill()
		strict.options.RequireWireGuard = true
		strict.runDaemon()
		must(t, errors.Join(strict.create("blog"), strict.create("shop")))
		awaitNetworks(t, hosts, "blog", "shop")
		nodetest.Settle(time.Second)
		victim.kill()
		before := fmt.Sprint(strict.segments())
		records, err := Hosts(t.Context(), liar.Node)
		must(t, err)
		forged := records[1]
		b := forged.Named.Networks
		b[0].Name, b[1].Name = b[1].Name, b[0].Name
		value, err := json.Marshal(forged) // with the host's own signatures
		must(t, err)
		ks, err := liar.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		_, err = ks.Put(t.Context(), hostPrefix+forged.Name, value, nil)
		must(t, err)
		nodetest.Settle(2 * time.Second)
		if after := fmt.Sprint(strict.segments()); after != before {
			t.Errorf("a forged record changed the rules from %s to %s", before, after)
		}

		must(t, Init(t.Context(), liar.Node, testNetwork, &Tunnel{Kind: VXLAN}))
		nodetest.Await(t, "the host reports its refusal", func() bool {
			records, _ := Hosts(t.Context(), liar.Node)
			return strings.Contains(fmt.Sprint(records[0].Problems), "which this host requires")
		})
		if _, err := strict.kernel.Tables(); err != errNoTunnel || strict.record().WireGuard == nil {
			t.Error("the host has switched to VXLAN")
		}
	})
}

// testResolver returns the names of a host with the networks shop and blog, and some of their addresses.
func testResolver() (c *catalogCopy, shared, shop, blog func(n int) netip.Addr) {
	h := Host{Network: testNetwork, Subnet: netip.MustParsePrefix("10.42.0.0/24")}
	h.bindAll([]Definition{{Name: "shop", Range: testNetwork.defaultNamedRange()}, {Name: "blog", Range: testNetwork.defaultNamedRange()}}, anyRange)
	in := func(s Segment) func(int) netip.Addr {
		return func(n int) netip.Addr { return prefixAt(firstOf(s.Subnet)+uint64(n), 32).Addr() }
	}
	s := h.Segments()
	c = &catalogCopy{askers: newAskers(func() Host { return h }), gateway: h.Gateway()}
	c.aliases.Store(&aliasIndex{})
	return c, in(s[0]), in(s[1]), in(s[2])
}

func (c *catalogCopy) register(containers ...Container) {
	var instances []client.ServiceInstance
	for _, container := range containers {
		instances = append(instances, client.ServiceInstance{Service: container.service()})
	}
	c.replace(client.ServiceResult{Instances: instances})
}

// resolve follows the steps of the DNS server.
func (c *catalogCopy) resolve(ctx context.Context, name string, from netip.Addr) string {
	if prepare := c.prepare(name, from); prepare != nil && !prepare(ctx) {
		return "SERVFAIL"
	}
	var names []string
	for _, i := range c.aliased(name, from) {
		container, _ := containerOf(i.Service)
		names = append(names, container.Name)
	}
	if len(names) == 0 && c.exclusive(name, from) {
		return "NXDOMAIN"
	}
	return strings.Join(names, " ")
}

func TestNamesOfNamedNetworks(t *testing.T) {
	c, shared, shop, blog := testResolver()
	db := []string{"db"}
	containers := []Container{
		{Name: "db", Addr: shared(2)},
		{Name: "shop-db", Network: "shop", Addr: shop(2), Aliases: db},
		{Name: "blog-db", Network: "blog", Addr: blog(2), Aliases: db},
		{Name: "proxy", Addr: shared(3)}, {Name: "proxy", Network: "blog", Addr: blog(3)},
		{Name: "tool", Network: "shop", Addr: shop(3)}, {Name: "tool", Network: "blog", Addr: blog(4)},
	}
	c.register(containers...)
	c.askers.update(c.askers.generation(), containers, true)
	for _, test := range []struct {
		name string
		from netip.Addr
		want string // empty for the catalog or the forwarders
	}{
		{"db", shop(2), "shop-db"}, {"db", blog(2), "blog-db"}, {"db", shared(2), ""}, {"db", shared(3), "blog-db"},
		{"blog-db", shop(2), ""}, {"db.blog.meshkv", shop(2), "NXDOMAIN"}, {"blog-db", shared(2), ""},
		{"db.blog.meshkv", shop(3), "blog-db"}, {"db.shop.meshkv", blog(4), "shop-db"}, {"proxy", shop(3), "proxy"},
		{"db.shop.meshkv", c.gateway, "shop-db"}, {"shop-db", c.gateway, ""},
		{"typo.meshkv", shared(2), "NXDOMAIN"}, {"example.com", shop(2), ""},
	} {
		if got := c.resolve(t.Context(), test.name, test.from); got != test.want {
			t.Errorf("%s from %v: got %q, want %q", test.name, test.from, got, test.want)
		}
	}
}

// A container asks before the runtime lists it, and then one asks with the address of the first.
func TestFirstLookupKnowsItsProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, shared, _, _ := testResolver()
		c.register(Container{Name: "shop-db", Addr: shared(2), Project: "shop", Aliases: []string{"db"}}, Container{Name: "blog-db", Addr: shared(3), Project: "blog", Aliases: []string{"db"}})
		c.askers.update(c.askers.generation(), nil, true)
		for _, project := range []string{"shop", "blog"} {
			time.AfterFunc(time.Second, func() {
				c.askers.update(c.askers.generation(), []Container{{Name: "job", Addr: shared(9), Project: project}}, true)
			})
			if got := c.resolve(t.Context(), "db", shared(9)); got != project+"-db" {
				t.Errorf("a new container of %s got %q", project, got)
			}
			c.askers.expire() // it has stopped
		}
		start := time.Now()
		got := []string{c.resolve(t.Context(), "db", shared(10)), c.resolve(t.Context(), "db.shop.meshkv", shared(10))}
		if fmt.Sprint(got) != "[SERVFAIL shop-db]" || time.Since(start) != askerTimeout {
			t.Errorf("an address that is never listed got %q after %v, want a failure and shop-db after %v", got, time.Since(start), askerTimeout)
		}
	})
}

// Every event of the runtime outdates its list, so on a busy host most lookups would wait.
func TestUnambiguousNameDoesNotWait(t *testing.T) {
	c, shared, shop, blog := testResolver()
	c.register(Container{Name: "wiki-db", Addr: shared(2), Project: "wiki", Aliases: []string{"db"}}, Container{Name: "cache", Network: "shop", Addr: shop(2)})
	for _, test := range []struct {
		name  string
		from  netip.Addr
		waits bool
	}{{"db", shared(9), false}, {"cache", shop(9), false}, {"db", shop(9), true}, {"cache", blog(9), true}, {"nas", shop(9), true}} {
		if waits := c.prepare(test.name, test.from) != nil; waits != test.waits {
			t.Errorf("the lookup of %s from %v waits: %v, want %v", test.name, test.from, waits, test.waits)
		}
	}
}

func TestNameNotes(t *testing.T) {
	addr, db := netip.MustParseAddr("10.42.0.2"), []string{"db"}
	web := Container{Name: "web", Addr: addr, Project: "shop", DependsOn: db}
	shop, wiki := Container{Name: "shop-db", Addr: addr, Project: "shop", Aliases: db}, Container{Name: "wiki-db", Addr: addr, Project: "wiki", Aliases: db}
	isolated := wiki
	isolated.Network = "wiki"
	for want, local := range map[string][]Container{"[]": {web, isolated}, "shop, wiki all have a container db": {web, wiki}, "runs on home and vps": {web, shop}} {
		instances := []client.ServiceInstance{{Service: shop.service(), Node: client.ServiceNode{Name: "home"}}}
		for _, c := range local {
			instances = append(instances, client.ServiceInstance{Service: c.service(), Node: client.ServiceNode{Name: "vps"}})
		}
		if notes := nameNotes(local, newAliasIndex(instances)); len(notes) > 1 || !strings.Contains(fmt.Sprint(notes), want) {
			t.Errorf("got the notes %q, want %q", notes, want)
		}
	}
}

func TestClashIsNotedAtTheAsker(t *testing.T) {
	addr := netip.MustParseAddr("10.48.0.2")
	var instances []client.ServiceInstance
	for _, project := range []string{"shop", "copy"} { // each on its own host
		db := Container{Name: project + "-db", Network: "shop", Addr: addr, Project: project, Aliases: []string{"db"}}
		instances = append(instances, client.ServiceInstance{Service: db.service(), Node: client.ServiceNode{Name: project}})
	}
	web := Container{Name: "web", Network: "shop", Addr: addr, Project: "shop", DependsOn: []string{"db"}}
	if notes := nameNotes([]Container{web}, newAliasIndex(instances)); len(notes) != 1 || !strings.Contains(notes[0], "copy, shop all have a container db") {
		t.Errorf("got the notes %q, want only the clash", notes)
	}
}

func TestRelayWithoutNamedNetworks(t *testing.T) {
	self := Host{Network: testNetwork, Subnet: netip.MustParsePrefix("10.42.0.0/24")}
	self.bindAll([]Definition{{Name: "shop", Range: testNetwork.defaultNamedRange()}}, anyRange)
	for want, relay := range []Host{self, {}} {
		relay.Name = "relay"
		r := Report{Hosts: []HostStatus{{Host: self, Path: &Path{Kind: PathRelay, Relay: relay.Name}}, {Host: relay, Path: &Path{Kind: PathPublic}}}}
		if r.checkRelays(self); len(r.Problems) != want {
			t.Errorf("with the relay %+v, got %+v", relay.Named, r.Problems)
		}
	}
}
