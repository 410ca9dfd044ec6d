package consul

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func withFilter(path, filter string) string { return path + "?filter=" + url.QueryEscape(filter) }

func TestNodeMetaFilterAndNear(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) {
			if cfg.Name != "a1" {
				cfg.Zone = "east"
			}
			if cfg.Name == "a2" {
				cfg.Meta = map[string]string{"rack": "r1"}
			}
		}})
		a1, a2, a3 := all[0], all[1], all[2]
		a1.await("GET catalog/nodes?node-meta=rack:r1", `200 [{..."Node":"a2",..."Meta":{"rack":"r1","zone":"east"},"CreateIndex":1,"ModifyIndex":910803362}]`)
		a1.expect(`PUT agent/service/register {"Name":"web","ID":"w1","Port":80,"Tags":["v1"],"Check":{"TTL":"1h"}}`, "200")
		a2.expect(`PUT agent/service/register {"Name":"web","ID":"w2","Port":81,"Meta":{"env":"prod"},"Check":{"TTL":"1h"}}`, "200")
		a3.expect(`PUT agent/service/register {"Name":"web","ID":"w3","TaggedAddresses":{"grpc":{"Address":"grpc://h:9","Port":9}}}`, "200")
		for filter, want := range map[string]string{
			`Service.Port == 80 or Service.Meta.env == prod`:                                "w1 w2",
			`"v1" not in Service.Tags and Service.Kind == ""`:                               "w2 w3",
			`Node.Meta.rack == "r1"`:                                                        "w2",
			`not (Checks.Status == "critical")`:                                             "w3",
			`Service.TaggedAddresses.grpc.Port == 9`:                                        "w3",
			`(((Service.ID matches "^w[12]$") or Node.Node == x) and (Service.Port != 80))`: "w2",
		} {
			a1.expectInstances(withFilter("web", filter), want)
		}
		a1.expect("GET "+withFilter("catalog/services", "ServicePort == 81"), `200 {"web":[]}`)
		a1.expect("GET "+withFilter("agent/services", "Port == 81"), "200 {}")
		a1.expect("GET "+withFilter("catalog/node/a2", "Port == 80"), `200 {"Node":{..."Services":{}}`)

		a3.expect("GET health/service/web?near=_agent", `200 ..."w3"..."w2"..."w1"...`)
		a3.expect("GET catalog/service/web?near=A2", `200 ..."w2"..."w3"..."w1"...`)
		a3.expect("GET catalog/service/web?near=none", `200 ..."w1"..."w2"..."w3"...`)
		a3.expect("GET health/state/any?near=a2", `200 ..."service:w2"..."a3"..."a1"...`)

		// The metadata outlasts the node's own checks, and is replaced by a restart.
		a2.expect("PUT agent/maintenance?enable=true", "200")
		a2.expect("PUT agent/maintenance?enable=false", "200")
		a1.expectInstances("web?node-meta=rack:r1", "w2")
		failing := client.HealthCheck{Name: "disk", TTL: time.Hour}
		if err := a2.Node.Services().RegisterCheck(t.Context(), "", failing, &client.RegisterOptions{Transient: true}); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(5 * time.Second)
		a2.crash()
		a2.start()
		nodetest.Settle(2 * time.Second) // a check from a file may take this long to return
		a1.expect("GET health/node/a2", `200 ..."CheckID":"disk"...`)
		restartWith := func(meta map[string]string, want string) {
			a2.crash()
			a2.Config.Meta = meta
			a2.start()
			a1.await("GET catalog/node/a2", `200 {"Node":{..."Meta":`+want+`,"CreateIndex":1,"ModifyIndex":...},"Services":...`)
		}
		restartWith(map[string]string{"zone": "own"}, `{"zone":"own"}`)
		restartWith(nil, `{"zone":"east"}`)
	})
}

func TestFilterLimits(t *testing.T) {
	const term = `Service.Meta.env == "production"`
	for filter, want := range map[string]string{
		strings.Repeat(term+" or ", maxFilterMatches-1) + term:   "",
		strings.Repeat("(", 4) + term + strings.Repeat(")", 4):   "",
		strings.Repeat(term+" or ", maxFilterMatches) + term:     "exceeds the limit (64)",
		strings.Repeat(" ", maxFilterBytes) + term:               "the limit is 4096",
		strings.Repeat("(", 40) + term + strings.Repeat(")", 40): "levels of parentheses",
		`not (Node.Node matches "(ab|c){200}" or ` + term + `)`:  "regular expressions",
	} {
		_, err := parseFilter[healthJSON](&request{params: url.Values{"filter": {filter}}})
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%.100s: got the error %v, want %q", filter, err, want)
		}
	}
}

// Popular clients send these requests with their default settings.
func TestOrdinaryRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		longKey := "kv/" + strings.Repeat("%25", client.MaxStrongKey)
		for _, step := range [][2]string{
			{`PUT agent/service/register {"Name":"a:b","Namespace":"default","Proxy":{"MeshGateway":{},"Expose":{}},"Connect":{"Native":false}}`, "200"},
			{`PUT agent/service/register {"Name":"_x","Check":{"HTTP":"http://localhost:1","Method":"get","Interval":"1h","Timeout":"2m"}}`, "200"},
			{`PUT agent/service/register {"Name":"web","ID":"w","Address":"10.0.0.1","Port":1,"Check":{"TTL":"1h","OutputMaxSize":4096}}`, "200"},
			{"GET health/service/A:B", `200 [{..."Service":"a:b"...`},
			{"GET agent/service/w", `200 {"ID":"w",..."TaggedAddresses":{"lan_ipv4":{"Address":"10.0.0.1","Port":1},"wan_ipv4":...`},
			{"GET agent/service/none", "404 ..."},
			{"GET agent/health/service/name/web", `503 [{"AggregatedStatus":"critical",...`},
			{"PUT agent/check/warn/service:w", "200"},
			{"GET agent/health/service/id/w?format=text", "429 warning"},
			{"GET agent/health/service/id/a:b", `200 {"AggregatedStatus":"passing",..."Checks":[]}`},
			{"GET agent/health/service/name/none", "404 ..."},
			{"GET catalog/node-services/s1", `200 {"Node":{..."Services":[{"ID":"_x",...`},
			{"GET catalog/node-services/none", `200 {"Node":null,"Services":null}`},
			{"GET agent/members?wan=1", `200 [{"Name":"s1.dc1",...`},
			{"GET agent/self", `200 ..."Stats":{"build":{...`},

			{"PUT " + longKey + " v", "200 true"},
			{"GET " + longKey + "?raw", "200 v"},
			{"DELETE " + longKey, "200 true"},
			{"PUT txn [" + strings.Repeat(`{"KV":{"Verb":"set","Key":"a"}},`, 127) + `{"KV":{"Verb":"get","Key":"a"}}]`, "200 ..."},
		} {
			a.expect(step[0], step[1])
		}

		hash, done := a.expect("GET agent/service/w", "200 ...").header.Get("X-Consul-ContentHash"), make(chan response, 1)
		go func() { done <- a.do("GET agent/service/w?hash=" + hash) }()
		a.stillBlocked(done)
		a.expect(`PUT agent/service/register {"Name":"web","ID":"w","Port":2}`, "200")
		a.woken(done, 2*hashPollInterval, `200 ..."Port":2,...`)
	})
}

func TestIndexesFitLua(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		a.session("")
		for _, path := range []string{"catalog/services", "health/service/web", "kv/?keys", "session/list"} {
			if index, err := strconv.ParseUint(a.expect("GET "+path, "200 ...").index(), 10, 64); err != nil || index > maxLuaInteger {
				t.Errorf("%s has the index %d (%v)", path, index, err)
			}
		}
		// These are an index of version 0.3, and what Lua makes of it.
		for _, old := range []string{"1798375138000000", "1.798375138e%2B15", "1.798375138e+15"} {
			if r := a.expect("GET catalog/services?index="+old, "200 {}"); r.took > 2*time.Second {
				t.Errorf("the query with the index %s took %v", old, r.took)
			}
		}
	})
}

// offerOwnService runs OfferOwnService until the test ends.
func offerOwnService(t *testing.T, a *agent, addr string) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		if err := OfferOwnService(t.Context(), a.Node, addr); err != nil {
			t.Error(err)
		}
	})
}

func TestOwnService(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, _ *agent) {
		offerOwnService(t, s1, "[::]:8500")
		offerOwnService(t, a1, "192.0.2.1:8501")
		s1.await("GET catalog/service/consul", `200 ..."a1",..."ServiceAddress":"192.0.2.1","ServicePort":8501,...`+
			`"s1",..."ServiceAddress":"","ServicePort":8500,...`)
		s1.expect("GET agent/services", "200 {}")
	})
}

func TestOwnServiceStepsAside(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		want := func(after time.Duration, want string) {
			t.Helper()
			nodetest.Settle(after)
			result, err := s1.Node.Services().Instances(t.Context(), nil)
			var got []string
			for _, in := range result.Instances {
				got = append(got, fmt.Sprintf("%s/%s:%d", in.Service.Name, in.Node.Name, in.Service.Port))
			}
			if slices.Sort(got); err != nil || strings.Join(got, " ") != want {
				t.Fatalf("got %s, %v, want %s", got, err, want)
			}
		}
		const agents = "consul/a1:8500 consul/s1:8500"
		offerOwnService(t, s1, "[::]:8500")
		want(5*time.Second, "consul/s1:8500")

		// A user's instance, at any node, displaces the running agents and keeps new ones out.
		a2.expect(`PUT agent/service/register {"Name":"Consul","ID":"real","Port":1}`, "200")
		want(time.Second, "Consul/a2:1")
		offerOwnService(t, a1, "[::]:8500")
		want(2*time.Minute, "Consul/a2:1")
		a2.expect("PUT agent/service/deregister/real", "200")
		want(50*time.Second, "")
		want(time.Minute, agents)

		// A hold or a registration takes the ID, whatever its service is.
		hold, err := a1.Node.Hold(t.Context(), client.HoldEntry{Service: &client.Service{Name: "web", ID: "consul", Port: 2}})
		if err != nil {
			t.Fatal(err)
		}
		s1.expect(`PUT agent/service/register {"Name":"db","ID":"consul","Port":3}`, "200")
		want(2*time.Minute, "db/s1:3 web/a1:2")
		s1.expect("GET agent/services", `200 {"consul":...`)
		hold.Close()
		s1.expect("PUT agent/service/deregister/consul", "200")
		want(2*time.Minute, agents)

		s1.expect("PUT agent/service/deregister/consul", "200")
		want(2*time.Minute, "consul/a1:8500")
	})
}
