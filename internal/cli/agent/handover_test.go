package agent

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge"
	"github.com/meshkv/meshkv/internal/testutil/fakeconsul"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// answers returns what clients get for web-1, and whether it comes from the bridge.
func (h *bridgedHost) answers() (text string, bridged bool) {
	h.t.Helper()
	r, err := h.catalog().Instances(h.t.Context(), &client.ServiceQuery{Service: "web"})
	h.must(err)
	if len(r.Instances) != 1 {
		h.t.Fatalf("got the instances %v", r.Instances)
	}
	in := &r.Instances[0]
	return fmt.Sprint(in.Host(), in.Service.Tags, in.Status), consulbridge.IsBridged(in)
}

// reload applies the service files as "meshkv reload" does.
func (h movingHost) reload() error {
	_, _, err := h.options.Config.reloadServices([]string{h.dir})
	return err
}

func TestMoveOfServiceFileKeepsTheAnswers(t *testing.T) {
	const (
		web     = `service { name = "web", id = "web-1", port = 80, %s }`
		address = `address = "10.9.0.1", `
		tags    = `tags = ["primary", "v2"], `
		passes  = `tcp = "CONSUL", interval = "1s"`
		fails   = `http = "https://CONSUL/", interval = "1s"`
	)
	service := func(fields string) string { return fmt.Sprintf(web, fields) }
	nodeCheck := func(fields string) string { return `check { id = "disk", name = "disk", ` + fields + " }\n" }
	good := nodeCheck(passes) + service(address+tags+"check { "+passes+" }")
	cases := map[string]struct{ file, want string }{
		"address":       {service(tags), `set its address to "10.9.0.1"`},
		"old tags":      {service(address + `tags = ["replica"]`), `set its tags to ["primary", "v2"]`},
		"tag override":  {service(address + tags + "enable_tag_override = true"), "remove enable_tag_override"},
		"check":         {service(address + tags + "check { " + fails + " }"), "SSL_CERT_FILE"},
		"unknown check": {service(address + tags + `check { id = "new", ` + fails + " }"), `"new" would change from passing to critical`},
		"node check":    {nodeCheck(fails) + service(address+tags+"check { "+passes+" }"), `"disk" would change from passing to critical`},
	}
	for name, c := range cases {
		for _, by := range []string{"reload", "restart", "reboot"} {
			t.Run(name+"/"+by, func(t *testing.T) {
				runMoving(t, func(t *testing.T, h movingHost) {
					write := func(text string) { h.writeFile(strings.ReplaceAll(text, "CONSUL", h.consul.Addr())) }
					expect := func(wantBridged bool) {
						t.Helper()
						if got, _ := h.answers(); got != "10.9.0.1[primary v2]passing" {
							t.Fatalf("got %s", got)
						}
						h.expect(10*time.Second, "web-1=passing")
						if got, bridged := h.answers(); got != "10.9.0.1[primary v2]passing" || bridged != wantBridged {
							t.Fatalf("got %s later, and bridged is %t", got, bridged)
						}
					}
					h.consul.OverrideTags("web-1", "primary", "v2")
					h.consul.SetNodeCheck("disk", client.CheckPassing)
					nodetest.Settle(5 * time.Second)
					alsoRejectsService := name != "node check" || by == "reload" // only a reload applies all or nothing

					write(c.file)
					switch by {
					case "reload":
						if err := h.reload(); err == nil || !strings.Contains(err.Error(), c.want) {
							t.Fatalf("reload: got %v, want %q", err, c.want)
						}
					case "restart":
						h.restart()
					case "reboot":
						h.rebootWithoutConsul()
						h.startConsul()
					}
					expect(alsoRejectsService)
					h.expectProblem(c.want)

					h.restart()
					expect(name != "node check")
					h.rebootWithoutConsul()
					h.expectProblem(c.want)
					if name != "node check" {
						h.expect(time.Minute, "") // like any bridged instance
					}
					h.startConsul()
					expect(name != "node check")

					write(good)
					if by == "reload" {
						h.must(h.reload())
					} else {
						h.restart()
					}
					expect(false)
					h.expectProblem("")

					write(c.file) // after the move, the file alone decides
					if by == "reload" {
						h.must(h.reload())
					}
					h.restart()
					nodetest.Settle(5 * time.Second)
					if _, bridged := h.answers(); bridged {
						t.Error("a restart has undone the move")
					}
					h.expectProblem("")
				})
			})
		}
	}
}

// A movingHost has a data directory, bridges the passing instance web-1, and has no service file yet.
type movingHost struct {
	*bridgedHost
	machine *nodetest.Machine
	dir     string // of the service files
}

const movedWeb = `service { name = "web", id = "web-1", port = 80, address = "10.9.0.1", check { http = "http://APP/", interval = "10s", timeout = "1h" } }`

func runMoving(t *testing.T, test func(t *testing.T, h movingHost)) {
	dir, data := t.TempDir(), t.TempDir()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		o, m := virtualOptions(c)
		o.Config = newConfig("")
		h := movingHost{&bridgedHost{t: t, options: o}, m, dir}
		l, err := m.Host.ListenTCP(m.Host.Addr(8500))
		h.must(err)
		h.consul = fakeconsul.Serve(l, "old-name", "10.9.0.1")
		defer h.consul.Close()
		h.consul.Register("web", "web-1", 80)
		h.consul.SetCheck("web-1", client.CheckPassing, "OK")
		s := &h.options.Settings
		s.Durability, s.DataDir, s.ConsulBridge, s.ServiceFiles = "async", data, BridgeSettings{Addr: h.consul.Addr()}, []string{dir}
		h.start()
		defer func() { h.stop() }()
		nodetest.Settle(5 * time.Second)
		test(t, h)
	})
}

func (h movingHost) writeFile(text string) {
	h.must(os.WriteFile(filepath.Join(h.dir, "web.hcl"), []byte(strings.ReplaceAll(text, "APP", h.machine.Host.Addr(80))), 0o644))
}

// serveApp starts the application, which answers each check after a delay.
func (h movingHost) serveApp(delay time.Duration) (stop func()) {
	l, err := h.machine.Host.ListenTCP(h.machine.Host.Addr(80))
	h.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { wait.Sleep(r.Context(), delay) })}
	go server.Serve(l)
	return func() { server.Close() }
}

// reboot restarts the agent after a minute, with a service file and without access to Consul.
func (h movingHost) reboot(file string) {
	h.writeFile(file)
	h.rebootWithoutConsul()
}

func (h movingHost) rebootWithoutConsul() {
	h.stop()
	h.consul.SetACL(fakeconsul.DenyAll)
	time.Sleep(time.Minute)
	h.start()
}

// startConsul ends the outage of rebootWithoutConsul, and waits for the bridge.
func (h movingHost) startConsul() {
	nodetest.Settle(2 * time.Second)
	h.consul.SetACL(fakeconsul.AllowAll)
	nodetest.Settle(5 * time.Second)
}

func (h movingHost) restart() {
	h.stop()
	h.start()
}

// expectAnswers checks the results of answers after a few seconds.
func (h movingHost) expectAnswers(want string, wantBridged bool) {
	h.t.Helper()
	nodetest.Settle(5 * time.Second)
	if got, bridged := h.answers(); !strings.HasSuffix(got, want) || bridged != wantBridged {
		h.t.Fatalf("got %s and bridged=%t, want %s and bridged=%t", got, bridged, want, wantBridged)
	}
}

const webWithoutAddress = `service { name = "web", id = "web-1", port = 80 }`

func TestStartComparesOnceConsulsCheckPasses(t *testing.T) {
	for name, works := range map[string]bool{"same result": true, "fails only in meshkv": false} {
		t.Run(name, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				h.consul.SetCheck("web-1", client.CheckCritical, "not started")
				h.reboot(movedWeb)
				h.rebootWithoutConsul() // must not end the comparison
				h.startConsul()
				h.expect(time.Minute, "web-1=critical")
				h.expectProblem("")
				if works {
					defer h.serveApp(0)()
				}
				h.consul.SetCheck("web-1", client.CheckPassing, "OK")
				nodetest.Settle(10 * time.Second)
				h.expectAnswers("passing", !works)
			})
		})
	}
}

func TestStartDoesNotWaitForTrial(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(time.Minute)()
		h.writeFile(movedWeb)
		began := time.Now()
		h.restart()
		h.restart() // interrupts the trial
		if took := time.Since(began); took >= 30*time.Second {
			t.Errorf("two restarts took %v", took)
		}
		h.expectAnswers("passing", true)
		h.expect(time.Minute, "web-1=passing")
		h.expectAnswers("passing", false)
	})
}

func TestLateRejectionKeepsWhatClientsChanged(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.reboot(webWithoutAddress + "\n" + `service { name = "db" }`)
		h.must(h.catalog().Deregister(t.Context(), "db"))
		h.must(h.catalog().SetMaintenance(t.Context(), "web-1", true, "drained"))
		h.startConsul()
		h.expect(time.Minute, "web-1=critical")
		h.must(h.catalog().SetMaintenance(t.Context(), "web-1", false, ""))
		h.expectAnswers("10.9.0.1[]passing", true)
		h.expect(time.Second, "web-1=passing")
	})
}

func TestStartDeclaresServiceThatConsulLacks(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.writeFile(webWithoutAddress + "\n" + `service { name = "db" }`)
		h.restart()
		h.expect(time.Minute, "db=passing web-1=passing")
	})
}

func TestStartUsesAllFilesWithoutRecordOfHandovers(t *testing.T) {
	for _, cause := range []string{"run without bridge", "damaged record"} {
		t.Run(cause, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				h.writeFile(webWithoutAddress)
				h.restart()
				h.expectAnswers("10.9.0.1[]passing", true)
				s := &h.options.Settings
				if cause == "damaged record" {
					h.must(os.WriteFile(filepath.Join(s.DataDir, "services", "handovers"), []byte("{"), 0o600))
				} else {
					s.ConsulBridge.Addr = ""
					h.restart()
					h.expectAnswers("passing", false)
					s.ConsulBridge.Addr = h.consul.Addr()
				}
				h.restart()
				h.expectAnswers("passing", false)
				h.expectProblem("")
			})
		})
	}
}

func TestStartDeclaresFileOfLateApplication(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.reboot(movedWeb)
		nodetest.Settle(2 * time.Second)
		defer h.serveApp(0)()
		nodetest.Settle(time.Minute)
		h.expect(time.Second, "web-1=passing")
	})
}

func TestStartKeepsMovedInstanceDrained(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.consul.SetMaintenance("web-1", true)
		nodetest.Settle(5 * time.Second)
		defer h.serveApp(6 * time.Second)()
		began := time.Now()
		h.reboot(movedWeb)
		if took := time.Since(began) - time.Minute; took >= 6*time.Second {
			t.Errorf("the restart took %v", took)
		}
		nodetest.Settle(time.Minute)
		if got, _ := h.answers(); strings.HasSuffix(got, "passing") {
			t.Errorf("got %s", got)
		}
	})
}

func TestNodeCheckIgnoresResultFromBeforeOutage(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.consul.SetNodeCheck("disk", client.CheckPassing)
		nodetest.Settle(5 * time.Second)
		defer h.serveApp(20 * time.Second)()
		h.reboot(`check { id = "disk", name = "disk", http = "http://APP/", interval = "10s", timeout = "1m" }
			service { name = "web", id = "web-1", port = 80, address = "10.9.0.1" }`)
		nodetest.Settle(time.Second)
		if got, _ := h.answers(); !strings.HasSuffix(got, "critical") {
			t.Errorf("got %s before the first result", got)
		}
	})
}

func TestReloadRunsNoTrialAgainstOutdatedResults(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.consul.SetNodeCheck("disk", client.CheckPassing)
		nodetest.Settle(5 * time.Second)
		h.consul.Close()
		h.expect(time.Minute, "web-1=passing", "web-1=critical")
		h.writeFile(movedWeb + "\n" + `check { id = "disk", name = "disk", tcp = "APP", interval = "10s" }`)
		h.must(h.reload())
	})
}

func TestStopInterruptsTrial(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(time.Hour)()
		h.writeFile(movedWeb)
		result := make(chan error)
		go func() { result <- h.reload() }()
		nodetest.Settle(time.Second)
		began := time.Now()
		h.stop()
		if err := <-result; err == nil || time.Since(began) > time.Minute {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
		h.start()
	})
}

func TestRejectedServiceIsComparedAgain(t *testing.T) {
	for _, when := range []string{"periodically", "at a start"} {
		t.Run(when, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				h.writeFile(movedWeb)
				h.restart()
				h.expectAnswers("passing", true)
				h.expectProblem("would change from passing to critical")
				defer h.serveApp(0)()
				if when == "periodically" {
					h.expect(30*time.Second, "web-1=passing")
				} else {
					h.restart()
				}
				h.expectAnswers("passing", false)
				h.expectProblem("")
			})
		})
	}
}

func TestRejectedServiceMovesOnceConsulLacksIt(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.writeFile(webWithoutAddress)
		h.restart()
		h.expectAnswers("10.9.0.1[]passing", true)
		h.stop()
		h.consul.Deregister("web-1") // for only the first read of the next run, as during "consul reload"
		h.start()
		h.consul.Register("web", "web-1", 80)
		h.expectAnswers("10.9.0.1[]passing", true)

		h.consul.Deregister("web-1")
		h.expectAnswers("passing", false)
		h.expectProblem("")
	})
}

func TestConflictDelaysOnlyItsOwnService(t *testing.T) {
	for name, start := range map[string]func(movingHost){"with Consul": movingHost.restart, "without Consul": movingHost.rebootWithoutConsul} {
		t.Run(name, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				h.consul.Deregister("web-1")
				nodetest.Settle(5 * time.Second)
				taken := client.HealthCheck{ID: "taken", Name: "taken", TTL: time.Hour}
				h.must(h.catalog().Register(t.Context(), client.Service{Name: "old", Checks: []client.HealthCheck{taken}}, nil))
				h.writeFile(`service { name = "db" }` + "\n" + `service { name = "queue", check { id = "taken", ttl = "1h" } }`)
				start(h)
				h.expect(5*time.Second, "db=passing old=critical")
				h.expectProblem(`the check ID "taken" is already used`)

				h.must(h.catalog().Deregister(t.Context(), "old"))
				nodetest.Settle(35 * time.Second)
				h.expect(time.Second, "db=passing queue=critical")
			})
		})
	}
}

func TestReloadOutlastsFailedSave(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.writeFile(movedWeb)
		if h.reload() == nil {
			t.Fatal("the reload has accepted a failing check")
		}
		defer h.serveApp(0)()
		path := filepath.Join(h.options.Settings.DataDir, "services", "handovers")
		rejection, err := os.ReadFile(path)
		h.must(err)
		h.must(os.Remove(path))
		h.must(os.MkdirAll(filepath.Join(path, "obstacle"), 0o700))
		h.must(h.reload())
		h.must(os.RemoveAll(path))
		h.must(os.WriteFile(path, rejection, 0o600))

		nodetest.Settle(35 * time.Second)
		if text, _ := os.ReadFile(path); !strings.Contains(string(text), `"done"`) {
			t.Errorf("the agent has not retried the save: %s", text)
		}
		h.rebootWithoutConsul()
		nodetest.Settle(15 * time.Second)
		h.expectAnswers("passing", false)
	})
}

func TestFailedSaveRemovesOutdatedRejection(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.writeFile(movedWeb)
		if h.reload() == nil {
			t.Fatal("the reload has accepted a failing check")
		}
		defer h.serveApp(0)()
		h.must(os.MkdirAll(filepath.Join(h.options.Settings.DataDir, "services", "handovers.new", "obstacle"), 0o700))
		h.must(h.reload())
		h.rebootWithoutConsul()
		nodetest.Settle(15 * time.Second)
		h.expectAnswers("passing", false)
	})
}

func TestOutdatedTrialIsDiscarded(t *testing.T) {
	for _, event := range []string{"drain", "loss of Consul"} {
		t.Run(event, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				stopApp := h.serveApp(time.Hour)
				h.reboot(movedWeb)
				h.startConsul() // starts the trial
				if event == "drain" {
					h.must(h.catalog().SetMaintenance(t.Context(), "web-1", true, "drained"))
				} else {
					h.consul.SetACL(fakeconsul.DenyAll)
					nodetest.Settle(15 * time.Second)
				}
				stopApp() // fails the trial
				h.expectAnswers("critical", false)
			})
		})
	}
}

func TestLongWaitIsReported(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(0)()
		h.consul.SetCheck("web-1", client.CheckCritical, "fails only in Consul")
		h.writeFile(movedWeb)
		h.restart()
		nodetest.Settle(50 * time.Second)
		h.expectProblem("")
		nodetest.Settle(15 * time.Second)
		h.expectProblem(`the service "web-1" has waited for over a minute`)

		h.must(h.reload())
		h.expectProblem("")
		nodetest.Settle(10 * time.Second)
		h.expectAnswers("passing", false)
	})
}

func TestReloadDoesNotSkipProvisionalComparison(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.consul.SetCheck("web-1", client.CheckCritical, "not started")
		h.reboot(movedWeb)
		h.must(h.reload()) // without Consul
		h.startConsul()
		h.writeFile(webWithoutAddress)
		if err := h.reload(); err == nil || !strings.Contains(err.Error(), "set its address") {
			t.Errorf("reload without an address: got %v", err)
		}
		h.writeFile(movedWeb)
		h.must(h.reload()) // without a result to compare with
		h.expectAnswers("critical", false)

		h.consul.SetCheck("web-1", client.CheckPassing, "OK")
		h.expectAnswers("passing", true)
		h.expectProblem("would change from passing to critical")
	})
}

func TestServiceThatConsulDropsStaysDrained(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		h.writeFile(webWithoutAddress)
		h.restart()
		h.consul.SetMaintenance("web-1", true)
		h.expectAnswers("critical", true)
		h.consul.Deregister("web-1")
		h.expectAnswers("critical", false)
		h.restart()
		h.expectAnswers("critical", false)
		h.must(h.catalog().SetMaintenance(t.Context(), "web-1", false, ""))
		h.expectAnswers("passing", false)
	})
}

func TestRetryKeepsRejectionOfEditedFile(t *testing.T) {
	for _, retry := range []string{"fails", "succeeds"} {
		t.Run(retry, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				h.writeFile(movedWeb)
				h.restart()
				h.expectAnswers("passing", true)
				h.writeFile(webWithoutAddress)
				if h.reload() == nil {
					t.Fatal("the reload has accepted a change of the address")
				}
				if retry == "succeeds" {
					defer h.serveApp(0)()
				}
				nodetest.Settle(time.Minute)
				if retry == "succeeds" {
					h.restart()
					h.expectAnswers("10.9.0.1[]passing", true)
				}
				h.expectProblem("set its address")
			})
		})
	}
}

func TestRejectionOfDeregisteredServiceKeepsBridgedInstance(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		stopApp := h.serveApp(time.Hour)
		h.reboot(movedWeb)
		h.must(h.catalog().Deregister(t.Context(), "web-1"))
		h.startConsul() // starts the trial
		h.expectAnswers("passing", true)
		time.Sleep(300 * time.Millisecond)
		stopApp() // fails the trial
		nodetest.Settle(100 * time.Millisecond)
		h.answers()
		h.expectAnswers("passing", true)
	})
}

func TestReloadWithoutConsulKeepsRejection(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(0)()
		h.writeFile(webWithoutAddress)
		if h.reload() == nil {
			t.Fatal("the reload has accepted a change of the address")
		}
		h.rebootWithoutConsul()
		if err := h.reload(); err == nil || !strings.Contains(err.Error(), "start Consul") {
			t.Fatalf("the reload without Consul: got %v, want the earlier rejection", err)
		}
		h.writeFile(movedWeb)
		h.must(h.reload())
	})
}

func TestReloadWithoutConsulIsComparedLater(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(0)()
		h.rebootWithoutConsul()
		h.writeFile(webWithoutAddress)
		h.must(h.reload())
		h.startConsul()
		nodetest.Settle(time.Minute)
		h.expectAnswers("10.9.0.1[]passing", true)
		h.expectProblem("set its address")
	})
}

func TestFileThatMovedWithoutConsulCanBeEdited(t *testing.T) {
	runMoving(t, func(t *testing.T, h movingHost) {
		defer h.serveApp(0)()
		h.consul.SetACL(fakeconsul.DenyAll)
		nodetest.Settle(time.Minute)
		h.writeFile(movedWeb)
		h.must(h.reload())
		h.writeFile(webWithoutAddress)
		h.must(h.reload())
	})
}
