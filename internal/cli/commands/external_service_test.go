package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/testutil/manual"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// dig returns what "dig +short" prints for a query to the agent's port 8600.
func (a *testAgent) dig(name, kind string) string {
	a.t.Helper()
	host := a.sys.machine.Host
	conn, err := host.DialTCP(a.t.Context(), host.Addr(8600))
	if err != nil {
		a.t.Fatal(err)
	}
	defer conn.Close()
	r, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.StringToType[kind]), &dns.Conn{Conn: conn})
	if err != nil {
		a.t.Fatal(err)
	}
	var out strings.Builder
	for _, rr := range r.Answer {
		fmt.Fprintln(&out, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	return out.String()
}

// startWithDNS starts an agent that serves DNS on port 8600, and loads the given service file.
func (a *testAgent) startWithDNS(serviceFile string) *testAgent {
	a.t.Helper()
	path := filepath.Join(a.t.TempDir(), "services.hcl")
	if err := os.WriteFile(path, []byte(serviceFile), 0o600); err != nil {
		a.t.Fatal(err)
	}
	return a.withFlags("--dns", a.sys.machine.Host.Addr(8600), "--service-files", path).start()
}

// The manual's external service, registered at two of three agents, stays in DNS while any one host is down.
func TestExternalService(t *testing.T) {
	blocks := manual.Blocks(t, checkoutRoot+"/docs/guide/external-services.md", "")
	runTestbed(t, func(t *testing.T, bed *testbed) {
		db, err := bed.cluster.Net.Host("db.example.com").ListenTCP(":5432")
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		go func() {
			for conn, err := db.Accept(); err == nil; conn, err = db.Accept() {
				conn.Close()
			}
		}()
		first := bed.newAgent("host-1").startWithDNS(blocks[0])
		agents := []*testAgent{first, bed.newAgent("host-2", first.bind).startWithDNS(blocks[0]), bed.newAgent("host-3", first.bind).startWithDNS("")}
		nodetest.Settle(10 * time.Second)

		// watch runs the manual's lookups for a minute, which is enough to detect a failure or a restart.
		watch := func(when string, at []*testAgent) {
			for range 60 {
				for _, step := range manual.Steps(t, blocks[1]) {
					args := strings.Fields(step.Command)
					for _, a := range at {
						if got := a.dig(args[len(args)-2], args[len(args)-1]); strings.TrimSpace(got) != strings.TrimSpace(step.Output) {
							t.Fatalf("%s: %s%s printed %q, want %q", when, a.name, step, got, step.Output)
						}
					}
				}
				nodetest.Settle(time.Second)
			}
		}
		watch("at first", agents)
		for i, a := range agents {
			others := slices.Delete(slices.Clone(agents), i, i+1)
			a.kill()
			watch("without "+a.name, others)
			a.start()
			watch("after the restart of "+a.name, others)
		}

		db.Close()
		for _, a := range agents {
			nodetest.Await(t, a.name+" omits the failed database", func() bool { return a.dig("db.service.consul", "SRV") == "" })
		}
	})
}

func TestDNSOnlyPassing(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		lenient := bed.newAgent("host-1").startWithDNS(`service { name = "web" check { ttl = "1h" } }`)
		strict := bed.newAgent("host-2", lenient.bind).withFlags("--dns-only-passing").startWithDNS("")
		for _, status := range []string{"passing", "warning"} {
			bed.must("service", "check", "service:web", status, "--addr", lenient.http)
			nodetest.Settle(10 * time.Second)
			if lenient.dig("web.service.consul", "A") == "" {
				t.Errorf("%s: no answer without the flag", status)
			}
			if got := strict.dig("web.service.consul", "A"); (got != "") != (status == "passing") {
				t.Errorf("%s: got %q with the flag", status, got)
			}
		}
	})
}
