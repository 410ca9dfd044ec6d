package containernet

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestAliases(t *testing.T) {
	addr := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 42, 0, n}) }
	instances := []client.ServiceInstance{{Service: client.Service{Name: "api", Address: "192.0.2.1", Meta: map[string]string{aliasesKey: "other"}}}}
	for _, c := range []Container{
		{Name: "shop-db-1", Addr: addr(2), Project: "shop", Aliases: []string{"db", "DB.example.com", "db"}},
		{Name: "blog-db-1", Addr: addr(3), Project: "blog", Aliases: []string{"db", "localhost"}},
		{Name: "blog-api-1", Addr: addr(4), Project: "blog", Aliases: []string{"api"}},
		{Name: "tool", Addr: addr(5)},
	} {
		instances = append(instances, client.ServiceInstance{Service: c.service()})
	}
	index := newAliasIndex(instances)
	for _, test := range []struct {
		name string
		from byte
		want string
	}{
		{"db", 4, "[blog-db-1]"}, {"db", 5, "[shop-db-1 blog-db-1]"}, {"db.shop.meshkv", 4, "[shop-db-1]"}, {"db.example.com", 5, "[shop-db-1]"},
		{"api", 3, "[blog-api-1]"}, {"api", 2, "[]"}, // the service answers instead
		{"db.shop", 5, "[]"}, {"localhost", 4, "[]"}, {"other", 5, "[]"},
	} {
		var got []string
		for _, i := range index.lookup(test.name, index.askers[addr(test.from)]) {
			got = append(got, i.Service.Name)
		}
		if fmt.Sprint(got) != test.want {
			t.Errorf("%s from %v: got %v, want %s", test.name, addr(test.from), got, test.want)
		}
	}
}

func TestDottedNamesAreForwardedFirst(t *testing.T) {
	for name, want := range map[string]bool{"git.example.com": true, "db": false, "db.shop.meshkv": false, probeName: false} {
		if got := (Resolver{}).forwardsFirst(name); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
		if (Resolver{ContainersFirst: true}).forwardsFirst(name) {
			t.Errorf("%s is forwarded first despite ContainersFirst", name)
		}
	}
}

// An unhealthy container is critical. While the runtime is down, only the containers that
// have left the bridge lose their names.
func TestNamesFollowContainers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := newHosts(t, c, nodetest.Shape{Servers: 1})[0]
		h.join()
		first := netip.MustParseAddr("10.42.0.2")
		web, db := Container{Name: "web", Addr: first}, Container{Name: "db", Addr: first.Next(), Unhealthy: true}
		expect := func(want map[string]client.CheckStatus, containers ...Container) {
			t.Helper()
			h.runtime.set(containers...)
			nodetest.AwaitNil(t, func() error {
				all, err := h.options.Catalog.Instances(t.Context(), nil)
				got := map[string]client.CheckStatus{}
				for _, i := range all.Instances {
					got[i.Service.Name+i.Service.Meta[aliasesKey]] = i.Status
				}
				if !maps.Equal(got, want) {
					return fmt.Errorf("got %v (%v), want %v", got, err, want)
				}
				return nil
			})
		}
		expect(map[string]client.CheckStatus{"web": client.CheckPassing, "db": client.CheckCritical}, web, db)
		web.Unhealthy, db.Unhealthy, db.Aliases = true, false, []string{"2"}
		expect(map[string]client.CheckStatus{"web": client.CheckCritical, "db2": client.CheckPassing}, web, db)
		h.runtime.with(func() { h.runtime.down = true })
		expect(map[string]client.CheckStatus{"db2": client.CheckPassing}, db)
	})
}

// Docker reports that a container has joined a network before its list shows that.
func TestListLagsBehindEvent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h, served := hosts[0], make(chan *Askers, 1)
		h.options.ServeDNS = func(ctx context.Context, _ Host, a *Askers, _ func()) error { served <- a; <-ctx.Done(); return nil }
		h.join()
		awaitAgreement(t, h)
		must(t, h.create("blog"))
		awaitNetworks(t, hosts, "blog")
		askers := <-served
		nodetest.Settle(2 * relistDelay) // the listings that follow the start
		web := Container{Name: "web", Project: "shop", Addr: h.subnet().Addr().Next().Next()}
		onBlog := Container{Name: "web", Project: "shop", Network: "blog", Addr: h.segments()[0].Subnet.Addr().Next().Next()}
		connect := func(lag time.Duration) {
			h.runtime.set(web)
			time.AfterFunc(lag, func() { h.runtime.with(func() { h.runtime.containers = []Container{web, onBlog} }) })
			nodetest.Settle(time.Millisecond)
		}

		connect(relistDelay / 2)
		nodetest.Settle(2 * relistDelay)
		if _, ok := askers.identify(onBlog.Addr); !ok {
			t.Error("a container that sends no query is not listed on its new network")
		}
		connect(3 * relistDelay / 2)
		askers.await(t.Context(), onBlog.Addr)
		if a, _ := askers.identify(onBlog.Addr); a.project != "shop" || len(a.networks) != 2 {
			t.Errorf("a query from the new address comes from %+v, want the project shop on both networks", a)
		}
	})
}

func TestStartingReplicas(t *testing.T) {
	_, _, shop, _ := testResolver()
	for want, status := range map[string]client.CheckStatus{"old": client.CheckPassing, "old new": client.CheckCritical} { // the server omits critical ones
		c, _, _, _ := testResolver()
		old := Container{Name: "old", Network: "shop", Addr: shop(2), Aliases: []string{"api"}}
		fresh := Container{Name: "new", Network: "shop", Addr: shop(3), Aliases: old.Aliases, Starting: true}
		c.replace(client.ServiceResult{Instances: []client.ServiceInstance{{Service: old.service(), Status: status}, {Service: fresh.service()}}})
		if got := c.resolve(t.Context(), "api.shop.meshkv", shop(9)); got != want {
			t.Errorf("beside a %s replica, got %q, want %q", status, got, want)
		}
		fresh.Starting, fresh.Unhealthy = false, true
		notes := shadowNotes([]Container{fresh}, *c.aliases.Load())
		if strings.Contains(fmt.Sprint(notes), "use api.shop.meshkv") != (status == client.CheckPassing) {
			t.Errorf("beside a %s replica, an unhealthy one has the notes %q", status, notes)
		}
	}
}

func TestOwnNamesAreNotForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, shop, blog := testResolver()
		expect := func(want string, running ...Container) {
			t.Helper()
			c.register(running...)
			got := []string{c.resolve(t.Context(), "db", shop(9)), c.resolve(t.Context(), "db.shop", shop(9)), c.resolve(t.Context(), "db", blog(9)), c.resolve(t.Context(), "nas", shop(9))}
			if strings.Join(got, ",") != want {
				t.Errorf("got %q, want %s", got, want)
			}
		}
		expect("db,db,,", Container{Name: "db", Network: "shop", Addr: shop(2)})
		expect("NXDOMAIN,,,")
		time.Sleep(ownNameRetention)
		expect(",,,")
	})
	for name, want := range map[string]bool{"db.shop": true, "nas.lan": true, "db.backend": false} {
		if mayBePublic(name) != want {
			t.Errorf("mayBePublic(%s) = %v", name, !want)
		}
	}
}

// With --dns-containers-first, only generated names yield to public ones.
func TestChosenAliasIsNotGenerated(t *testing.T) {
	c, _, shop, blog := testResolver()
	c.register(
		Container{Name: "db", Network: "shop", Addr: shop(2)}, Container{Name: "web", Network: "shop", Addr: shop(3)},
		Container{Name: "proxy", Aliases: []string{"web.shop"}, Network: "shop", Addr: shop(4)},
		Container{Name: "other", Aliases: []string{"db.shop"}, Network: "blog", Addr: blog(2)})
	for name, want := range map[string]bool{"db.shop": true, "web.shop": false} {
		if got := c.generated(name, shop(2)); got != want {
			t.Errorf("generated(%s) = %v, want %v", name, got, want)
		}
	}
	if got := c.aliased("web.shop", shop(2)); len(got) != 1 || got[0].Service.Address != shop(4).String() {
		t.Errorf("web.shop is %v, want only the container with that alias", got)
	}
}

func TestInternalNetworksOfTheEngine(t *testing.T) {
	c, _, shop, _ := testResolver()
	h := c.askers.self()
	h.Policy.Internal = []string{"shop"}
	c.askers.self = func() Host { return h }
	c.register()
	closed, open := netip.MustParseAddr("172.18.0.2"), netip.MustParseAddr("172.17.0.2")
	c.askers.noteAttached([]Attachment{{Addr: shop(2), Others: []netip.Addr{closed}}, {Addr: shop(3), Others: []netip.Addr{open}}})
	if !c.exclusive("example.com", shop(2)) {
		t.Error("a query is forwarded before the engine has listed its networks")
	}
	c.askers.setInternalSubnets([]netip.Prefix{netip.MustParsePrefix("172.18.0.0/16")})
	for from, want := range map[netip.Addr]bool{shop(2): false, closed: false, closed.Next(): false, shop(3): true, open: true, open.Next(): true} {
		if forwarded := !c.exclusive("example.com", from); forwarded != want {
			t.Errorf("a query from %v is forwarded: %v, want %v", from, forwarded, want)
		}
	}
}
