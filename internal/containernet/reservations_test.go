package containernet

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// runOn replaces the records and the catalog with those of one host that runs the containers.
func (c *catalogCopy) runOn(legacy bool, containers ...Container) {
	h := hostWith(containers...)
	if legacy {
		h.Names = nil
	}
	var instances []client.ServiceInstance
	for _, container := range containers {
		instances = append(instances, client.ServiceInstance{Node: client.ServiceNode{Name: h.Name}, Service: container.service()})
	}
	c.askers.names.noteHosts(h)
	c.replace(client.ServiceResult{Instances: instances})
}

func TestRemovedNameIsReserved(t *testing.T) {
	for _, test := range []struct {
		network   string
		legacy    bool
		clashed   bool   // both containers have run at once
		recreated string // the answer to a caller that is newer than the removal
		note      string
	}{
		{"shop", false, true, "NXDOMAIN", "is gone, so until 2000-01-02T00:00:00Z the other db is hidden from new, web; if the service has moved, restart"},
		{"shop", true, true, "NXDOMAIN", "the other db is hidden from new, web"},
		{"", false, true, "other", "the other db is hidden from web; if the service has moved, recreate"},
		{"shop", false, false, "other", "the other db is hidden from web; if the service has moved, recreate"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, addr, shop, _ := testResolver()
			names := []string{"db"}
			if test.network != "" {
				addr, names = shop, append(names, "db.shop.meshkv")
			}
			own := Container{Name: "own", Project: "shop", Network: test.network, Addr: addr(2), Aliases: []string{"db"}}
			other := Container{Name: "other", Project: "wiki", Network: test.network, Addr: addr(3), Aliases: own.Aliases}
			local := []Container{
				{Name: "web", Project: "Shop", Network: test.network, Addr: addr(4), Created: time.Now()},
				{Name: "new", Project: "shop", Network: test.network, Addr: addr(5), Created: time.Now().Add(time.Second)},
			}
			c.askers.update(c.askers.generation(), local, true)
			r := Resolver{Dir: t.TempDir(), CacheDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
			stopped, stop := context.WithCancel(t.Context())
			stop()
			expect := func(when, old, recreated, note string) {
				t.Helper()
				for _, name := range names {
					if a, b := c.resolve(t.Context(), name, addr(4)), c.resolve(t.Context(), name, addr(5)); a != old || b != recreated {
						t.Errorf("%+v, %s: %s is %q and %q, want %s and %s", test, when, name, a, b, old, recreated)
					}
				}
				r.save(stopped, c.askers.self(), c)
				var saved storedOwnNames
				must(t, readJSON(filepath.Join(r.Dir, ownNamesFile), ownNamesFormat, &saved))
				notes := strings.Join(reservationNotes(local, newAliasIndex(c.cache.Load().Instances), saved.Reservations, Docker), "\n")
				if !strings.Contains(notes, note) || note == "" && notes != "" {
					t.Errorf("%+v, %s: got the notes %q, want %q", test, when, notes, note)
				}
			}
			if test.clashed {
				c.runOn(test.legacy, own, other)
			}
			c.runOn(test.legacy, own)
			c.runOn(test.legacy)
			c.runOn(test.legacy, other)
			expect("after the removal", "NXDOMAIN", test.recreated, test.note)
			if test.clashed {
				c.runOn(test.legacy, own, other)
			} else {
				c.runOn(test.legacy)
				c.runOn(test.legacy, own)
			}
			expect("after its return", "own", "own", "")
			c.runOn(test.legacy)
			c.runOn(test.legacy, other)
			time.Sleep(reservationTime - time.Second)
			c.runOn(test.legacy, other)
			expect("before the expiry", "NXDOMAIN", test.recreated, test.note)
			time.Sleep(time.Second)
			expect("after the expiry", "other", "other", "")
		})
	}
}

func TestJobsDoNotDisplaceReservations(t *testing.T) {
	c, _, shop, _ := testResolver()
	own := Container{Name: "own", Project: "shop", Network: "shop", Addr: shop(2), Aliases: []string{"db"}}
	other := Container{Name: "other", Project: "wiki", Network: "shop", Addr: shop(3), Aliases: own.Aliases}
	c.askers.update(c.askers.generation(), []Container{{Name: "web", Project: "shop", Network: "shop", Addr: shop(4)}}, true)
	c.register(own, other)
	c.register()
	jobs := Container{Name: "jobs", Project: "shop", Network: "shop", Addr: shop(5)}
	for i := range maxReservations {
		jobs.Aliases = append(jobs.Aliases, fmt.Sprint("job", i))
	}
	c.register(jobs)
	c.register()
	if n := len(c.index().claims); n > maxReservations {
		t.Errorf("%d names are reserved", n)
	}
	c.register(other)
	if got := c.resolve(t.Context(), "db", shop(4)); got != "NXDOMAIN" {
		t.Errorf("db is %q", got)
	}
}

func TestNameOfJobIsNotContested(t *testing.T) {
	c, shared, shop, _ := testResolver()
	job := Container{Name: "job", Project: "shop", Addr: shared(2), Aliases: []string{"job"}}
	named := job
	named.Network, named.Addr = "shop", shop(2)
	c.register(job, named)
	c.register()
	if got := c.askers.names.contested(); len(got) > 0 {
		t.Errorf("got %+v, want none", got)
	}
}
