//go:build integration

package consul

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

// A traefik is the address of a running Traefik.
type traefik string

// startTraefik runs Traefik with the catalog and KV providers of the given node.
func startTraefik(t *testing.T, n *testbed.Node) traefik {
	addr := newAddr(t)
	suite.Background(t, exec.Command("traefik", "--global.checknewversion=false", "--global.sendanonymoususage=false",
		"--entrypoints.web.address="+addr, "--providers.providersthrottleduration=100ms",
		"--providers.consulcatalog.endpoint.address="+n.HTTP(), "--providers.consulcatalog.exposedbydefault=false",
		"--providers.consulcatalog.watch=true", "--providers.consul.endpoints="+n.HTTP()))
	return traefik(addr)
}

// routed is the tag that makes Traefik route to a service.
const routed = "traefik.enable=true"

// backends returns the backends that respond to a few requests for the given host.
func (tr traefik) backends(host string) string {
	var seen []string
	for range 6 {
		seen = append(seen, suite.Fetch("http://"+string(tr), host))
	}
	return set(seen)
}

func TestTraefik(t *testing.T) {
	suite.Needs(t, "traefik")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		const server = "traefik/http/services/kv/loadbalancer/servers/0/url"
		put(t, c.Nodes[0], server, fmt.Sprintf("http://127.0.0.1:%d", backend(t, "first")))
		put(t, c.Nodes[0], "traefik/http/routers/kv/service", "kv")
		put(t, c.Nodes[0], "traefik/http/routers/kv/rule", "Host(`kv`)")
		tr := startTraefik(t, c.Nodes[2])

		fromKV := func() string { return tr.backends("kv") }
		suite.Eventually(t, "route from the KV store", "first", fromKV)
		put(t, c.Nodes[1], server, fmt.Sprintf("http://127.0.0.1:%d", backend(t, "second")))
		suite.Eventually(t, "changed route", "second", fromKV)

		fromCatalog := func() string { return tr.backends("routed") }
		register(t, c.Nodes[0], instance(t, "routed", "r-1", routed))
		register(t, c.Nodes[1], instance(t, "routed", "r-2", routed))
		suite.Eventually(t, "route from the catalog", "r-1 r-2", fromCatalog)
		failCheck(t, c.Nodes[0], "r-1")
		suite.Eventually(t, "after a failed check", "r-2", fromCatalog)
	})
}

// A prometheus is the address of a running Prometheus.
type prometheus string

// startPrometheus runs Prometheus, which discovers services at the given node.
func startPrometheus(t *testing.T, n *testbed.Node) prometheus {
	dir, addr := t.TempDir(), newAddr(t)
	config := writeFile(t, dir, "prometheus.yml", fmt.Sprintf(`
scrape_configs:
  - job_name: services
    consul_sd_configs:
      - server: %s
        refresh_interval: 1s
`, n.HTTP()))
	suite.Background(t, exec.Command("prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+addr))
	return prometheus(addr)
}

// targets returns the discovered instances of a service as ID=HEALTH.
func (p prometheus) targets(service string) string {
	var reply struct {
		Data struct {
			ActiveTargets []struct{ DiscoveredLabels map[string]string }
		}
	}
	body := suite.Fetch("http://"+string(p)+"/api/v1/targets", "")
	if json.Unmarshal([]byte(body), &reply) != nil {
		return body
	}
	var found []string
	for _, target := range reply.Data.ActiveTargets {
		if l := target.DiscoveredLabels; l["__meta_consul_service"] == service {
			found = append(found, l["__meta_consul_service_id"]+"="+l["__meta_consul_health"])
		}
	}
	return set(found)
}

func TestPrometheus(t *testing.T) {
	suite.Needs(t, "prometheus")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		p := startPrometheus(t, c.Nodes[1])
		targets := func() string { return p.targets("scraped") }
		register(t, c.Nodes[0], instance(t, "scraped", "s-1"))
		register(t, c.Nodes[2], instance(t, "scraped", "s-2"))
		suite.Eventually(t, "targets", "s-1=passing s-2=passing", targets)
		failCheck(t, c.Nodes[0], "s-1")
		check(t, c.Nodes[2].Client.Agent().ServiceDeregister("s-2"))
		suite.Eventually(t, "targets after a failed check and a deregistration", "s-1=critical", targets)
	})
}
