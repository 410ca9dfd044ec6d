//go:build linux && integration

package systemd

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// A migration follows docs/guide/from-consul.md.
type migration struct {
	*consulFleet
	t              *testing.T
	first          *host
	consul, meshkv *watcher
}

func (m *migration) section(heading string) []string {
	return blocks(m.t, "guide/from-consul.md", heading)
}

// runOn runs a block of the guide on the hosts, one after another.
func (m *migration) runOn(block string, hosts ...*host) {
	m.t.Helper()
	for _, h := range hosts {
		restarts := strings.Contains(block, "restart meshkv")
		if restarts {
			m.meshkv.restarting.Store(h)
		}
		h.run(asOperator(block))
		if restarts {
			m.awaitInstances(h, meshkvDNS, "web", 1, 2, 3)
			m.meshkv.restarting.Store(nil)
		}
	}
}

// console runs a console block, whose commands must print what it shows.
func (m *migration) console(block string) {
	m.t.Helper()
	for _, step := range manual.Steps(m.t, block) {
		if out := m.first.run(asOperator(step.Command)); !step.Matches(out) {
			m.t.Fatalf("%s: got\n%s\nwant\n%s", step.Command, out, step.Output)
		}
	}
}

func (m *migration) awaitAgreement() {
	m.t.Helper()
	m.first.await(asOperator("meshkv compare-consul"), "no difference in 7 instances")
}

// addMeshkv follows the first section, and returns it.
func addMeshkv(t *testing.T) (*migration, []string) {
	m := &migration{consulFleet: newConsulFleet(t), t: t}
	m.first, m.consul = m.agents[0], m.watch(consulDNS)
	add := m.section("Add meshkv beside Consul")
	m.runOn(add[0], m.first)
	token := m.first.run("cat ~/bridge.token")
	for i, h := range m.agents {
		h.install()
		m.runOn("echo "+token+" >bridge.token\n"+add[1], h)
		m.follow(fmt.Sprintf("%s$ meshkv %s", h.name, []string{"init", "join mkvs_…@", "join mkvs_…@", "join mkvj_…@", "join mkvj_…@"}[i]+strings.Repeat("host-1", min(i, 1))))
	}
	m.console(add[2])
	m.meshkv = m.watch(meshkvDNS)
	return m, add
}

// moveShop runs a block that restarts shop, and waits until both systems list it everywhere.
func (m *migration) moveShop(block string) {
	for _, h := range m.agents[:2] {
		m.consul.movingShop.Store(h)
		m.meshkv.movingShop.Store(h)
		m.runOn(block, h)
		time.Sleep(3 * time.Second) // the documented delay of the bridge, and Consul's own
		m.consul.movingShop.Store(nil)
		m.meshkv.movingShop.Store(nil)
	}
	m.awaitAgreement()
}

// TestMoveFromConsul follows the whole guide, and then every way back, under steady lookups in both systems.
func TestMoveFromConsul(t *testing.T) {
	m, add := addMeshkv(t)
	dig := exec.Command("nsenter", "--net=/run/netns/"+m.first.ns.Name, "sh", "-c", m.section("Send DNS queries to meshkv")[0])
	if out, err := agents.Output(dig); err != nil || len(strings.Fields(out)) != 3 {
		t.Errorf("dig: got %q, %v", out, err)
	}
	export, shop, billing := m.section("Show meshkv's services in Consul"), m.section("Move an application that registers itself"), m.section("Move an application with keys or locks")
	files, stop, billers := m.section("Move the service files"), m.section("Stop Consul"), m.agents[:3]

	m.runOn(export[0], m.first)
	time.Sleep(30 * time.Second) // as the guide says
	m.runOn(export[1], m.agents...)
	m.runOn(export[1], m.first) // a playbook may repeat a step
	m.runOn(shop[0], m.first)
	m.moveShop(shop[1])
	m.runOn(billing[0], m.first)
	m.first.expect(asOperator("! "+manual.Steps(t, billing[2])[0].Command), "locks are held at 127.0.0.1:8500: billing/leader/.lock")
	m.runOn(billing[1], billers...)
	m.console(billing[2])
	m.runOn(billing[3], billers...)
	m.awaitHolder()
	m.runOn("export CONSUL_HTTP_ADDR=127.0.0.1:18500; consul kv delete billing/host-1; consul kv put -flags 7 billing/host-2 new", m.first)
	m.runOn(billing[1], billers...)
	m.first.expect(asOperator("! "+manual.Steps(t, billing[2])[0].Command), "pass --yes")
	m.runOn("systemctl start billing", billers...)
	m.runOn(files[0], m.agents...)
	m.runOn(stop[0], m.agents[4])
	m.console(stop[1])
	m.consul.stop()
	m.runOn(stop[2], m.agents...)
	m.servers.run("systemctl stop consul-1 consul-2 consul-3")
	time.Sleep(15 * time.Second) // longer than anything outlasts its bridge
	m.first.expect("meshkv doctor", "")

	m.servers.run("systemctl start consul-1 consul-2 consul-3")
	m.runOn(stop[3], m.agents...)
	m.awaitAgreement()
	m.consul = m.watch(consulDNS)
	m.runOn(files[1], m.agents...)
	m.runOn(billing[1], billers...)
	m.runOn(strings.TrimSpace(billing[4])+" --yes", m.first)
	m.runOn(billing[5], billers...)
	m.awaitHolder()
	m.first.expect(asOperator("! consul kv get billing/host-1; consul kv get -detailed billing/host-2"), `(?s)No key exists.*Flags +7.*Value +new`)
	m.moveShop(shop[2])
	m.runOn(export[2], m.agents...)
	m.awaitAgreement()
	m.meshkv.stop()
	m.runOn(add[3], m.agents...)
	time.Sleep(3 * time.Second)
}

// TestBridgeOutlastsConsulServers logs the figures of docs/benchmarks.md.
func TestBridgeOutlastsConsulServers(t *testing.T) {
	m, _ := addMeshkv(t)
	m.consul.stop()
	m.meshkv.stop()
	m.logIdleCost(m.agents[3])

	h, listChecks := m.agents[2], asOperator(`exec bash -c 'exec 3<>/dev/tcp/127.0.0.1/8500; printf "GET /v1/agent/checks HTTP/1.0\r\nX-Consul-Token: $CONSUL_HTTP_TOKEN\r\n\r\n" >&3; cat <&3'`)
	h.expect(listChecks, `"Status":"passing"`) // the agent now has the token in its cache
	m.servers.run("systemctl kill --signal KILL consul-1 consul-2 consul-3")
	time.Sleep(40 * time.Second) // longer than Consul caches a token
	logDelay := func(event, service string, want ...int) {
		began := time.Now()
		for _, h := range m.agents {
			m.awaitInstances(h, meshkvDNS, service, want...)
		}
		t.Logf("%s: all hosts follow after %v", event, time.Since(began).Round(time.Millisecond))
	}
	m.web[h].Close()
	h.await(listChecks, `"Status":"critical"`)
	logDelay("a check fails", "web", 1, 2)
	h.run(asOperator("consul services register -name new -port 1"))
	logDelay("a service registers", "new", 3)

	// This agent cannot resolve the token again, and lists nothing.
	m.first.run("systemctl restart --no-block consul")
	m.first.await("meshkv status", "cannot read the Consul agent.*status 403")
	m.awaitInstances(h, meshkvDNS, "web", 2)
	m.first.expect("meshkv service ls web", "host-1.*critical")
	m.servers.run("systemctl start consul-1 consul-2 consul-3")
	m.awaitInstances(h, meshkvDNS, "web", 1, 2)
}

// logIdleCost registers 200 services with checks at a host's Consul agent, which must then cause no writes.
func (m *migration) logIdleCost(h *host) {
	const window = 30 * time.Second
	h.run(asOperator(`for i in $(seq 200); do
	echo '{"service": {"name": "idle-'$i'", "port": 8080, "tags": ["a", "b"], "check": {"tcp": "127.0.0.1:8080", "interval": "10s"}}}' >/etc/consul.d/idle-$i.json
done
consul reload`))
	m.first.await("meshkv service ls -o json | grep -o '\"passing\":1' | wc -l", "^200$")
	time.Sleep(5 * time.Second)
	sample := func() (digest string, cpu time.Duration) {
		total, err := strconv.ParseInt(h.run(`cat /proc/$(systemctl show --value -p MainPID meshkv)/task/*/schedstat | awk '{ n += $1 } END { printf "%.0f", n }'`), 10, 64)
		must(m.t, err)
		return m.first.run("meshkv digest _services -o raw"), time.Duration(total)
	}
	before, start := sample()
	time.Sleep(window)
	after, end := sample()
	if after != before {
		m.t.Errorf("the catalog has changed from %s to %s", before, after)
	}
	m.t.Logf("with 200 bridged services, the agent uses %.2f%% of a core", 100*float64(end-start)/float64(window))
}
