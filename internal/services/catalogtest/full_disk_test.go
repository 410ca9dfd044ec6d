package catalogtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

var (
	passingHour = []client.HealthCheck{{ID: "up", TTL: time.Hour, Status: client.CheckPassing}}
	transiently = &client.RegisterOptions{Transient: true}
)

// fill leaves no space on the disk of m, once that has all earlier changes.
func fill(m *nodetest.Machine) {
	nodetest.Settle(settled)
	m.Disk.SetFree(0)
}

// restartFull restarts m on its full disk.
func restartFull(t *testing.T, m *nodetest.Machine, crash bool) {
	if crash {
		m.Crash()
	} else {
		_ = m.Node.Stop(t.Context()) // may fail to save the latest writes
	}
	m.Start()
}

func TestRestartOnFullDiskRevivesNothing(t *testing.T) {
	t.Parallel()
	fail := func(t *testing.T, s client.ServiceCatalog) error {
		return s.UpdateCheck(t.Context(), "up", client.CheckCritical, "")
	}
	for name, test := range map[string]struct {
		checks    []client.HealthCheck
		transient bool
		change    func(*testing.T, client.ServiceCatalog) error
		want      string
	}{
		"check":           {passingHour, false, fail, "a1/web=critical"},
		"transient check": {passingHour, true, fail, "a1/web=critical"},
		"deregistration":  {nil, false, func(t *testing.T, s client.ServiceCatalog) error { return s.Deregister(t.Context(), "web") }, ""},
		"maintenance": {nil, false, func(t *testing.T, s client.ServiceCatalog) error {
			return s.SetMaintenance(t.Context(), "web", true, "")
		}, "a1/web=critical"},
		"no change": {passingHour, false, func(*testing.T, client.ServiceCatalog) error { return nil }, "a1/web=passing"},
	} {
		for stop, crash := range map[string]bool{"stop": false, "crash": true} {
			t.Run(name+"/"+stop, func(t *testing.T) {
				nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
					machines := c.Form(nodetest.Shape{Agents: 2})
					m, peer, web := machines[0], machines[1], client.Service{Name: "web", Checks: test.checks}
					must(t, m.Node.Services().Register(t.Context(), web, &client.RegisterOptions{Transient: test.transient}))
					fill(m)
					must(t, test.change(t, m.Node.Services()))
					await(t, peer, "web", test.want)
					c.Net.Isolate(m.Name()) // only the disk can tell the node what happened
					for range 2 {
						restartFull(t, m, crash)
						if test.transient {
							must(t, m.Node.Services().Register(t.Context(), web, transiently))
						}
						nodetest.Settle(time.Second)
					}
					c.Net.Heal()
					wantFirstAnswer(t, m, "web", test.want)
					nodetest.Settle(settled)
					await(t, peer, "web", test.want)
				})
			})
		}
	}
}

// The record of a deregistered instance must not return for the grace period after a short restart.
func TestDeregistrationOnFullDiskSurvivesShortRestart(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web"})
		must(t, m.Node.Services().Register(t.Context(), client.Service{Name: "other"}, transiently))
		fill(m)
		must(t, m.Node.Services().Deregister(t.Context(), "web"))
		restartFull(t, m, true)
		wantFirstAnswer(t, m, "web", "")
	})
}

func TestResultsCountAgainOnceTheDiskHasThem(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web", Checks: passingHour})
		fill(m)
		must(t, m.Node.Services().UpdateCheck(t.Context(), "up", client.CheckWarning, ""))
		nodetest.Settle(settled)
		m.Disk.SetFree(nodetest.DiskSize)
		nodetest.Settle(settled)
		m.Crash()
		m.Start()
		wantFirstAnswer(t, m, "web", "a1/web=warning")
	})
}

// A node that got its first service on a full disk could not create the file for its heartbeats.
func TestResultWithoutHeartbeatIsNotTrusted(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web", Checks: passingHour})
		m.Stop()
		must(t, os.Remove(filepath.Join(m.Disk.Dir, "services", "heartbeat")))
		m.Start()
		wantFirstAnswer(t, m, "web", "a1/web=critical")
	})
}

// A disk that is merely slow gets every result in the end.
func TestResultSurvivesRestartOnSlowDisk(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web", Checks: []client.HealthCheck{{ID: "up", TTL: time.Hour}}})
		nodetest.Settle(settled)
		m.Disk.SetDelay(1100 * time.Millisecond)
		must(t, m.Node.Services().UpdateCheck(t.Context(), "up", client.CheckPassing, ""))
		nodetest.Settle(time.Minute)
		m.Stop()
		m.Disk.SetDelay(0)
		m.Start()
		wantFirstAnswer(t, m, "web", "a1/web=passing")
	})
}

// A full copy-on-write disk can only empty the heartbeat.
func TestEmptyHeartbeatIsRevoked(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web"})
		fill(m)
		must(t, m.Node.Services().Deregister(t.Context(), "web"))
		m.Crash()
		must(t, os.Truncate(filepath.Join(m.Disk.Dir, "services", "heartbeat"), 0))
		m.Start()
		wantFirstAnswer(t, m, "web", "")
	})
}

func TestMaintenanceOnFullDisk(t *testing.T) {
	t.Parallel()
	web := client.Service{Name: "web"}
	for name, test := range map[string]struct {
		id     string
		define func(*testing.T, *nodetest.Machine)
	}{
		"stored service":   {"web", func(t *testing.T, m *nodetest.Machine) { register(t, m, web) }},
		"declared service": {"web", func(t *testing.T, m *nodetest.Machine) { declare(t, m, "web") }},
		"transient service": {"web", func(t *testing.T, m *nodetest.Machine) {
			must(t, m.Node.Services().Register(t.Context(), web, transiently))
		}},
		"held service": {"web", func(t *testing.T, m *nodetest.Machine) {
			_, err := m.Node.Hold(t.Context(), client.HoldEntry{Service: &web})
			must(t, err)
		}},
		"node": {"", func(t *testing.T, m *nodetest.Machine) { register(t, m, web) }},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				machines := c.Form(nodetest.Shape{Agents: 2})
				m, peer := machines[0], machines[1]
				define := func() { test.define(t, m) }
				warns := func() bool {
					st, err := m.Node.Status(t.Context())
					must(t, err)
					return slices.ContainsFunc(st.Problems(), func(p client.Problem) bool { return strings.Contains(p.Cause, "maintenance") })
				}
				set := func(on bool, want string) {
					t.Helper()
					must(t, m.Node.Services().SetMaintenance(t.Context(), test.id, on, "disk"))
					define() // an unchanged definition needs no space
					if took := await(t, peer, "web", want); took > 2*time.Second {
						t.Errorf("the peer followed after %v", took)
					}
					if warns() {
						t.Errorf("maintenance %t: the node warns that it is not on disk", on)
					}
				}
				define()
				fill(m)
				set(true, "a1/web=critical")
				set(false, "a1/web=passing")
				set(true, "a1/web=critical")

				for range 2 {
					restartFull(t, m, true) // a clean stop would end the hold
					define()
					wantFirstAnswer(t, m, "web", "a1/web=critical")
					nodetest.Settle(time.Minute)
				}
				set(false, "a1/web=passing")
				restartFull(t, m, true)
				define()
				wantFirstAnswer(t, m, "web", "a1/web=passing")
			})
		})
	}
}

// Version 0.5 ignores marks, so the real files must follow once there is space.
func TestMarkGivesWayToFile(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web"})
		must(t, m.Node.Services().SetMaintenance(t.Context(), "web", true, ""))
		fill(m)
		must(t, m.Node.Services().SetMaintenance(t.Context(), "", true, ""))
		restartFull(t, m, true)
		declare(t, m, "web") // it takes the drained registration over
		m.Disk.SetFree(nodetest.DiskSize)
		nodetest.Settle(settled)
		for pattern, want := range map[string]int{"*.drained": 0, "*.added": 1, "*.json": 1} {
			if got, _ := filepath.Glob(filepath.Join(m.Disk.Dir, "services", pattern)); len(got) != want {
				t.Errorf("got the files %v for %s, want %d", got, pattern, want)
			}
		}
	})
}
