package catalogtest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// settled is long enough for the nodes of a new cluster to trust their failure detectors.
const settled = 12 * time.Second

func register(t *testing.T, m *nodetest.Machine, s client.Service) {
	t.Helper()
	if err := m.Node.Services().Register(t.Context(), s, nil); err != nil {
		t.Fatalf("register %s at %s: %v", s.Name, m.Name(), err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

// describe returns the instances as "NODE/ID=STATUS ...", or the error.
func describe(r client.ServiceResult, err error) string {
	if err != nil {
		return err.Error()
	}
	var all []string
	for _, i := range r.Instances {
		all = append(all, fmt.Sprintf("%s/%s=%s", i.Node.Name, i.Service.ID, i.Status))
	}
	return strings.Join(all, " ")
}

func instances(t *testing.T, m *nodetest.Machine, service string) string {
	return describe(m.Node.Services().Instances(t.Context(), &client.ServiceQuery{Service: service}))
}

func await(t *testing.T, m *nodetest.Machine, service, want string) time.Duration {
	t.Helper()
	return nodetest.AwaitNil(t, func() error {
		if got := instances(t, m, service); got != want {
			return fmt.Errorf("service %s at %s: got %q, want %q", service, m.Name(), got, want)
		}
		return nil
	})
}

// follow records every state of a service that a blocking query sees from now on.
func follow(t *testing.T, m *nodetest.Machine, service string) (states func() []string) {
	var seen atomic.Pointer[[]string]
	seen.Store(new([]string))
	catalog := m.Node.Services()
	go func() {
		for q := (client.ServiceQuery{Service: service}); ; {
			r, err := catalog.Instances(t.Context(), &q)
			if err != nil {
				return
			}
			all := *seen.Load()
			if state := describe(r, nil); len(all) == 0 || all[len(all)-1] != state {
				all = append(all, state)
			}
			seen.Store(&all)
			q.Index = r.Index
		}
	}()
	nodetest.Settle(time.Second)
	return func() []string { return *seen.Load() }
}

func wantStates(t *testing.T, got []string, want ...string) {
	t.Helper()
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		t.Errorf("got the states %q, want %q", got, want)
	}
}

// replica returns the status of the machine's replica of the catalog, or nil.
func replica(t *testing.T, m *nodetest.Machine) *client.KeyspaceStatus {
	st, err := m.Node.Status(t.Context())
	must(t, err)
	for _, k := range st.Keyspaces {
		if k.Name == client.ServicesKeyspace {
			return &k
		}
	}
	return nil
}

func TestChecksReplicateOnlyChangesOfStatus(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 2})
		ln, err := m[0].Host.ListenTCP("127.0.0.1:8080")
		must(t, err)
		var code, requests atomic.Int64
		code.Store(http.StatusOK)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(int(code.Load()))
			fmt.Fprint(w, requests.Add(1), strings.Repeat("x", 10_000))
		})}
		go server.Serve(ln)
		defer server.Close()

		catalog := m[0].Client(nil).Services()
		must(t, catalog.Register(t.Context(), client.Service{Name: "Web", Checks: []client.HealthCheck{
			{HTTP: "http://" + ln.Addr().String() + "/?secret", Interval: time.Second},
			{TCP: ln.Addr().String(), Interval: time.Second, DeregisterCriticalAfter: time.Minute},
			{ID: "ttl", TTL: 5 * time.Second},
		}}, nil))
		await(t, m[1], "web", "a1/Web=critical")
		pass := func(times int) {
			for i := range times {
				must(t, catalog.UpdateCheck(t.Context(), "ttl", client.CheckPassing, fmt.Sprint(i)))
				nodetest.Settle(time.Second)
			}
		}
		pass(2)
		await(t, m[1], "WEB", "a1/Web=passing")
		writes := replica(t, m[0]).OpsIssued
		pass(20)
		if got := replica(t, m[0]).OpsIssued; got != writes || requests.Load() < 20 {
			t.Errorf("%d writes during %d probes with an unchanged status", got-writes, requests.Load())
		}
		local, err := catalog.Local(t.Context())
		must(t, err)
		if checks := local.Instances[0].Checks; checks[2].Output != "19" || len(checks[0].Output) != 4096 {
			t.Errorf("the local outputs are %q and %d bytes", checks[2].Output, len(checks[0].Output))
		}

		code.Store(http.StatusTooManyRequests)
		await(t, m[1], "web", "a1/Web=warning")
		await(t, m[1], "web", "a1/Web=critical") // the TTL expires
		server.Close()
		nodetest.Settle(2 * time.Second)
		if r, _ := m[1].Node.Services().Instances(t.Context(), nil); strings.Contains(fmt.Sprint(r.Instances), "secret") {
			t.Errorf("the URL of a check was replicated: %v", r.Instances)
		}
		if took := await(t, m[1], "web", ""); took < 55*time.Second {
			t.Errorf("the service was deregistered after %v", took)
		}
		m[0].Restart()
		nodetest.Settle(settled)
		await(t, m[0], "web", "")
	})
}

func TestRestartKeepsServicesAndTheirStatus(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 3})
		catalog := m[0].Node.Services()
		register(t, m[0], client.Service{Name: "web", ID: "a/b:c", Checks: []client.HealthCheck{{TTL: time.Hour}}})
		must(t, catalog.UpdateCheck(t.Context(), "service:a/b:c", client.CheckPassing, ""))
		must(t, catalog.Register(t.Context(), client.Service{Name: "file"}, &client.RegisterOptions{Transient: true}))
		register(t, m[0], client.Service{Name: "db"})
		must(t, catalog.SetMaintenance(t.Context(), "db", true, "upgrade"))
		await(t, m[1], "web", "a1/a/b:c=passing")
		states := follow(t, m[1], "web")
		m[0].Crash()
		m[0].Start()
		await(t, m[1], "file", "")
		await(t, m[1], "db", "a1/db=critical")
		wantStates(t, states(), "a1/a/b:c=passing")

		must(t, m[0].Node.Services().RegisterCheck(t.Context(), "", client.HealthCheck{Name: "disk", TTL: time.Hour, Status: client.CheckWarning}, nil))
		await(t, m[1], "web", "a1/a/b:c=warning")

		m[0].Crash()
		m[0].Disk.Wipe()
		m[0].Config.Join = []string{m[1].Node.MeshAddr()}
		m[0].Start()
		nodetest.Await(t, "the keys of the wiped node are deleted", func() bool { return replica(t, m[2]).Keys == 0 })
	})
}

func TestNodeHealthAndDeparture(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4})
		for _, m := range m {
			register(t, m, client.Service{Name: "web"})
		}
		nodetest.Settle(settled)
		m[0].Crash()
		await(t, m[1], "web", "a1/web=critical a2/web=passing a3/web=passing a4/web=passing")
		must(t, m[3].Node.Leave(t.Context()))
		must(t, m[2].Node.ForceLeave(t.Context(), "a1"))
		await(t, m[1], "web", "a2/web=passing a3/web=passing")
		nodetest.Await(t, "the keys of the two nodes are deleted", func() bool { return replica(t, m[2]).Keys == 2 })

		m[0].Start() // it was not gone after all
		await(t, m[1], "web", "a1/web=passing a2/web=passing a3/web=passing")
	})
}

func TestLastNodeAfterReapingTheOthers(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		last := c.Start(node.Config{Name: "a1", ReapAfter: time.Minute})
		dead := c.Start(node.Config{Name: "a2", Join: []string{last.JoinAddr(false)}})
		register(t, last, client.Service{Name: "web"})
		register(t, dead, client.Service{Name: "web"})
		register(t, dead, client.Service{Name: "db"})
		nodetest.Settle(settled)
		dead.Crash()
		await(t, last, "web", "a1/web=passing a2/web=critical")
		states := follow(t, last, "web")
		nodetest.Settle(2 * time.Minute)
		wantStates(t, states(), "a1/web=passing a2/web=critical")

		must(t, last.Node.ForceLeave(t.Context(), "a2"))
		await(t, last, "db", "")
		nodetest.Settle(time.Minute)
		if got := instances(t, last, "db"); got != "" {
			t.Errorf("a minute after the removal: got %q", got)
		}
	})
}

func TestCutOffNodeKeepsItsTargets(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4})
		for _, m := range m[1:] {
			register(t, m, client.Service{Name: "web"})
		}
		register(t, m[0], client.Service{Name: "db", Tags: []string{"replica"}})
		register(t, m[1], client.Service{Name: "db", Tags: []string{"replica"}})
		register(t, m[2], client.Service{Name: "db", Tags: []string{"primary"}})
		nodetest.Settle(settled)
		m[3].Crash()
		const before = "a2/web=passing a3/web=passing a4/web=critical"
		await(t, m[0], "web", before)
		states := follow(t, m[0], "web")

		c.Net.Isolate("a1")
		nodetest.Settle(time.Minute)
		await(t, m[0], "db", "a1/db=passing a2/db=critical a3/db=passing")
		await(t, m[1], "db", "a1/db=critical a2/db=passing a3/db=passing")
		register(t, m[0], client.Service{Name: "new"})
		await(t, m[0], "new", "a1/new=passing")

		c.Net.Heal()
		await(t, m[1], "new", "a1/new=passing")
		await(t, m[0], "db", "a1/db=passing a2/db=passing a3/db=passing")
		nodetest.Settle(settled)
		wantStates(t, states(), before)

		c.Net.Isolate("a1")
		m[0].Restart()
		for range 10 {
			got := instances(t, m[0], "web")
			if !strings.HasPrefix(got, "a2/web=passing a3/web=passing") && !strings.HasPrefix(got, "joining") {
				t.Fatalf("after a restart without contact: got %q", got)
			}
			nodetest.Settle(3 * time.Second)
		}
	})
}

// Short cuts end between the timeouts of the failure detector and those of the links.
func TestShortAndPartialCutsDropNoTarget(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4})
		for _, m := range m[1:] {
			register(t, m, client.Service{Name: "web"})
		}
		nodetest.Settle(settled)
		states := follow(t, m[0], "web")
		cut := func(what string, d time.Duration, routes ...testnet.Route) {
			for _, r := range routes {
				c.Net.Block(r)
			}
			nodetest.Settle(d)
			c.Net.Heal()
			nodetest.Settle(30 * time.Second)
			if got := states(); len(got) != 1 {
				t.Fatalf("%s blocked for %v: got the states %q", what, d, got)
			}
		}
		for d := 3 * time.Second; d <= 8*time.Second; d += time.Second {
			cut("everything", d, testnet.Route{From: "a1"}, testnet.Route{To: "a1"})
		}
		cut("UDP", time.Minute, testnet.Route{From: "a1", Traffic: testnet.Packets}, testnet.Route{To: "a1", Traffic: testnet.Packets})
		cut("incoming traffic", time.Minute, testnet.Route{To: "a1"})
		cut("outgoing traffic", time.Minute, testnet.Route{From: "a1"})
	})
}

// A node whose links have survived a cut distrusts its failure detector for settleTime, like
// a node that has had to link again.
func TestCutShorterThanLinkTimeoutDropsNoTarget(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4})
		for _, m := range m[1:] {
			register(t, m, client.Service{Name: "web"})
		}
		nodetest.Settle(settled)
		states := follow(t, m[0], "web")
		c.Net.Isolate("a1")
		var failed string
		nodetest.Await(t, "a1 counts a member as failed", func() bool {
			members, err := m[0].Node.Members(t.Context())
			must(t, err)
			for _, member := range members {
				if member.Status == client.MemberFailed {
					failed = member.Name
				}
			}
			return failed != ""
		})
		c.Net.Heal()
		c.Net.Isolate(failed) // this member is the last to return
		nodetest.Settle(3 * time.Second)
		c.Net.Heal()
		wantStates(t, states(), "a2/web=passing a3/web=passing a4/web=passing")
	})
}

// A node that has had no contact with a failed member since it started learns that member's
// version from the member directory.
func TestFirstUseAfterRestartWithFailedMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 3})
		nodetest.Settle(settled)
		for _, m := range m {
			m.Crash()
		}
		m[0].Start()
		m[1].Start()
		nodetest.Settle(time.Minute)
		register(t, m[0], client.Service{Name: "web"})
		await(t, m[1], "web", "a1/web=passing")
	})
}

func TestFirstUseWhileAMemberIsDown(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Agents: 2})
		nodetest.Settle(settled)
		m[0].Crash()
		nodetest.Settle(settled)
		register(t, m[1], client.Service{Name: "web"})
		await(t, m[1], "web", "a1/web=passing")
		await(t, m[2], "web", "a1/web=passing")
	})
}

func TestUnsyncedNodeNeverAnswersWithAnEmptyList(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		first := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, first, client.Service{Name: "web"})
		late := c.NewMachine(node.Config{Name: "late", Join: []string{first.Node.MeshAddr()}})
		c.Net.Isolate("late")
		late.Start()
		for i := range 10 {
			if i == 5 {
				register(t, late, client.Service{Name: "db"})
			}
			_, err := late.Node.Services().Names(t.Context(), nil)
			wantError(t, "a query", err, client.ErrJoining)
			_, err = late.Node.API().ServiceLookup().Instances("web")
			wantError(t, "a lookup", err, client.ErrJoining)
			nodetest.Settle(5 * time.Second)
		}
		c.Net.Heal()
		nodetest.Await(t, "the node answers", func() bool { return !strings.HasPrefix(instances(t, late, "web"), "joining") })
		if got := instances(t, late, "web"); got != "a1/web=passing" {
			t.Errorf("the first answer is %q", got)
		}
		await(t, first, "db", "late/db=passing")
	})
}

func TestKeyspaceIsCreatedAndJoinedOnFirstUse(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4, Configure: func(cfg *node.Config) {
			if cfg.Name != "a1" {
				cfg.Keyspaces = []string{"other"}
			}
		}})
		await(t, m[0], "web", "")
		await(t, m[1], "web", "")
		if replica(t, m[0]) != nil {
			t.Error("a query created the keyspace")
		}
		register(t, m[0], client.Service{Name: "web"})
		await(t, m[1], "web", "a1/web=passing")
		if got := instances(t, m[2], "web"); got != "a1/web=passing" {
			t.Errorf("the first query at a node without a replica: got %q", got)
		}
		if replica(t, m[3]) != nil {
			t.Error("a node that does not use the catalog replicates it")
		}

		ks, err := m[0].Node.Keyspace(t.Context(), client.ServicesKeyspace)
		must(t, err)
		_, err = ks.Put(t.Context(), "web/a1/web", nil, nil)
		wantError(t, "a direct write", err, client.ErrDenied)
		wantError(t, "removing the keyspace", m[0].Node.RemoveKeyspace(t.Context(), client.ServicesKeyspace), client.ErrDenied)
		if all, _ := m[0].Node.Keyspaces(t.Context()); strings.Contains(fmt.Sprint(all), client.ServicesKeyspace) {
			t.Errorf("the keyspace is listed, so backups would include it: %v", all)
		}
	})
}

func TestPermissionsFilterResults(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		grant := func(name string, change client.AccessChange) string {
			reply, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpChangeAccess, Key: name, Access: &change})
			must(t, err)
			return reply.Document.(client.Access).Token
		}
		web := []string{"_services/web/"}
		catalog := m.Client(&client.DialOptions{AccessToken: grant("web", client.AccessChange{Read: web, Write: web, Token: true})}).Services()
		register(t, m, client.Service{Name: "web2", Checks: []client.HealthCheck{{TTL: time.Hour}}})
		must(t, catalog.Register(t.Context(), client.Service{Name: "WEB"}, nil))
		if got := describe(catalog.Instances(t.Context(), nil)); got != "s1/WEB=passing" {
			t.Errorf("all instances: got %q", got)
		}
		if r, err := catalog.Names(t.Context(), nil); err != nil || len(r.Services) != 1 {
			t.Errorf("names: got %v, %v", r.Services, err)
		}
		_, err := catalog.Instances(t.Context(), &client.ServiceQuery{Service: "web2"})
		wantError(t, "a query for another service", err, client.ErrDenied)
		wantError(t, "replacing another service", catalog.Register(t.Context(), client.Service{Name: "web", ID: "web2"}, nil), client.ErrDenied)
		wantError(t, "deregistering it", catalog.Deregister(t.Context(), "web2"), client.ErrDenied)
		wantError(t, "updating its check", catalog.UpdateCheck(t.Context(), "service:web2", client.CheckPassing, ""), client.ErrDenied)
		wantError(t, "maintenance of the node", catalog.SetMaintenance(t.Context(), "", true, ""), client.ErrDenied)

		// A check does not get the permissions of local processes.
		grant("local", client.AccessChange{Read: []string{"*"}})
		url := "http://" + m.Node.APIAddr() + "/v1/members"
		resp, err := m.HTTPClient().Get(url)
		must(t, err)
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		must(t, catalog.Register(t.Context(), client.Service{Name: "web", ID: "WEB", Checks: []client.HealthCheck{{HTTP: url}}}, nil))
		nodetest.Settle(time.Second)
		local, err := catalog.Local(t.Context())
		must(t, err)
		if output := local.Instances[0].Checks[0].Output; resp.StatusCode != http.StatusOK || !strings.Contains(output, "403") {
			t.Errorf("a local process got %d, and a check got %q", resp.StatusCode, output)
		}
	})
}
