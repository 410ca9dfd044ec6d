package containernet

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// namesOf returns what an engine with these containers returns from Runtime.Names.
func namesOf(containers ...Container) NetworkNames {
	names := NetworkNames{}
	for _, c := range containers {
		names.Add(c.Network, c.Project, c.Aliases...)
		if c.Network != "" {
			names.Add(c.Network, c.Project, c.Name)
		}
	}
	return names
}

// hostWith returns the record of a host that has these containers, whether they run or not.
func hostWith(containers ...Container) Host {
	names, _ := namesOf(containers...).announced()
	return Host{Name: "home", Names: names}
}

func TestNamesStayWithTheirProject(t *testing.T) {
	_, shared, shop, blog := testResolver()
	db := func(name, project, network string, addr netip.Addr) Container {
		return Container{Name: name, Project: project, Network: network, Addr: addr, Aliases: []string{"DB", "db.example.com"}}
	}
	own, ownShared := db("own", "Shop", "shop", shop(2)), db("own", "shop", "", shared(2))
	other, plain := db("other", "wiki", "shop", shop(3)), db("plain", "", "shop", shop(5))
	web := []Container{
		{Name: "web", Project: "shop", Network: "shop", Addr: shop(4)},
		{Name: "web", Project: "shop", Network: "blog", Addr: blog(4)},
		{Name: "web", Project: "shop", Addr: shared(4)},
	}
	for name, test := range map[string]struct {
		stopped, running []Container
		want             string // for db, db.shop.meshkv, db.shop and db.example.com; empty for the catalog or the forwarders
		noted            bool
	}{
		"it runs":                       {nil, []Container{own, other, plain}, "own,own,own,own", false},
		"one of its replicas runs":      {[]Container{own}, []Container{own, other}, "own,own,own,own", false},
		"another project":               {[]Container{own}, []Container{other}, "NXDOMAIN,NXDOMAIN,,", true},
		"a container without a project": {[]Container{own}, []Container{plain}, "NXDOMAIN,NXDOMAIN,,", true},
		"another network":               {[]Container{own}, []Container{db("other", "wiki", "blog", blog(2))}, "NXDOMAIN,NXDOMAIN,,", false},
		"the shared network":            {[]Container{ownShared}, []Container{db("other", "wiki", "", shared(3))}, "NXDOMAIN,NXDOMAIN,,", true},
		"a service":                     {[]Container{ownShared}, []Container{{Name: "db", Addr: shared(3)}}, "NXDOMAIN,NXDOMAIN,,", true},
		"it has moved":                  {nil, []Container{other}, "other,other,other,other", false},
		"it is out of reach":            {[]Container{db("own", "shop", "back", shop(2))}, []Container{other}, "other,other,other,other", false},
		"that of another project":       {[]Container{other}, []Container{plain}, "plain,plain,plain,plain", false},
	} {
		t.Run(name, func(t *testing.T) {
			c, _, _, _ := testResolver()
			c.askers.update(c.askers.generation(), web, true)
			h := hostWith(slices.Concat(test.stopped, test.running)...)
			c.askers.names.noteHosts(h)
			c.register(test.running...)
			var got []string
			for _, name := range []string{"db", "db.shop.meshkv", "db.shop", "db.example.com"} {
				got = append(got, c.resolve(t.Context(), name, shop(4)))
			}
			if strings.Join(got, ",") != test.want {
				t.Errorf("got %q, want %s", got, test.want)
			}
			if notes := stoppedNotes(web, c.index(), []Host{h}, Docker); strings.Contains(fmt.Sprint(notes), "the db of the project shop is stopped on home, so") != test.noted {
				t.Errorf("got the notes %q", notes)
			}
		})
	}
}

func TestDockerAnswersForAStoppedContainer(t *testing.T) {
	other := Container{Name: "other", Project: "wiki", Addr: netip.MustParseAddr("10.42.0.2"), Aliases: []string{"db"}}
	x, hosts := newAliasIndex([]client.ServiceInstance{{Service: other.service()}}), []Host{hostWith(Container{Project: "shop", Aliases: other.Aliases})}
	for runtime, want := range map[string]string{Docker: "Docker answers with the other db", Podman: "does not resolve the other db"} {
		if notes := stoppedNotes([]Container{{Name: "web", Project: "shop"}, other}, x, hosts, runtime); len(notes) != 1 || !strings.Contains(notes[0], want) {
			t.Errorf("with %s, got the notes %q, want %q", runtime, notes, want)
		}
	}
}

// The only db that runs is of another project, and the runtime has not listed the asker yet.
func TestFirstLookupOfAStoppedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, shared, _, _ := testResolver()
		other := Container{Name: "other", Project: "wiki", Addr: shared(2), Aliases: []string{"db"}}
		c.register(other)
		c.askers.names.noteHosts(hostWith(other, Container{Name: "own", Project: "shop", Aliases: other.Aliases}))
		time.AfterFunc(time.Second, func() {
			c.askers.update(c.askers.generation(), []Container{{Name: "web", Project: "shop", Addr: shared(9)}}, true)
		})
		if got := c.resolve(t.Context(), "db", shared(9)) + " " + c.resolve(t.Context(), "db", shared(10)); got != "NXDOMAIN SERVFAIL" {
			t.Errorf("a new container, and an address that is never listed, got %s", got)
		}
	})
}

func TestNamesOfStoppedContainersAreAnnounced(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		all := []string{"web", "DB", "db", "", "localhost", "git.example.com", "0123456789ab"}
		a.runtime.with(func() { a.runtime.names = NetworkNames{"shop": {"": all}, "": {"": all, "Blog": all}} })
		a.runtime.set()
		want := NetworkNames{"shop": {"": {"db", "web"}}, "": {"blog": {"db", "web", "git.example.com"}}}
		nodetest.AwaitNil(t, func() error {
			records, err := Hosts(t.Context(), b.options.Cluster)
			if !slices.ContainsFunc(records, func(h Host) bool { return reflect.DeepEqual(h.Names, want) }) {
				return fmt.Errorf("got %+v (%v), want the names %v", records, err, want)
			}
			return nil
		})
	})
}

func TestLongestNamesAreOmitted(t *testing.T) {
	all := NetworkNames{"shop": {"shop": {"web"}}}
	for i := range 3000 {
		all.Add("blog", fmt.Sprint("job", i), "job-run")
	}
	names, omitted := all.announced()
	if text, _ := json.Marshal(names); len(text) > maxNamesSize || omitted == 0 || len(names["shop"]["shop"]) != 1 {
		t.Errorf("got %d bytes with %v on shop, and %d omitted names", len(text), names["shop"], omitted)
	}
}

// A modelContainer exists in the engine of a host. It runs if it has an address.
type modelContainer struct {
	Container
	host *testHost
	// reserved means that its project has had a db since it was created, and since its host's daemon started.
	// mayBeReserved means that the daemon may believe so, because it has learned of a removal late, or has
	// reserved the name on a named network before the container was created.
	reserved, mayBeReserved bool
}

// A nameModel has the containers of several hosts, whose daemons run the resolver without its sockets.
type nameModel struct {
	containers []*modelContainer
	resolvers  map[*testHost]chan *catalogCopy // each holds that of the running daemon
}

func (m *nameModel) addHost(h *testHost) {
	current := make(chan *catalogCopy, 1)
	m.resolvers[h] = current
	r := Resolver{Catalog: h.options.Catalog, Dir: h.options.Dir, CacheDir: h.t.TempDir(), Logger: h.options.Logger}
	h.options.ServeDNS = func(ctx context.Context, self Host, askers *Askers, _ func()) error {
		c := &catalogCopy{askers: askers, gateway: self.Gateway(), replaced: make(chan struct{}, 1)}
		r.restore(ctx, self, c)
		current <- c
		c.follow(ctx, r.Catalog)
		r.save(ctx, self, c)
		<-current
		return nil
	}
}

// lookup returns the addresses with which the resolver of its host answers a container.
func (m *nameModel) lookup(name string, from *modelContainer) (addrs []netip.Addr) {
	c := <-m.resolvers[from.host]
	m.resolvers[from.host] <- c
	if prepare := c.prepare(name, from.Addr); prepare != nil && !prepare(from.host.t.Context()) {
		return nil
	}
	for _, i := range c.aliased(name, from.Addr) {
		addrs = append(addrs, netip.MustParseAddr(i.Service.Address))
	}
	return addrs
}

// start gives a container the lowest free address, as Docker does.
func (m *nameModel) start(c *modelContainer) {
	segments := c.host.record().Segments()
	addr := segments[slices.IndexFunc(segments, func(s Segment) bool { return s.Name == c.Network || s.Shared() && c.Network == "" })].Gateway().Next()
	for m.at(addr) != nil {
		addr = addr.Next()
	}
	c.Addr = addr
}

func (m *nameModel) at(addr netip.Addr) *modelContainer {
	if i := slices.IndexFunc(m.containers, func(c *modelContainer) bool { return c.Addr == addr }); i >= 0 {
		return m.containers[i]
	}
	return nil
}

// apply passes the containers of a host to its runtime.
func (m *nameModel) apply(h *testHost) {
	var all, running []Container
	for _, c := range m.containers {
		if c.host != h {
			continue
		}
		all = append(all, c.Container)
		if c.Addr.IsValid() {
			running = append(running, c.Container)
		}
	}
	h.runtime.with(func() { h.runtime.names = namesOf(all...) })
	h.runtime.set(running...)
}

// databases returns the containers with the name db on the network of a container, and those of them that are in its project.
func (m *nameModel) databases(from *modelContainer) (all, own []*modelContainer) {
	all = slices.DeleteFunc(slices.Clone(m.containers), func(c *modelContainer) bool { return c.Network != from.Network || c.Aliases[0] != "db" })
	return all, slices.DeleteFunc(slices.Clone(all), func(c *modelContainer) bool { return from.Project == "" || c.Project != from.Project })
}

// reserve records which containers have a db in their project. Unless synced is true, their hosts may not know the current state.
func (m *nameModel) reserve(synced bool) {
	for _, c := range m.containers {
		_, own := m.databases(c)
		c.reserved = c.reserved || synced && len(own) > 0
		c.mayBeReserved = c.mayBeReserved || !synced && c.Project != ""
	}
}

// meaning returns the running containers that db means to a container.
func (m *nameModel) meaning(from *modelContainer) []*modelContainer {
	all, own := m.databases(from)
	if len(own) > 0 || from.reserved {
		all = own
	}
	return slices.DeleteFunc(all, func(c *modelContainer) bool { return !c.Addr.IsValid() })
}

// check compares the containers that each running one reaches as db with the model. Unless exact is true, it only
// requires that they have the name, because a host without its agent can neither announce nor learn changes.
func (m *nameModel) check(exact bool) error {
	for _, from := range m.containers {
		if !from.Addr.IsValid() {
			continue
		}
		var reached, want []string
		for _, addr := range m.lookup("db", from) {
			c := m.at(addr)
			// A host without its agent answers from a cache, of which it can correct only its own containers.
			if c == nil || c.host != from.host && (!from.host.Running() || slices.Contains(c.host.quarantined(), addr)) {
				continue
			}
			reached = append(reached, c.Name)
			if c.Aliases[0] != "db" {
				return fmt.Errorf("%s reaches %s as db, at %v", from.Name, c.Name, addr)
			}
		}
		if _, own := m.databases(from); len(own) == 0 && len(reached) == 0 && from.mayBeReserved {
			continue
		}
		for _, c := range m.meaning(from) {
			want = append(want, c.Name)
		}
		slices.Sort(reached)
		slices.Sort(want)
		if exact && !slices.Equal(reached, want) {
			return fmt.Errorf("%s reaches %v as db, want %v", from.Name, reached, want)
		}
	}
	return nil
}

// Containers of several projects come and go while daemons restart, and one host loses its agent.
func TestRandomContainers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		random, hosts := rand.New(rand.NewPCG(tier.Seed(t), 0)), newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		m := &nameModel{resolvers: map[*testHost]chan *catalogCopy{}}
		for _, h := range hosts {
			m.addHost(h)
		}
		joinAll(t, hosts...)
		must(t, hosts[0].create("apps"))
		awaitNetworks(t, hosts, "apps")
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		for i := range 150 {
			h, step := hosts[random.IntN(len(hosts))], pick("toggle", "toggle", "toggle", "replace", "replace", "daemon", "agent")
			if len(m.containers) < 8 {
				m.containers, step = slices.Insert(m.containers, 0, &modelContainer{host: h}), "create"
			} else {
				j := random.IntN(len(m.containers))
				m.containers[0], m.containers[j] = m.containers[j], m.containers[0]
			}
			target := m.containers[0]
			switch h = target.host; {
			case step == "daemon":
				h.kill()
				h.runDaemon()
				for _, c := range m.containers {
					if c.host == h {
						c.reserved, c.mayBeReserved = false, false
					}
				}
			case step == "agent" && hosts[1].Running():
				hosts[1].Crash()
			case step == "agent":
				hosts[1].Start()
				nodetest.AwaitNil(t, func() error { return m.check(true) })
				nodetest.Settle(2 * callTimeout)
			case step == "toggle" && target.Addr.IsValid():
				target.Addr = netip.Addr{}
			case step == "toggle":
				m.start(target)
			default:
				project, service := pick("shop", "shop", "blog", ""), pick("db", "web")
				next := Container{Name: fmt.Sprint(project, "-", service, "-", i), Project: project, Network: pick("", "apps"), Aliases: []string{service}}
				m.containers = m.containers[1:]
				m.apply(h)
				nodetest.Settle(time.Second) // a container that is created before the hosts notice the removal counts as older
				next.Created = time.Now()
				target = &modelContainer{Container: next, host: h, mayBeReserved: next.Network != "" && project != ""}
				m.containers = append(m.containers, target)
				if random.IntN(4) > 0 {
					m.start(target)
				}
			}
			t.Logf("step %d: %s on %s: %s %v", i, step, h.Name(), target.Name, target.Addr)
			m.apply(h)
			nodetest.Settle(time.Second)
			m.reserve(hosts[1].Running())
			must(t, m.check(hosts[1].Running()))
		}
	})
}

// A daemon that has no stored records gets the catalog before the records of the hosts.
func TestCatalogWaitsForTheOwners(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, _ *testHost) {
		must(t, a.options.Catalog.Register(t.Context(), client.Service{Name: "db"}, nil))
		c, _, _, _ := testResolver()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		Resolver{Catalog: a.options.Catalog, Dir: t.TempDir(), CacheDir: t.TempDir(), Logger: a.options.Logger}.restore(ctx, a.record(), c)
		go c.follow(ctx, a.options.Catalog)
		nodetest.Settle(askerTimeout / 2)
		if c.latest.Load() != nil {
			t.Error("the resolver uses the catalog without the owners of the names")
		}
		close(c.askers.ownersSynced)
		nodetest.Settle(time.Millisecond)
		if c.latest.Load() == nil {
			t.Error("the resolver still has no catalog")
		}
	})
}
