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
	for name, c := range map[string]struct{ file, want string }{
		"address":       {service(tags), `set its address to "10.9.0.1"`},
		"old tags":      {service(address + `tags = ["replica"]`), `set its tags to ["primary", "v2"]`},
		"tag override":  {service(address + tags + "enable_tag_override = true"), "remove enable_tag_override"},
		"check":         {service(address + tags + "check { " + fails + " }"), "SSL_CERT_FILE"},
		"unknown check": {service(address + tags + `check { id = "new", ` + fails + " }"), `"new" would change from passing to critical`},
		"node check":    {nodeCheck(fails) + service(address+tags+"check { "+passes+" }"), `"disk" would change from passing to critical`},
	} {
		t.Run(name, func(t *testing.T) {
			runMoving(t, func(t *testing.T, h movingHost) {
				write := func(text string) { h.writeFile(strings.ReplaceAll(text, "CONSUL", h.consul.Addr())) }
				expect := func() {
					t.Helper()
					h.expect(10*time.Second, "web-1=passing")
					if got, _ := h.answers(); got != "10.9.0.1[primary v2]passing" {
						t.Fatalf("got %s", got)
					}
				}
				h.consul.OverrideTags("web-1", "primary", "v2")
				h.consul.SetNodeCheck("disk", client.CheckPassing)
				nodetest.Settle(5 * time.Second)

				write(c.file)
				if err := h.reload(); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("reload: got %v, want %q", err, c.want)
				}
				expect()

				write(good)
				h.must(h.reload())
				expect()

				write(c.file)
				h.must(h.reload()) // after the move, the file alone decides
				h.stop()
				h.start()
				nodetest.Settle(time.Second)
				if _, bridged := h.answers(); bridged {
					t.Error("a restart has undone the move")
				}
				h.expectProblem("")
			})
		})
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
	h.stop()
	h.consul.SetACL(fakeconsul.DenyAll)
	h.writeFile(file)
	time.Sleep(time.Minute)
	h.start()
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
