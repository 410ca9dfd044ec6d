package containernet

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func (h *testHost) createAndWait(d Definition, o CreateOptions) (NetworkStatus, error) {
	return CreateNetwork(h.t.Context(), h.options.Cluster, h.options.Catalog, d, o)
}

// failures returns the problems that the hosts report for the network.
func failures(n NetworkStatus) (problems []string) {
	for _, h := range n.Hosts {
		if h.Problem != "" {
			problems = append(problems, h.Problem)
		}
	}
	return problems
}

func useOf(prefix string) Use { return Use{Prefix: netip.MustParsePrefix(prefix), What: prefix} }

func (h *testHost) use(prefix string) { h.kernel.with(func() { h.kernel.uses = []Use{useOf(prefix)} }) }

func joinAll(t *testing.T, hosts ...*testHost) {
	for _, h := range hosts {
		h.join()
	}
	awaitAgreement(t, hosts...)
	nodetest.Settle(time.Second)
}

// withTwoHosts runs a test on a network without named networks.
func withTwoHosts(t *testing.T, test func(t *testing.T, a, b *testHost)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		joinAll(t, hosts...)
		test(t, hosts[0], hosts[1])
	})
}

// expectRefusal checks that the creation of a network fails with that text, and leaves no network.
func (h *testHost) expectRefusal(d Definition, o CreateOptions, text string) {
	h.t.Helper()
	_, err := h.createAndWait(d, o)
	if !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), text) {
		h.t.Fatalf("got %v, want a conflict with %q", err, text)
	}
	if refusal, _ := errors.AsType[NotCreatedError](err); refusal.Status.Name != d.Name {
		h.t.Errorf("%v: there is no status to print as JSON", err)
	}
	nodetest.Settle(5 * time.Second)
	if networks, err := Networks(h.t.Context(), h.Node, h.options.Catalog); len(networks) != 1 {
		h.t.Fatalf("the refusal has left %+v (%v)", networks, err)
	}
}

func TestChosenBlocksAvoidAllUses(t *testing.T) {
	random, candidates, chosen := rand.New(rand.NewPCG(tier.Seed(t), 0)), testNetwork.candidateRanges(), map[netip.Prefix]bool{}
	for range 200 {
		h := Host{Network: testNetwork, Subnet: prefixAt(firstOf(testNetwork.Range)+random.Uint64N(256)<<8, 24), Level: protocol.NetSurveys - random.IntN(2)}
		uses := make([]Use, 1<<random.IntN(10))
		for i := range uses {
			uses[i].Prefix = prefixAt(firstOf(candidates[random.IntN(len(candidates))])+random.Uint64N(1<<19), 18+random.IntN(15)).Masked()
		}
		summary := summarize(uses, candidates)
		r, err := chooseRange(candidates, []Host{h}, summary)
		if len(summary) > maxUses || err != nil && len(uses) < len(candidates) {
			t.Fatalf("%d uses have a summary of %d, and give %v", len(uses), len(summary), err)
		}
		taken := r
		chosen[r] = true
		if err == nil && h.Level == protocol.NetSurveys {
			taken = h.blockIn(r)
		}
		if u, used := useIn(taken, uses); used {
			t.Fatalf("a host of level %d takes %v, which overlaps %v", h.Level, taken, u.Prefix)
		}
	}
	if len(chosen) < 3 {
		t.Errorf("only %v were chosen", chosen)
	}
}

func TestNamedNetworksTakeNoAddressInUse(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		a, b, late := hosts[0], hosts[1], hosts[2]
		joinAll(t, a, b)
		b.use("10.48.0.7/32")
		a.expectRefusal(Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}, CreateOptions{}, "10.48.0.7/32 of the host "+b.Name())
		if n, err := a.createAndWait(Definition{Name: "shop"}, CreateOptions{}); n.Range.String() != "10.64.0.0/13" || n.ReadyHosts() != 2 {
			t.Fatalf("got %+v (%v), want the next range on both hosts", n, err)
		}
		b.use("10.64.16.9/32")
		late.use("10.64.24.0/24")
		a.use("10.0.0.0/8") // no block can avoid it
		late.join()
		awaitNetworks(t, hosts, "shop")
		if got := late.record().Block().String(); got != "10.64.32.0/21" {
			t.Errorf("a new host has the block %s, want the first that no host uses", got)
		}
	})
}

func TestHostThatMissedTheSurveyKeepsItsConnections(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		b.kill()
		b.use("10.48.0.7/32")
		if n, err := a.createAndWait(Definition{Name: "shop"}, CreateOptions{}); !strings.Contains(fmt.Sprint(n.Notes), "connections of "+b.Name()) {
			t.Errorf("got %+v (%v), want a note on the silent host", n, err)
		}
		b.runDaemon()
		nodetest.Settle(5 * time.Second)
		if n, err := a.createAndWait(Definition{Name: "shop"}, CreateOptions{}); len(b.segments()) > 0 || !strings.Contains(fmt.Sprint(failures(n)), "10.48.0.7") {
			t.Errorf("got %+v (%v), want the host to refuse the range", n, err)
		}
	})
}

func TestHostRetriesAFailedCreation(t *testing.T) {
	for name, obstruct := range map[string]func(h *testHost) (repair func()){
		"the runtime is down": func(h *testHost) func() {
			h.runtime.with(func() { h.runtime.down = true })
			return func() { h.runtime.with(func() { h.runtime.down = false }) }
		},
		"no answer": func(h *testHost) func() { // the record of the stopped daemon keeps an outdated problem
			h.runtime.with(func() { h.runtime.down = true })
			nodetest.Settle(2 * runtimeInterval)
			h.kill()
			h.runtime.with(func() { h.runtime.down = false })
			return h.runDaemon
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTwoHosts(t, func(t *testing.T, a, b *testHost) {
				repair, shop := obstruct(b), Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}
				a.expectRefusal(shop, CreateOptions{Strict: true}, name)
				if n, err := a.createAndWait(shop, CreateOptions{}); n.ReadyHosts() != 1 || len(failures(n)) != 1 {
					t.Fatalf("got %+v (%v), want the network with one failure", n, err)
				}
				repair()
				awaitNetworks(t, []*testHost{a, b}, "shop")
			})
		})
	}
}

func TestSwarmKeepsItsNames(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, worker, manager *testHost) {
		manager.runtime.with(func() { manager.runtime.role, manager.runtime.inventory.SwarmNetworks = SwarmManager, []string{"shop"} })
		worker.runtime.with(func() {
			worker.runtime.role, worker.runtime.inventory.Stopped = SwarmWorker, []StoppedContainer{{Name: "web", Network: "blog", OnSwarm: true}}
		})
		worker.expectRefusal(Definition{Name: "shop"}, CreateOptions{}, "Docker Swarm")
		worker.expectRefusal(Definition{Name: "blog"}, CreateOptions{}, "stopped container web")

		manager.kill()
		worker.expectRefusal(Definition{Name: "shop"}, CreateOptions{}, "Docker Swarm")
		if n, err := worker.createAndWait(Definition{Name: "wiki"}, CreateOptions{}); n.ReadyHosts() != 1 || !strings.Contains(fmt.Sprint(n.Notes), "no Swarm manager") {
			t.Fatalf("got %+v (%v), want the network on the worker, and a note", n, err)
		}
	})
}

func TestHostThatIsOffIsNotReady(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		for _, want := range []int{2, 1} {
			if n, err := a.createAndWait(Definition{Name: "shop"}, CreateOptions{}); n.ReadyHosts() != want {
				t.Errorf("got %+v (%v), want %d ready hosts", n, err, want)
			}
			b.powerOff()
			nodetest.Settle(30 * time.Second)
		}
	})
}

func TestInternalNetworkStaysInternal(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		n, err := a.createAndWait(Definition{Name: "back", Internal: true}, CreateOptions{})
		must(t, err)
		if s, _ := LoadState(b.options.Dir); s.Format != stateFormat || !s.Host.NamedSegments()[0].Internal {
			t.Errorf("got the state %+v, want an internal network in a format that version 0.5 rejects", s)
		}
		b.runtime.set(Container{Name: "db", Network: "back", Addr: b.segments()[0].Gateway().Next()})
		ks, err := a.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		// The hosts miss the removal between two definitions.
		must(t, putJSON(t.Context(), ks, definitionPrefix+"back", Definition{Name: "back", Range: n.Range}, nil))
		_, err = ks.Delete(t.Context(), Definition{Name: "back", Internal: true}.key(), nil)
		must(t, err)
		nodetest.Settle(5 * time.Second)
		if a.segments()[0].Internal || !b.segments()[0].Internal {
			t.Errorf("got %+v without containers, and %+v with one", a.segments(), b.segments())
		}
	})
}

func TestOlderClientCannotOpenAnInternalNetwork(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		b.kill()
		_, err := a.createAndWait(Definition{Name: "back", Internal: true}, CreateOptions{})
		must(t, err)
		ks, err := a.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		_, err = ks.Put(t.Context(), "network/named/back", []byte(`{"name":"back","range":"10.48.0.0/13"}`), nil) // "net create" of version 0.5
		must(t, err)
		nodetest.Settle(time.Second)
		b.runDaemon()
		awaitNetworks(t, []*testHost{a, b}, "back")
		if !a.segments()[0].Internal || !b.segments()[0].Internal {
			t.Errorf("got %+v and %+v, want internal networks", a.segments(), b.segments())
		}
		must(t, a.removeNetwork("back"))
		awaitNetworks(t, []*testHost{a, b})
	})
}

func TestSidesOfAPartitionAgreeOnARange(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		joinAll(t, hosts...)
		hosts[0].use("10.50.3.7/32")
		c.Net.Isolate(hosts[1].Name())
		must(t, errors.Join(hosts[0].create("shop"), hosts[1].create("shop")))
		nodetest.Settle(time.Second)
		if hosts[0].record().Named.Range == hosts[1].record().Named.Range {
			t.Fatal("both sides have chosen one range")
		}
		c.Net.Heal()
		awaitNetworks(t, hosts, "shop")
	})
}

func TestUsesOfALateHost(t *testing.T) {
	lan, r := Use{Prefix: netip.MustParsePrefix("10.50.0.0/24"), Firm: true}, testNetwork.defaultNamedRange()
	for _, test := range []struct {
		use     Use
		allowed []netip.Prefix
		joins   bool
	}{{lan, nil, false}, {lan, []netip.Prefix{lan.Prefix}, true}, {useOf("10.0.0.0/8"), nil, true}, {useOf("10.48.0.0/16"), nil, false}} {
		h := Host{Network: testNetwork, Subnet: netip.MustParsePrefix("10.42.0.0/24"), Policy: Policy{AllowedRoutes: test.allowed}}
		if err := h.checkOwnUses(r, []Host{h}, []Use{test.use}); err == nil != test.joins {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestFormerContainersAreNoUses(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		for range 2 {
			_, err := a.createAndWait(Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}, CreateOptions{})
			must(t, errors.Join(err, a.removeNetwork("shop")))
			a.kernel.with(func() { a.kernel.uses = []Use{{Prefix: netip.MustParsePrefix("10.48.0.2/32"), Closed: true}} })
			nodetest.Settle(5 * time.Second)
			a.kill()
			a.runDaemon()
		}
		nodetest.Settle(closedLifetime)
		a.expectRefusal(Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}, CreateOptions{}, "overlaps")
	})
}

func TestNewHostWaitsForAFreeBlock(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, late := hosts[0], hosts[1]
		joinAll(t, a)
		must(t, a.create("shop"))
		awaitNetworks(t, hosts[:1], "shop")
		expectProblem := func(want string) {
			t.Helper()
			nodetest.Settle(2 * runtimeInterval)
			if n, err := a.createAndWait(Definition{Name: "shop"}, CreateOptions{}); len(late.segments()) > 0 || !strings.Contains(fmt.Sprint(failures(n)), want) {
				t.Fatalf("got %+v (%v), want no block, and the problem %q", n, err, want)
			}
		}
		a.use("10.48.0.0/13")
		late.join()
		expectProblem("of the host " + a.Name())
		a.kill()
		late.kill()
		late.runDaemon()
		expectProblem("may still be in use on " + a.Name())
		a.use("10.50.0.0/16")
		a.runDaemon()
		awaitNetworks(t, hosts, "shop")
	})
}

func TestWorkersWithoutAManager(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		a.runtime.with(func() { a.runtime.role = SwarmWorker })
		a.expectRefusal(Definition{Name: "shop"}, CreateOptions{Strict: true}, "Swarm manager")
		for i, name := range []string{"shop", "blog"} {
			if n, err := a.createAndWait(Definition{Name: name}, CreateOptions{}); n.ReadyHosts() != 2-i || len(failures(n)) > 0 {
				t.Errorf("got %+v (%v), want the network on every live host", n, err)
			}
			b.powerOff()
			nodetest.Settle(30 * time.Second)
		}
	})
}

func (h *testHost) runtimeHas(network string) bool {
	exists, _ := h.runtime.Inspect(h.t.Context(), Host{}, Segment{Name: network})
	return exists
}

func TestWorkerIgnoresTheConflictOfAnOlderHost(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, worker, old *testHost) {
		worker.runtime.with(func() { worker.runtime.role = SwarmWorker })
		must(t, worker.create("shop"))
		nodetest.Settle(time.Second)
		old.kill()
		record := old.record()
		record.Level, record.Problems = protocol.NetSurveys-1, []string{"network shop: the docker network shop was not created by meshkv; remove its containers"}
		ks, err := old.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		must(t, putJSON(t.Context(), ks, hostPrefix+record.Name, record, nil))
		nodetest.Settle(2 * runtimeInterval)
		if !worker.runtimeHas("shop") {
			t.Error("the worker has removed the network")
		}
	})
}

func TestSwarmRegainsItsName(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, worker, manager *testHost) {
		manager.kill()
		manager.runtime.with(func() { manager.runtime.role, manager.runtime.inventory.SwarmNetworks = SwarmManager, []string{"shop"} })
		worker.runtime.with(func() { worker.runtime.role = SwarmWorker })
		must(t, worker.create("shop"))
		for _, down := range []bool{false, true} {
			manager.runtime.with(func() { manager.runtime.down = down })
			manager.runDaemon()
			nodetest.Settle(2 * runtimeInterval)
			if worker.runtimeHas("shop") || manager.runtimeHas("shop") {
				t.Errorf("a host has the network (the manager's engine is down: %v)", down)
			}
			manager.kill()
		}
	})
}

func TestFirmUsePreventsTheRange(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		for what, prefix := range map[string]string{"a route into a block": "10.48.0.0/16", "a container's connection": "10.50.0.7/32"} {
			b.kernel.with(func() { b.kernel.uses = []Use{{Prefix: netip.MustParsePrefix(prefix), What: what, Firm: true}} })
			a.expectRefusal(Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}, CreateOptions{}, what)
		}
	})
}

func TestOlderClientRemovesAnInternalNetwork(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		_, err := a.createAndWait(Definition{Name: "back", Internal: true}, CreateOptions{})
		must(t, err)
		ks, err := a.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		_, err = ks.Delete(t.Context(), "network/named/back", nil) // "net rm" of version 0.5
		must(t, err)
		awaitNetworks(t, []*testHost{a, b})
		must(t, b.removeNetwork("back"))
		if n, err := b.createAndWait(Definition{Name: "back"}, CreateOptions{}); n.Internal || n.ReadyHosts() != 2 {
			t.Errorf("got %+v (%v), want an ordinary network", n, err)
		}
	})
}

func TestHalfAnInternalDefinitionKeepsItsName(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, _ *testHost) {
		ks, err := a.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		for key, value := range map[string]string{"back": internalMarker, "back.internal": `{"name":"back","range":"10.48.0.0/13","internal":true}`} {
			_, err = ks.Put(t.Context(), definitionPrefix+key, []byte(value), nil)
			must(t, err)
			if err := a.create("back"); !errors.Is(err, client.ErrConflict) {
				t.Errorf("with only the key %s, got %v, want a conflict", key, err)
			}
			must(t, a.removeNetwork("back"))
		}
		must(t, a.create("back"))
	})
}

func TestRevivedDefinitionHasTheNewRange(t *testing.T) {
	entries := []client.Entry{
		{Key: "network/named/a", Value: []byte(`{"name":"a","range":"10.64.0.0/13"}`)},
		{Key: "network/named/a.internal", Value: []byte(`{"name":"a","range":"10.48.0.0/13","internal":true}`)},
	}
	want := []Definition{{"a", netip.MustParsePrefix("10.64.0.0/13"), true}}
	for range 2 {
		if got := decodeDefinitions(slices.Values(entries)); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		slices.Reverse(entries)
	}
}

func TestAllowedRouteHidesNoConnection(t *testing.T) {
	database := Use{Prefix: netip.MustParsePrefix("10.50.1.7/32"), What: "the database", Firm: true}
	lan := Use{Prefix: netip.MustParsePrefix("10.50.0.0/24"), What: "the LAN", Firm: true}
	shop := Definition{Name: "shop", Range: testNetwork.defaultNamedRange()}
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		b.kill()
		b.options.AllowedRoutes, b.kernel.uses = []netip.Prefix{lan.Prefix}, []Use{lan, database}
		joinAll(t, a, b)
		a.expectRefusal(shop, CreateOptions{}, database.What)
		b.kernel.with(func() { b.kernel.uses = []Use{lan} })
		if n, err := b.createAndWait(shop, CreateOptions{Strict: true, Uses: []Use{lan}}); n.ReadyHosts() != 2 {
			t.Errorf("got %+v (%v), want the network on both hosts", n, err)
		}
	})
}
