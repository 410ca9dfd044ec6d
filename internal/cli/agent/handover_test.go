package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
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
			dir := t.TempDir()
			runBridged(t, false, func(t *testing.T, h *bridgedHost) {
				write := func(text string) {
					h.must(os.WriteFile(filepath.Join(dir, "web.hcl"), []byte(strings.ReplaceAll(text, "CONSUL", h.consul.Addr())), 0o644))
				}
				reload := func() error {
					_, _, err := h.agent.reloadServiceFiles([]string{dir})
					return err
				}
				restart := func() { h.stop(); h.start() }
				expect := func() {
					t.Helper()
					h.expect(10*time.Second, "web-1=passing")
					if got, _ := h.answers(); got != "10.9.0.1[primary v2]passing" {
						t.Fatalf("got %s", got)
					}
				}
				h.options.Settings.ServiceFiles = []string{dir}
				h.consul.OverrideTags("web-1", "primary", "v2")
				h.consul.SetNodeCheck("disk", client.CheckPassing)
				nodetest.Settle(5 * time.Second)

				write(c.file)
				if err := reload(); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("reload: got %v, want %q", err, c.want)
				}
				expect()
				for _, downtime := range []time.Duration{0, time.Minute} {
					h.stop()
					time.Sleep(downtime)
					h.start()
					nodetest.Settle(time.Second)
					expect()
					h.expectProblem(c.want)
				}

				h.consul.SetACL(fakeconsul.DenyAll) // as if Consul started later
				restart()
				h.consul.SetACL(fakeconsul.AllowAll)
				nodetest.Settle(3 * time.Second)
				expect()

				write(good)
				if slices.Contains([]string{"address", "check"}, name) {
					restart()
				} else {
					h.must(reload())
				}
				expect()
				h.expectProblem("")

				write(c.file)
				h.must(reload()) // after the move, the file alone decides
				restart()
				nodetest.Settle(time.Second)
				if _, bridged := h.answers(); bridged {
					t.Error("a restart has undone the move")
				}
				h.expectProblem("")
			})
		})
	}
}
