package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/fakeconsul"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A bridgedHost runs an agent beside a fake Consul agent, which has the passing instance web-1.
type bridgedHost struct {
	t       *testing.T
	options Options
	consul  *fakeconsul.Agent
	agent   *Agent
	stop    func()
}

func runBridged(t *testing.T, export bool, test func(t *testing.T, h *bridgedHost)) {
	t.Parallel()
	dir := t.TempDir()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		o, m := virtualOptions(c)
		l, err := m.Host.ListenTCP(m.Host.Addr(8500))
		if err != nil {
			t.Fatal(err)
		}
		h := &bridgedHost{t: t, options: o, consul: fakeconsul.Serve(l, "old-name", "10.9.0.1")}
		defer h.consul.Close()
		h.consul.Register("web", "web-1", 80)
		h.consul.SetCheck("web-1", client.CheckPassing, "OK")
		s := &h.options.Settings
		s.Durability, s.DataDir, s.ConsulBridge = "async", dir, BridgeSettings{Addr: h.consul.Addr(), Export: export}
		h.start()
		defer func() { h.stop() }()
		test(t, h)
	})
}

func (h *bridgedHost) start() {
	ctx, cancel := context.WithCancel(h.t.Context())
	a, err := Start(ctx, h.options)
	h.must(err)
	var running sync.WaitGroup
	running.Go(func() {
		if err := a.Run(ctx); err != nil {
			h.t.Error(err)
		}
	})
	h.agent, h.stop = a, func() { cancel(); running.Wait() }
}

func (h *bridgedHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *bridgedHost) catalog() client.ServiceCatalog { return h.agent.Node().Services() }

// query returns the instances as "ID=STATUS ...". It waits for a change if index is not 0.
func (h *bridgedHost) query(index uint64, wait time.Duration) (state string, next uint64) {
	h.t.Helper()
	r, err := h.catalog().Instances(h.t.Context(), &client.ServiceQuery{Index: index, Wait: wait})
	h.must(err)
	var all []string
	for _, in := range r.Instances {
		all = append(all, fmt.Sprintf("%s=%s", in.Service.ID, in.Status))
	}
	return strings.Join(all, " "), r.Index
}

// expect checks every state that the catalog has from now until the end of the period.
func (h *bridgedHost) expect(period time.Duration, want ...string) {
	h.t.Helper()
	state, index := h.query(0, 0)
	got := []string{state}
	for end := time.Now().Add(period); time.Now().Before(end); got = append(got, state) {
		state, index = h.query(index, time.Until(end))
	}
	nodetest.Settle(0) // the bridge may poll at this instant, and must not see the test's next change yet
	state, _ = h.query(0, 0)
	if got = slices.Compact(append(got, state)); !slices.Equal(got, want) {
		h.t.Fatalf("got the states %q, want %q", got, want)
	}
}

func (h *bridgedHost) expectProblem(want string) {
	h.t.Helper()
	st, err := h.agent.Node().Status(h.t.Context())
	h.must(err)
	var got string
	for _, p := range st.Problems() {
		if p.Code == problem.ConsulBridge {
			got += p.Cause + "; " + p.Fix
		}
	}
	if !strings.Contains(got, want) || want == "" && got != "" {
		h.t.Errorf("got the problem %q, want %q", got, want)
	}
}

func TestBridgeFollowsConsul(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.expect(time.Second, "web-1=passing")
		h.consul.SetCheck("web-1", client.CheckWarning, "slow")
		h.expect(2*time.Second, "web-1=passing", "web-1=warning")
		h.consul.SetMaintenance("", true)
		h.expect(2*time.Second, "web-1=warning", "web-1=critical")
		h.consul.SetMaintenance("", false)
		h.consul.SetMaintenance("web-1", true)
		h.expect(5*time.Second, "web-1=critical")
		h.consul.Reload()
		h.expect(5*time.Second, "web-1=critical")
		local, err := h.catalog().Local(t.Context())
		h.must(err)
		if local.Instances[0].Host() != "10.9.0.1" {
			t.Errorf("got the address %s, want that of Consul's node", local.Instances[0].Host())
		}
		if err := h.catalog().Deregister(t.Context(), "web-1"); !errors.Is(err, client.ErrConflict) {
			t.Errorf("deregister a bridged instance: got %v", err)
		}
		h.consul.Deregister("web-1")
		h.expect(3*time.Second, "web-1=critical", "")
		h.expectProblem("")
		if h.consul.Writes() != 0 {
			t.Error("the bridge has written to Consul")
		}
	})
}

func TestBridgeWritesOnlyChanges(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		nodetest.Settle(5 * time.Second)
		_, before := h.query(0, 0)
		for i := range 40 {
			h.consul.SetCheck("web-1", client.CheckPassing, fmt.Sprint("result ", i))
			nodetest.Settle(time.Second)
		}
		if _, after := h.query(0, 0); after != before {
			t.Error("a new output has changed the catalog")
		}
	})
}

func TestBridgeCannotReadConsul(t *testing.T) {
	for name, c := range map[string]struct {
		fault             func(*fakeconsul.Agent)
		problem           string
		passing, critical time.Duration // bounds on the time until the instance is critical
	}{
		"stopped":       {(*fakeconsul.Agent).Close, "start the Consul agent", 8 * time.Second, 12 * time.Second},
		"hung":          {func(a *fakeconsul.Agent) { a.SetStall("") }, "start the Consul agent", 8 * time.Second, 15 * time.Second},
		"no leader":     {func(a *fakeconsul.Agent) { a.SetStall("/services") }, "cannot read", 110 * time.Second, 140 * time.Second},
		"unknown token": {func(a *fakeconsul.Agent) { a.SetACL(fakeconsul.DenyAll) }, "status 403", 8 * time.Second, 12 * time.Second},
		"hidden node":   {func(a *fakeconsul.Agent) { a.SetACL(fakeconsul.NoNodes) }, `may not read the node "old-name"`, 8 * time.Second, 42 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runBridged(t, false, func(t *testing.T, h *bridgedHost) {
				c.fault(h.consul)
				h.expect(c.passing, "web-1=passing")
				h.expect(c.critical-c.passing, "web-1=passing", "web-1=critical")
				h.expectProblem(c.problem)
			})
		})
	}
}

func TestBridgeReportsOtherDatacenter(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.stop()
		h.options.Settings.Datacenter = "prod"
		h.start()
		h.expectProblem(`its Consul agent has "dc1"`)
	})
}

func TestBridgeReportsOtherDNSSettings(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		for want, dns := range map[string]DNSSettings{"": {}, `its Consul agent has "consul"`: {Domain: "corp"}, "only_passing is false": {OnlyPassing: true}} {
			h.stop()
			dns.Addr = "127.0.0.1:8600"
			h.options.Settings.DNS = dns
			h.start()
			h.expectProblem(want)
		}
	})
}

func TestOnlyMaintenanceOfNodeOutlastsConsul(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*fakeconsul.Agent)
		want  []string
	}{
		"check":       {func(a *fakeconsul.Agent) { a.SetNodeCheck("disk", client.CheckCritical) }, []string{"own=critical web-1=critical", "own=passing web-1=critical"}},
		"maintenance": {func(a *fakeconsul.Agent) { a.SetMaintenance("", true) }, []string{"own=critical web-1=critical"}},
	} {
		t.Run(name, func(t *testing.T) {
			runBridged(t, false, func(t *testing.T, h *bridgedHost) {
				h.must(h.catalog().Register(t.Context(), client.Service{Name: "own"}, nil))
				c.fault(h.consul)
				nodetest.Settle(5 * time.Second)
				h.consul.Close()
				h.expect(time.Minute, c.want...)
			})
		})
	}
}

func TestRestartWithoutConsulDoesNotPassInstances(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.consul.SetNodeCheck("disk", client.CheckCritical)
		nodetest.Settle(5 * time.Second)
		h.consul.Close()
		h.stop()
		h.start()
		h.expect(time.Minute, "web-1=critical", "")
	})
}

func TestOwnNodeCheckReplacesBridgedOne(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.consul.SetNodeCheck("disk", client.CheckCritical)
		h.expect(5*time.Second, "web-1=passing", "web-1=critical")
		h.must(h.catalog().RegisterCheck(t.Context(), "", client.HealthCheck{ID: "disk", Name: "disk", TTL: time.Hour, Status: client.CheckPassing}, nil))
		time.Sleep(time.Second)
		h.expect(5*time.Second, "web-1=passing")
	})
}

func TestBridgeRecovers(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.consul.SetACL(fakeconsul.DenyAll)
		h.expect(time.Minute, "web-1=passing", "web-1=critical")
		h.consul.SetACL(fakeconsul.AllowAll)
		h.consul.Register("not/valid", "bad", 1)
		h.expect(2*time.Second, "web-1=critical", "web-1=passing")
		h.expectProblem(`the service ID "bad"`)
		h.consul.Deregister("bad")
		nodetest.Settle(3 * time.Second)
		h.expectProblem("")
	})
}

func TestRegistrationReplacesBridgedInstance(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		web := client.Service{Name: "web", ID: "web-1", Checks: []client.HealthCheck{{TTL: time.Hour}}}
		h.expect(time.Second, "web-1=passing")
		h.must(h.catalog().Register(t.Context(), web, nil))
		h.expect(3*time.Second, "web-1=passing")
		h.must(h.catalog().Deregister(t.Context(), "web-1"))
		h.expect(3*time.Second, "web-1=passing")

		h.consul.SetMaintenance("web-1", true)
		h.expect(2*time.Second, "web-1=passing", "web-1=critical")
		h.must(h.catalog().Register(t.Context(), web, nil))
		h.consul.Deregister("web-1")
		h.stop()
		h.start()
		h.expect(10*time.Second, "web-1=critical")
		h.must(h.catalog().SetMaintenance(t.Context(), "web-1", false, ""))
		h.expect(time.Second, "web-1=passing")
	})
}

func TestDrainedHostStaysDrainedAcrossRestart(t *testing.T) {
	runBridged(t, false, func(t *testing.T, h *bridgedHost) {
		h.consul.Deregister("web-1")
		h.consul.SetMaintenance("", true)
		h.must(h.catalog().Register(t.Context(), client.Service{Name: "db"}, nil))
		nodetest.Settle(5 * time.Second)
		h.stop()
		h.consul.Close()
		h.start()
		h.expect(time.Minute, "db=critical")
		if err := h.catalog().SetMaintenance(t.Context(), "", false, ""); !errors.Is(err, client.ErrConflict) {
			t.Errorf("end the maintenance at meshkv: got %v", err)
		}
		h.stop()
		h.options.Settings.ConsulBridge.Addr = ""
		h.start()
		h.expect(10*time.Second, "db=critical", "db=passing")
	})
}

func TestBridgeReportsPausedExport(t *testing.T) {
	runBridged(t, true, func(t *testing.T, h *bridgedHost) {
		h.consul.SetStall("/register")
		h.must(h.catalog().Register(t.Context(), client.Service{Name: "db"}, nil))
		nodetest.Settle(20 * time.Second)
		h.expectProblem("waits for a leader")
	})
}

func TestBridgeExportsCopies(t *testing.T) {
	runBridged(t, true, func(t *testing.T, h *bridgedHost) {
		expectCopy := func(after time.Duration, want string) {
			t.Helper()
			nodetest.Settle(after)
			if h.consul.Status("meshkv:db") != want {
				t.Fatalf("the copy is %q, want %q", h.consul.Status("meshkv:db"), want)
			}
		}
		h.consul.SetACL(fakeconsul.ReadOnly)
		h.must(h.catalog().Register(t.Context(), client.Service{Name: "db"}, nil))
		h.must(h.catalog().Register(t.Context(), client.Service{Name: "rds", Meta: map[string]string{"meshkv_export": "false"}}, nil))
		expectCopy(3*time.Second, "")
		h.expectProblem("write permission")
		h.consul.SetACL(fakeconsul.AllowAll)
		expectCopy(10*time.Second, "passing")
		expectCopy(time.Minute, "passing")
		if ids := h.consul.IDs("rds"); ids != nil {
			t.Errorf("got the copies %v", ids)
		}
		h.must(h.catalog().Deregister(t.Context(), "rds"))
		h.expect(time.Second, "db=passing web-1=passing")
		h.expectProblem("")
		if h.consul.Writes() > 8 || len(h.consul.IDs("web")) != 1 {
			t.Errorf("got %d writes, and the instances %v", h.consul.Writes(), h.consul.IDs("web"))
		}
		h.must(h.catalog().SetMaintenance(t.Context(), "db", true, ""))
		expectCopy(2*time.Second, "critical")

		h.consul.Register("db", "db", 0) // the application has moved back, and has left its registration behind
		expectCopy(2*time.Second, "")
		expectCopy(time.Minute, "")
		h.expectProblem("is critical only in meshkv")
		h.must(h.catalog().Deregister(t.Context(), "db"))
		h.expect(time.Minute, "db=passing web-1=passing")
		h.expectProblem("")
		if !slices.Equal(h.consul.IDs("db"), []string{"db"}) {
			t.Errorf("got the instances %v", h.consul.IDs("db"))
		}
	})
}
