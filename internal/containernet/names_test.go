package containernet

import (
	"fmt"
	"maps"
	"net/netip"
	"testing"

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
