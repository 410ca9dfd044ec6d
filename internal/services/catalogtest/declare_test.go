package catalogtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An exitScript exits with its value. A negative one runs until it is killed.
type exitScript int

func (s exitScript) Run(ctx context.Context) (int, string, error) {
	if s < 0 {
		<-ctx.Done()
		return 0, "", ctx.Err()
	}
	return int(s), "", nil
}

// declarations parses words of the forms SERVICE and SERVICE+CHECK. A check has a TTL, or if it
// is followed by =CODE, a script that exits with that code. The node's service ID is empty.
func declarations(t *testing.T, text string) *services.Declarations {
	t.Helper()
	ds := new(services.Declarations)
	for word := range strings.FieldsSeq(text) {
		id, rest, isCheck := strings.Cut(word, "+")
		if !isCheck {
			must(t, ds.AddService(word, client.Service{Name: id}, nil))
			continue
		}
		checkID, code, isScript := strings.Cut(rest, "=")
		check, script := client.HealthCheck{ID: checkID, TTL: time.Hour}, services.Script(nil)
		if isScript {
			var s exitScript
			fmt.Sscan(code, &s)
			check.TTL, script = 0, s
		}
		_, err := ds.AddCheck(word, id, check, script)
		must(t, err)
	}
	return ds
}

func declare(t *testing.T, m *nodetest.Machine, text string) {
	t.Helper()
	_, err := m.Node.DeclareServices(declarations(t, text))
	must(t, err)
}

// wantLocal compares the node's services, and its checks as SERVICE+CHECK:STATUS.
func wantLocal(t *testing.T, m *nodetest.Machine, want string) {
	t.Helper()
	nodetest.Settle(time.Millisecond)
	r, err := m.Node.Services().Local(t.Context())
	must(t, err)
	var got []string
	for _, i := range append([]client.ServiceInstance{{Checks: r.Nodes[0].Checks[1:]}}, r.Instances...) {
		got = append(got, i.Service.ID)
		for _, c := range i.Checks {
			got = append(got, fmt.Sprintf("%s+%s:%s", i.Service.ID, c.ID, c.Status))
		}
	}
	if got := strings.TrimSpace(strings.Join(got, " ")); got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
}

func TestDeclare(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m, ctx := c.Start(node.Config{Name: "a1"}), t.Context()
		catalog, ttl := m.Node.Services(), func(id string) client.HealthCheck { return client.HealthCheck{ID: id, TTL: time.Hour} }
		register(t, m, client.Service{Name: "api", Checks: []client.HealthCheck{ttl("own")}})
		declare(t, m, "db web +disk web+up db+ping api+extra")
		must(t, catalog.UpdateCheck(ctx, "up", client.CheckPassing, ""))
		must(t, catalog.RegisterCheck(ctx, "web", ttl("added"), nil))
		const before = "+disk:critical api api+own:critical api+extra:critical db db+ping:critical web web+up:passing web+added:critical"
		wantLocal(t, m, before)

		hold, err := m.Node.Hold(ctx, client.HoldEntry{Service: &client.Service{Name: "held"}})
		must(t, err)
		for text, want := range map[string]error{"a z+lost": client.ErrNotFound, "a z z+own": client.ErrConflict, "a held": client.ErrConflict} {
			_, err := m.Node.DeclareServices(declarations(t, text))
			wantError(t, text, err, want)
		}
		hold.Close()
		wantLocal(t, m, before)

		declare(t, m, "db web web+up web+ping db+disk")
		wantLocal(t, m, "api api+own:critical db db+disk:critical web web+up:passing web+ping:critical web+added:critical")
		must(t, catalog.Deregister(ctx, "db"))
		declare(t, m, "db")
		wantLocal(t, m, "api api+own:critical db")

		// A service that a client has registered again is no longer the file's.
		register(t, m, client.Service{Name: "db"})
		declare(t, m, "")
		wantLocal(t, m, "api api+own:critical db")
	})
}

// Version 0.3 registered the check service:web of these declarations as service:web:1.
func TestDeclaredCheckKeepsItsOldID(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m, ctx := c.Start(node.Config{Name: "a1"}), t.Context()
		declare(t, m, "web web+service:web:1 web+disk")
		must(t, m.Node.Services().UpdateCheck(ctx, "service:web:1", client.CheckPassing, ""))
		nodetest.Settle(settled)
		m.Restart()
		declare(t, m, "web web+service:web web+disk")
		wantLocal(t, m, "web web+service:web:passing web+disk:critical")

		catalog := m.Node.Services()
		must(t, catalog.UpdateCheck(ctx, "service:web:1", client.CheckWarning, ""))
		wantError(t, "another check with a number", catalog.UpdateCheck(ctx, "disk:1", client.CheckPassing, ""), client.ErrNotFound)
		wantLocal(t, m, "web web+service:web:warning web+disk:critical")
		must(t, catalog.DeregisterCheck(ctx, "service:web:1"))
		wantLocal(t, m, "web web+disk:critical")
	})
}

func TestReloadsLeaveUnchangedServicesAlone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Agents: 2})
		const unchanged = "web +disk=0 web+up web+script=0 "
		m := machines[0]
		declare(t, m, unchanged)
		must(t, m.Node.Services().UpdateCheck(t.Context(), "up", client.CheckPassing, ""))
		must(t, m.Node.Services().RegisterCheck(t.Context(), "", client.HealthCheck{ID: "added", TTL: 2 * time.Hour, Status: client.CheckPassing}, nil))
		expiry := time.Now().Add(time.Hour)
		nodetest.Settle(settled)
		woken := make(chan string, len(machines))
		for _, at := range machines {
			q := client.ServiceQuery{Service: "web"}
			r, err := at.Node.Services().Instances(t.Context(), &q)
			must(t, err)
			q.Index = r.Index
			go func() { woken <- describe(at.Node.Services().Instances(t.Context(), &q)) }()
		}
		for i := range 100 {
			changed, err := m.Node.DeclareServices(declarations(t, unchanged+fmt.Sprint("other", i/2)))
			if err != nil || changed != (i%2 == 0) {
				t.Fatalf("reload %d: changed is %v, error %v", i, changed, err)
			}
			if nodetest.Settle(100 * time.Millisecond); len(woken) > 0 {
				t.Fatalf("reload %d woke a query with %s", i, <-woken)
			}
		}
		machines[1].Stop()
		nodetest.Settle(time.Until(expiry) + time.Second) // a reload is no heartbeat
		await(t, m, "web", "a1/web=critical")
	})
}

func TestScriptChecks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a1"})
		declare(t, m, "s s+a=0 s+b=1 s+c=2 s+d=0")
		wantLocal(t, m, "s s+a:passing s+b:warning s+c:critical s+d:passing")
		declare(t, m, "s s+a=0 s+b=1 s+c=0 s+d=-1")
		wantLocal(t, m, "s s+a:passing s+b:warning s+c:passing s+d:passing")
		nodetest.Settle(31 * time.Second)
		wantLocal(t, m, "s s+a:passing s+b:warning s+c:passing s+d:critical")

		// A client can keep a script check, and replace it, but it is never stored.
		err := m.Node.Services().Register(t.Context(), client.Service{Name: "s", Checks: []client.HealthCheck{{ID: "b", TCP: m.Node.APIAddr()}}}, &client.RegisterOptions{KeepChecks: true})
		must(t, err)
		nodetest.Settle(time.Minute)
		wantLocal(t, m, "s s+b:passing s+a:passing s+c:passing s+d:critical")
		r, err := m.Node.Services().Local(t.Context())
		if err != nil || !slices.ContainsFunc(r.Instances[0].Checks, func(c client.CheckResult) bool { return c.Type == client.CheckTypeScript }) {
			t.Errorf("no check has the type script: %+v, %v", r, err)
		}
		m.Restart()
		nodetest.Settle(time.Second)
		wantLocal(t, m, "s s+b:passing")
	})
}
