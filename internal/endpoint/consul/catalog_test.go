package consul

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// instances returns the sorted IDs in the result of a health/service query.
func (a *agent) instances(query string) string {
	a.t.Helper()
	nodetest.Settle(time.Second)
	ids := convertAll(decode[[]healthJSON](a.t, a.expect("GET health/service/"+query, "200 [...")), func(h *healthJSON) string { return h.Service.ID })
	slices.Sort(ids)
	return strings.Join(ids, " ")
}

func (a *agent) expectInstances(query, want string) {
	a.t.Helper()
	if got := a.instances(query); got != want {
		a.t.Fatalf("%s: health/service/%s lists %q, want %q", a.Name(), query, got, want)
	}
}

func TestCatalog(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		s1.expect(`PUT agent/service/register {"name":"web","id":"w/1:a","port":80,"tags":["v1","Blue"],"meta":{"k":"v"},"check":{"ttl":"1h"},"Connect":null}`, "200")
		a1.expect(`PUT agent/service/register {"Name":"web","ID":"w2","Address":"10.0.0.2","Tags":["v2"],"Check":{},"Weights":{"Passing":5,"Warning":1}}`, "200")
		a2.expectInstances("WEB", "w/1:a w2")
		a2.expectInstances("web?passing", "w2")
		a2.expectInstances("web?passing=false&tag=&consistent", "w/1:a w2")
		a2.expectInstances("web?tag=v1&tag=blue", "w/1:a")
		a2.expectInstances("web?tag=v1&tag=v2", "")
		a2.expectInstances("web?node-meta=zone:zone-a1", "w2")
		a2.expectInstances("web?node-meta=rack:", "")
		a2.expect("GET health/service/none", "200 []")
		a2.expect("GET health/service/web?tag=v1", `200 [{"Node":{"ID":"`+nodeID("s1")+`","Node":"s1","Address":"`+s1.Host.IP().String()+`","Datacenter":"dc1",...`+
			`"Service":{"ID":"w/1:a","Service":"web","Tags":["v1","Blue"],"Address":"","Port":80,"Meta":{"k":"v"},"Weights":{"Passing":1,"Warning":1},...`+
			`"Checks":[{"Node":"s1","CheckID":"serfHealth",..."Status":"passing"...{"Node":"s1","CheckID":"service:w/1:a",..."Status":"critical",...`+
			`"ServiceID":"w/1:a","ServiceName":"web","ServiceTags":["v1","Blue"],"Type":"ttl","Definition":{},"CreateIndex":...}]}]`)
		a2.expect("GET catalog/service/web?tag=v2", `200 [{..."Node":"a1",..."NodeMeta":{"zone":"zone-a1"},"ServiceID":"w2",..."ServiceAddress":"10.0.0.2",..."ServiceMeta":{},"ServiceWeights":{"Passing":5...`)
		a2.expect("GET catalog/services", `200 {"web":["Blue","v1","v2"]}`)
		a2.expect("GET catalog/services?node-meta=zone:zone-a1", `200 {"web":["v2"]}`)
		a2.expect("GET catalog/nodes", `200 [..."a1"..."a2"..."s1"...]`)
		a2.expect("GET catalog/node/a1", `200 {"Node":{..."Services":{"w2":{...`)
		a2.expect("GET catalog/node/none", "200 null")
		a2.expect("GET catalog/datacenters", `200 ["dc1"]`)
		a2.expect("GET health/checks/web", `200 [{"Node":"s1","CheckID":"service:w/1:a",..."Type":"ttl",...}]`)
		a2.expect("GET health/state/critical", `200 [{"Node":"s1","CheckID":"service:w/1:a",..."Type":"ttl",...}]`)
		a2.expect("GET health/state/warning", "200 []")
		a2.expect("GET health/node/s1", `200 [...serfHealth...service:w/1:a...]`)

		s1.expect("GET agent/check/warn/service:w/1:a?note=slow", "200")
		a2.expectInstances("web?passing=1", "w2")
		s1.expect("GET agent/checks", `200 {"service:w/1:a":{..."Status":"warning",..."Output":"slow"..."ttl",...}}`)
		s1.expect(`PUT agent/check/update/service:w/1:a {"Status":"passing","Output":"fine"}`, "200")
		s1.expect(`PUT agent/service/register {"name":"web","id":"w/1:a"}`, "200")
		s1.expect("GET agent/checks", `200 ..."Status":"passing"...`)
		s1.expect(`PUT agent/service/register?replace-existing-checks {"name":"web","id":"w/1:a"}`, "200")
		s1.expect("GET agent/checks", "200 {}")

		for _, toggle := range [][2]string{
			{"PUT agent/service/maintenance/w2?enable=true&reason=upgrade", "PUT agent/service/maintenance/w2?enable=false"},
			{"PUT agent/maintenance?enable=true", "PUT agent/maintenance?enable=false"},
			{`PUT agent/check/register {"Name":"disk","TTL":"1h"}`, "PUT agent/check/pass/disk"},
			{`PUT agent/check/register {"ID":"c","Name":"own","ServiceID":"w2","TTL":"1h"}`, "PUT agent/check/deregister/c"},
		} {
			a1.expect(toggle[0], "200")
			a2.expectInstances("web?passing", "w/1:a")
			a1.expect(toggle[1], "200")
			a2.expectInstances("web?passing", "w/1:a w2")
		}
		a2.expect("PUT agent/service/deregister/w2", "404 ...")
		a1.expect("GET agent/services", `200 {"w2":{...}}`)
		a1.expect("PUT agent/service/deregister/w2", "200")
		a1.expect("GET agent/services", "200 {}")
	})
}

func TestDiscoveryWithoutServers(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		a2.expect("GET status/leader", `200 "`+s1.Node.MeshAddr()+`"`)
		a2.expect("GET status/peers", `200 ["`+s1.Node.MeshAddr()+`"]`)
		s1.expect("GET agent/self", `200 {"Config":{"Datacenter":"dc1",..."NodeName":"s1",..."Server":true,...`)
		s1.expect(`PUT agent/service/register {"Name":"db"}`, "200")
		a2.expectInstances("db?passing", "db")
		db := a2.block("health/service/db?passing")
		s1.crash()
		a2.woken(db, time.Minute, "200 []")
		a2.expect("GET health/service/db", `200 ..."CheckID":"serfHealth",..."Status":"critical"...`)
		a2.expect("GET agent/members?segment=_all", `200 ..."Name":"s1"..."role":"consul"..."Status":4,...}]`)
		a2.expect("GET status/leader", `200 "`+a2.Node.MeshAddr()+`"`)

		const atOnce = 100 * time.Millisecond
		web, other, names := a2.block("health/service/web?consistent"), a2.block("health/service/other?wait=30s"), a2.block("catalog/services?")
		a1.expect(`PUT agent/service/register {"Name":"web","Check":{"TTL":"10s","Status":"passing"}}`, "200")
		if r := a2.woken(web, atOnce, `200 ..."web"...`); r.header.Get("X-Consul-KnownLeader") != "true" || r.header.Get("X-Consul-LastContact") != "0" {
			t.Errorf("headers: %v", r.header)
		}
		a2.woken(names, atOnce, `200 {"db":[],"web":[]}`)

		// An expired TTL changes the service's health, and nothing else.
		web, names = a2.block("health/service/web?passing"), a2.block("catalog/services?")
		a2.woken(web, 10*time.Second, "200 []")
		a2.stillBlocked(names)
		if r := a2.woken(other, time.Minute, "200 []"); r.took < 30*time.Second {
			t.Errorf("the query on another service returned after %v", r.took)
		}
	})
}

// An agent that has not completed its initial sync must not report that there are no instances.
func TestNoEmptyListBeforeSync(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, _, a1, a2 *agent) {
		a1.expect(`PUT agent/service/register {"Name":"web"}`, "200")
		a2.crash()
		a2.Disk.Wipe()
		c.Net.Isolate("a2")
		a2.start()
		for _, path := range []string{"health/service/web", "catalog/service/web", "catalog/services", "catalog/nodes", "catalog/node/a1", "health/state/any", "kv/a?stale", "kv/?keys&stale"} {
			a2.expect("GET "+path, "500 ...")
		}
		c.Net.Heal()
		a2.await("GET catalog/services", `200 {"web":[]}`)
	})
}

// RabbitMQ joins the instance with the lowest CreateIndex. Other clients notice a changed
// instance or check by its ModifyIndex.
func TestIndexesOfInstances(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		read := func() (second, first healthJSON) {
			nodetest.Settle(time.Second)
			all := decode[[]healthJSON](t, a2.expect("GET health/service/mq", "200 ..."))
			return all[0], all[1]
		}
		s1.expect(`PUT agent/service/register {"Name":"mq","Check":{"TTL":"1h"}}`, "200")
		nodetest.Settle(time.Second)
		a1.expect(`PUT agent/service/register {"Name":"mq"}`, "200")
		second, first := read()
		if first.Service.CreateIndex == 0 || first.Service.CreateIndex >= second.Service.CreateIndex {
			t.Fatalf("the indexes are %d and then %d", first.Service.CreateIndex, second.Service.CreateIndex)
		}
		a2.expect("GET catalog/service/mq", fmt.Sprintf(`200 ..."CreateIndex":%d,"ModifyIndex":%[1]d}]`, first.Service.CreateIndex))
		a2.expect("GET catalog/node/s1", fmt.Sprintf(`200 ..."Connect":{},"CreateIndex":%d,...`, first.Service.CreateIndex))

		s1.expect("PUT agent/check/pass/service:mq", "200")
		_, passing := read()
		if passing.Service.ModifyIndex != first.Service.ModifyIndex || passing.Checks[1].ModifyIndex <= first.Checks[1].ModifyIndex {
			t.Errorf("a change of health: %+v, then %+v", first, passing)
		}
		s1.expect(`PUT agent/service/register {"Name":"mq","Port":1}`, "200")
		s1.expect("PUT agent/check/pass/service:mq", "200")
		nodetest.Settle(15 * time.Second)
		s1.crash()
		a2.await("GET health/service/mq?passing", fmt.Sprintf(`200 ..."ModifyIndex":%d}]}]`, second.Checks[0].ModifyIndex))
		_, failed := read()
		if failed.Service.CreateIndex != first.Service.CreateIndex || failed.Service.ModifyIndex <= first.Service.ModifyIndex {
			t.Errorf("a new port: %+v, then %+v", first.Service, failed.Service)
		}
		if failed.Checks[0].ModifyIndex == first.Checks[0].ModifyIndex {
			t.Errorf("serfHealth kept its index: %+v", failed.Checks[0])
		}
	})
}

func TestRegistrationOfNewerClients(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Agents: 1})[0]
		const ports = `[{"Name":"http","Port":80,"Default":true}]`
		a.await(`PUT agent/service/register {"Name":"web","Address":"[::1]","Locality":{"Zone":"a"},"Ports":`+ports+`}`, "200")
		a.await("GET health/service/web", `200 ..."Address":"[::1]","Port":80,..."lan_ipv6":{"Address":"::1",..."Ports":`+ports+`...`)
		a.expect("GET catalog/service/web", `200 ..."ServiceAddress":"[::1]","ServicePort":80,..."ServicePorts":`+ports+`...`)
	})
}
