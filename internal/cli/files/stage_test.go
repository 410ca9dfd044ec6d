//go:build linux || darwin

package files

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// probeService gives the host the service "web", whose HTTP check calls healthy once an hour.
func (h *host) probeService(healthy func() bool) {
	const addr = "127.0.0.1:8080"
	t := h.f.t
	listener, err := h.Host.ListenTCP(addr)
	must(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !healthy() {
			w.WriteHeader(http.StatusBadGateway)
		}
	})}}
	server.Start()
	t.Cleanup(server.Close)
	must(t, h.Node.Services().Register(t.Context(), client.Service{Name: "web", Checks: []client.HealthCheck{{HTTP: "http://" + addr, Interval: time.Hour}}}, nil))
	nodetest.Settle(5 * time.Second)
}

func TestOnlyHealthFromAfterTheReloadCounts(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		var restarting atomic.Bool
		h.probeService(func() bool { return h.serving()["verdict"] == "" && !restarting.Load() })
		f.push(h.Machine, v1)
		wantError(t, f.startPush(h.Machine, breaksService, "100%", watchWeb).wait(), "withdrawn at stage 1", "502")
		f.await(v1, h)

		job := f.startPush(h.Machine, v2, "100%", watchWeb)
		nodetest.Settle(3 * time.Second) // the old process still answers
		restarting.Store(true)
		nodetest.Settle(5 * time.Second)
		restarting.Store(false)
		must(t, job.wait())
	})
}

func TestDepartedHostsDoNotCount(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.hosts[1].kill()
		nodetest.Settle(time.Second)
		wantError(t, f.startPush(f.agents[0], v1, "1,100%", pushOptions{}).wait(), "unreachable: a2")
		must(t, f.agents[1].Node.Leave(t.Context()))
		nodetest.Settle(10 * time.Second)
		must(t, f.startPush(f.agents[0], v1, "1,100%", pushOptions{}).wait())
		f.wantStatus(`^a1 ok \n$`)
	})
}

func TestDrainedHostIsNoCanary(t *testing.T) {
	runFleet(t, 4, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.registerServices()
		must(t, f.agents[0].Node.Services().SetMaintenance(t.Context(), "", true, ""))
		nodetest.Settle(2 * time.Second)
		must(t, f.startPush(f.agents[3], v1, "1,100%", watchWeb).wait())
		f.await(v1, f.hosts...)
		wantError(t, f.startPush(f.agents[3], tree{"verdict": "fail reload"}, "1,100%", pushOptions{}).wait(), "stage 1: it failed on a2")

		job := f.startPush(f.agents[3], breaksService, "1,100%", watchWeb)
		nodetest.Settle(settleTime / 2)
		must(t, f.agents[1].Node.Services().SetMaintenance(t.Context(), "web", true, ""))
		nodetest.Settle(10 * time.Second) // a3 has taken over, and its failure must outlast its maintenance
		must(t, f.agents[2].Node.Services().SetMaintenance(t.Context(), "web", true, ""))
		wantError(t, job.wait(), "stage 1: it failed on a3")
		if got := f.everLoaded(breaksService); !slices.Equal(got, []string{"a2", "a3"}) {
			t.Errorf("the push reached %v", got)
		}
		f.await(v1, f.hosts...)
	})
}

func TestMinHosts(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		both := pushOptions{MinHosts: 2, Wait: time.Minute}
		must(t, f.startPush(f.agents[0], v1, "", both).wait())
		f.Net.Isolate("a1")
		wantError(t, f.startPush(f.agents[0], v2, "", both).wait(), "was released", "--min-hosts is 2")
		wantError(t, f.startPush(f.agents[0], v1, "", both).wait(), "nothing was published", "1 of the 2 hosts")
	})
}

// Virtual time has one clock, so the test writes the record of a pusher whose clock is two minutes behind.
func TestWrongClockIsNamed(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		p := &pusher{Store: f.store(f.agents[0])}
		p.Push = plan.Push{Format: plan.Format, ID: newID(), State: plan.Staged, Hosts: []string{"a1"}, LeaseEndMs: time.Now().Add(-Lease).UnixMilli()}
		must(t, p.putPush(t.Context(), p.Push))
		nodetest.Settle(time.Second)
		snap, err := p.Snapshot(t.Context())
		must(t, err)
		p.Push.LeaseEndMs = time.Now().Add(Lease).UnixMilli()
		wantError(t, p.describePending(t.Context(), snap.Hosts, time.Minute), "a1", "its clock is ahead")
	})
}

// runWithTTLCheck calls test with a host whose service "web" has a passing check with a TTL of three minutes.
func runWithTTLCheck(t *testing.T, test func(t *testing.T, f *fleet, m *nodetest.Machine)) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		check := client.HealthCheck{TTL: 3 * time.Minute, Status: client.CheckPassing}
		must(t, f.agents[0].Node.Services().Register(t.Context(), client.Service{Name: "web", Checks: []client.HealthCheck{check}}, nil))
		test(t, f, f.agents[0])
	})
}

func TestStageWaitsForATTLCheck(t *testing.T) {
	runWithTTLCheck(t, func(t *testing.T, f *fleet, m *nodetest.Machine) {
		push := func(files tree, status client.CheckStatus) error {
			job := f.startPush(m, files, "100%", watchWeb)
			nodetest.Settle(2 * time.Minute)
			must(t, m.Node.Services().UpdateCheck(t.Context(), "service:web", status, "late result"))
			return job.wait()
		}
		must(t, push(v1, client.CheckPassing))
		wantError(t, push(v2, client.CheckCritical), "it failed on a1", "late result")
		must(t, push(v1, client.CheckPassing))
		wantError(t, f.startPush(m, v2, "100%", watchWeb).wait(), "it failed on a1", "TTL")
	})
}

func TestOldPusherNeedsNoUpdateOfATTLCheck(t *testing.T) {
	runWithTTLCheck(t, func(t *testing.T, f *fleet, m *nodetest.Machine) {
		p := f.push(m, v1).Push
		p.ID, p.TimeMs, p.Service, p.HealthyMs = newID(), p.TimeMs+1, "web", 1000
		p.State, p.Hosts, p.LeaseEndMs = plan.Staged, []string{"a1"}, time.Now().Add(Lease).UnixMilli()
		must(t, f.store(m).putPush(t.Context(), p))
		nodetest.Settle(5 * time.Second)
		f.wantStatus("a1 ok .*the pusher runs version 0.5")
	})
}
