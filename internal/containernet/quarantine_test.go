package containernet

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func (h *testHost) quarantined() (addrs []netip.Addr) {
	h.runtime.with(func() { addrs = h.runtime.quarantined })
	return addrs
}

// expectClosed checks the addresses that the host's firewall closes after a pause.
func (h *testHost) expectClosed(pause time.Duration, want ...netip.Addr) {
	h.t.Helper()
	nodetest.Settle(pause)
	if got := h.quarantined(); !slices.Equal(got, want) {
		h.t.Errorf("%v are closed, want %v", got, want)
	}
}

func TestSwappedAddressesAreQuarantined(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		first := b.record().Gateway().Next()
		site, admin, db := Container{Name: "site", Addr: first}, Container{Name: "admin", Addr: first.Next()}, Container{Name: "db", Addr: first.Next().Next()}
		b.runtime.set(site, admin, db)
		a.awaitName("db", db.Addr)
		b.powerOff()
		site.Addr, admin.Addr = admin.Addr, site.Addr
		b.runtime.set(site, admin, db)
		b.runDaemon()
		b.expectClosed(5*time.Second, admin.Addr, site.Addr)
		b.expectClosed(time.Minute, admin.Addr, site.Addr)
		b.Start()
		a.awaitName("site", site.Addr)
		b.expectClosed(time.Second, admin.Addr, site.Addr) // proxies may still have the old answer
		b.expectClosed(quarantineGrace + repairInterval)
	})
}

func TestAddressIsClosedWhileItsNameCannotBeWithdrawn(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		addr := b.record().Gateway().Next()
		db, mail := Container{ID: "1", Name: "db", Addr: addr}, Container{ID: "2", Name: "mail", Addr: addr}
		b.runtime.set(db)
		a.awaitName("db", addr)
		b.Crash()
		expect := func(running []Container, want ...netip.Addr) {
			t.Helper()
			b.runtime.set(running...)
			b.expectClosed(2*quarantineDelay, want...)
		}
		expect([]Container{{ID: db.ID, Name: "renamed", Addr: addr}})
		expect(nil, addr) // before the engine reuses it
		expect([]Container{mail}, addr)
		expect([]Container{{ID: "3", Name: db.Name, Addr: addr}, {Name: "job", Addr: addr.Next()}})
		expect([]Container{db, {Name: "next job", Addr: addr.Next()}}) // no host knows the first job
		b.runtime.with(func() { b.runtime.down = true })
		expect([]Container{db})
		expect(nil, addr)
		expect([]Container{mail}, addr)
		b.runtime.with(func() { b.runtime.down = false })
		expect([]Container{mail}, addr)
		b.Start()
		a.awaitName("mail", addr)
		b.Crash() // within the grace period, so some hosts may know each name
		b.expectClosed(time.Minute, addr)
		expect([]Container{db}, addr)
		b.Start()
		a.awaitName("db", addr)
		b.expectClosed(quarantineGrace + repairInterval)
	})
}

func TestWorkingAgentNeedsNoQuarantine(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, a, b *testHost) {
		addr := b.record().Gateway().Next()
		b.runtime.with(func() { b.runtime.repairs = 0 })
		for _, name := range []string{"db", "mail", "db"} {
			b.runtime.set(Container{Name: name, Addr: addr})
			a.awaitName(name, addr)
			b.expectClosed(time.Second)
		}
		b.runtime.with(func() {
			if b.runtime.repairs > 0 {
				t.Errorf("the firewall was changed %d times", b.runtime.repairs)
			}
		})
	})
}

func TestRestartedReplicaStaysClosedWhileItStarts(t *testing.T) {
	var q quarantine
	now, web := time.Now(), Container{Name: "web", Addr: netip.MustParseAddr("10.42.0.2")}
	healthy := client.ServiceInstance{Service: web.service()}
	q.restore(map[netip.Addr]occupant{web.Addr: occupantOf(web)}, now)
	web.Starting = true
	q.noteRunning([]Container{web}, now)
	for _, test := range []struct {
		registered client.ServiceInstance
		grace      time.Duration
	}{{healthy, 0}, {client.ServiceInstance{Service: web.service()}, quarantineGrace}} {
		grace := q.noteRegistered(map[string]client.ServiceInstance{healthy.Service.ID: test.registered}, true, now)
		if grace != test.grace || len(q.closed(now)) != 1 {
			t.Errorf("with %v, %v are closed, and the grace period is %v", test.registered.Service.Meta, q.closed(now), grace)
		}
	}
}
