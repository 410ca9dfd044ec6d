package consul

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/strong"
)

func TestRejectedRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		for _, c := range [][2]string{
			{"GET acl/tokens", `501 meshkv does not support the route "/v1/acl/tokens": ...meshkv token...`},
			{"PUT catalog/register {}", "501 ...agent/service/register..."},
			{"GET /%0A", "501 ...docs/reference/consul.md..."},
			{"GET agent/selfish", "501 ..."},
			{"POST kv/a", "405 method not allowed: use GET or PUT or DELETE"},
			{"GET session/create", "405 ..."},
			{"GET health/service/", "400 the path is incomplete..."},
			{"PUT agent/service/maintenance/?enable=true", "400 the path is incomplete..."},
			{"PUT agent/maintenance", "400 ?enable is missing..."},
			{"GET health/state/fine", "400 unknown state..."},

			{"GET health/service/web?filter=Service.Prot==80", `400 invalid ?filter: Selector "Service.Prot" is not valid`},
			{"GET agent/services?filter=&filter=x", "400 invalid ?filter..."},
			{"GET agent/services?filter=Port==1&filter=Port==2", "400 the request has 2 filters..."},
			{"GET health/service/web?filter=a;b", "400 the query string is malformed..."},
			{"GET kv/a?ns=team", "400 meshkv does not support ?ns..."},
			{"GET health/service/web?dc=dc2", "500 No path to datacenter..."},
			{"GET health/service/web?dc=dc1&ns=default&filter=", "200 []"},
			{"GET health/service/web?passing=maybe", "400 invalid ?passing..."},
			{"GET kv/a?index=abc", "400 invalid ?index..."},
			{"GET kv/a?wait=2", "400 invalid ?wait..."},
			{"GET kv/a?stale&consistent", "400 ...conflict..."},

			{"GET kv/", "400 the key is missing..."},
			{"PUT kv/", "400 the key is missing..."},
			{"DELETE kv/", "400 the key is missing..."},
			{"PUT kv/a?cas=1&acquire=x", "400 ?cas and ?acquire conflict..."},
			{"DELETE kv/a?cas=1&recurse", "400 ...conflict..."},
			{"PUT kv/a?cas=", "400 invalid ?cas..."},
			{"PUT kv/a?flags=-1", "400 invalid ?flags..."},
			{"PUT kv/" + strings.Repeat("k", client.MaxStrongKey+1), "400 ...16384 bytes..."},
			{"PUT kv/a " + strings.Repeat("v", maxValue+1), "413 ...too large..."},

			{`PUT agent/service/register {"Name":"a","Checks":[` + strings.Repeat("{},", maxObjects) + "{}]}", "413 ...JSON objects"},
			{"PUT txn [" + strings.Repeat("null,", maxObjects) + "{}]", "413 ...JSON objects"},

			{"PUT agent/service/register", "400 ..."},
			{`PUT agent/service/register {"Name":"a","Prot":1}`, `400 invalid request body: unknown field "Prot"...`},
			{`PUT agent/service/register {"service":{"name":"a"}}`, `400 invalid request body: meshkv does not support the field "service": put the...`},
			{`PUT agent/service/register {"Name":"a","Port":"80"}`, "400 invalid request body: Port: expected an integer, got string"},
			{`PUT agent/service/register {"Name":"a","Check":{"Args":["true"]}}`, "400 ...only a service file can define a script check..."},
			{`PUT agent/service/register {"Name":"a","Check":{"TTL":"10"}}`, "400 ...Check: TTL: expected a duration..."},
			{`PUT agent/service/register {"Name":"a","Connect":{"SidecarService":{}}}`, "400 ...no service mesh..."},
			{`PUT agent/service/register {"Name":"a","Connect":{"Native":true}}`, "400 ...no service mesh..."},
			{`PUT agent/service/register {"Name":"a","Proxy":{"MeshGateway":{"Mode":"local"}}}`, "400 ...no service mesh..."},
			{`PUT agent/service/register {"Name":"a","Namespace":"team"}`, "400 ...no namespaces..."},
			{`PUT agent/service/register {"Name":"_Node"}`, "400 ...is reserved"},
			{`PUT agent/check/update/none {"Status":"passing"}`, "404 ..."},

			{`PUT session/create {"TTL":"100ms"}`, "500 Invalid Session TTL..."},
			{`PUT session/create {"TTL":"25h"}`, "500 Invalid Session TTL..."},
			{`PUT session/create {"TTL":"soon"}`, "400 invalid TTL..."},
			{`PUT session/create {"Behavior":"keep"}`, "400 invalid Behavior..."},
			{`PUT session/create {"Checks":["service:web"]}`, "400 ...only the session check serfHealth..."},
			{`PUT session/create {"Node":"other"}`, "400 ...ends with its agent..."},
		} {
			a.expect(c[0], c[1])
		}

		metrics := httptest.NewRecorder()
		a.Node.API().Metrics().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		for _, want := range []string{`consul_requests_total{route="session/create"} 7`, `consul_errors_total{route="unsupported"} 4`, "consul_blocking_queries 0"} {
			if !strings.Contains(metrics.Body.String(), "meshkv_api_"+want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	})
}

func TestWebPagesAreRejected(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Agents: 1})[0]
		a.expect(`PUT agent/service/register {"Name":"web"}`, "200")
		const deregister = "GET agent/service/deregister/web"
		a.with("Sec-Fetch-Site", "cross-site").expect(deregister, "403 ...")
		a.with("Origin", "http://page.example").expect("GET agent/services", "403 ...")
		a.with("Host", "rebound.example").expect("GET agent/services", "403 ...")
		a.with("Host", "web.service.consul").expect("GET agent/services", "403 ...")
		a.with("Host", "consul.service.consul.example").expect("GET agent/services", "403 ...")
		a.with("Host", "consul.service.consul:8500").expect("GET agent/services", "200 ...")
		a.with("Host", "A1.node.dc1.consul.").expect("GET agent/services", "200 ...")
		a.with("User-Agent", "Mozilla/5.0").expect(deregister, "405 ...")
		a.expect(deregister, "200")
	})
}

func TestPermissions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 2, Secured: true})
		s1, a1, a2 := all[0], all[1], all[2]
		manage := func(call client.Call) client.Reply {
			reply, err := s1.Node.API().Call(t.Context(), &call)
			if err != nil {
				t.Fatal(err)
			}
			nodetest.Settle(time.Second)
			return reply
		}
		newToken := func(name string, scopes ...string) string {
			return manage(client.Call{Op: client.OpChangeAccess, Key: name, Access: &client.AccessChange{Read: scopes, Write: scopes, Token: true}}).Document.(client.Access).Token
		}
		token := newToken("web", "consul/app/web/", "consul/app/web/sub/", "consul/app/shared/", "_services/web/")
		web, admin := a1.with("X-Consul-Token", token), a2.with("Authorization", "Bearer "+s1.AdminToken())
		other := a2.with("X-Consul-Token", newToken("other", "consul/app/"))

		a1.expect("GET status/leader", "403 Permission denied...")
		a1.expect("GET status/leader?token=wrong", "403 ...")
		a1.expect("GET status/leader?token="+token, "200 ...")

		web.expect(`PUT agent/service/register {"Name":"web"}`, "200")
		web.expect(`PUT agent/service/register {"Name":"db"}`, "403 ...")
		admin.expect(`PUT agent/service/register {"Name":"db"}`, "200")
		a1.with("X-Consul-Token", s1.AdminToken()).await("GET catalog/services", `200 {"db":[],"web":[]}`)
		web.expect("GET catalog/services", `200 {"web":[]}`)
		web.expect("GET health/service/db", "403 ...")

		for _, key := range []string{"app/db/1", "app/shared/1", "app/web/sub/1"} {
			admin.expect("PUT kv/"+key+" x", "200 true")
		}
		web.expect("PUT kv/app/db/1 y", "403 ...")
		web.expect("GET kv/app/db/?recurse", "403 ...")
		web.expect(`PUT txn [{"KV":{"Verb":"get","Key":"app/db/1"}}]`, "403 ...")
		web.expect("GET kv/?keys", `200 ["app/shared/1","app/web/sub/1"]`)
		list := web.block("kv/app/?keys")
		admin.expect("DELETE kv/app/db/1", "200 true")
		web.stillBlocked(list)
		admin.expect("DELETE kv/app/shared/1", "200 true")
		web.woken(list, time.Second, `200 ["app/web/sub/1"]`)

		session := web.session("")
		web.expect("PUT kv/app/web/lock?acquire="+session, "200 true")
		nodetest.Settle(2 * keptSessionTTL) // the agent must be allowed to renew its client's session
		other.expect("PUT kv/app/web/lock?release="+session, "403 ...")
		other.expect("PUT session/destroy/"+session, "403 ...")
		other.expect("PUT session/renew/"+session, "403 ...")
		admin.expect("PUT session/destroy/"+session, "200 true")

		// A blocking query reveals nothing after its client was removed.
		key := web.block("kv/app/web/secret?")
		manage(client.Call{Op: client.OpRemoveClient, Key: "web"})
		admin.expect("PUT kv/app/web/secret x", "200 true")
		web.woken(key, time.Second, "403 ...")

		// The same port speaks TLS.
		conn, err := a2.Host.DialTCP(t.Context(), a1.addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).Handshake(); err != nil {
			t.Errorf("TLS handshake: %v", err)
		}
	})
}

// A mixedNode rejects the calls that a cluster with an older member would reject.
type mixedNode struct {
	*node.Node
	api *api.Server
}

func (n *mixedNode) API() *api.Server { return n.api }

func (n *mixedNode) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	if c.Op == client.OpStrong {
		if err := strong.CheckProtocol(c.Strong, func(...string) int { return strong.ProgramProtocol - 1 }); err != nil {
			return client.Reply{}, err
		}
	}
	return n.Node.API().Call(ctx, c)
}

func (n *mixedNode) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	return n.Node.API().Watch(ctx, c)
}

// Until every member is upgraded, keys can be read, and writes fail with a status that
// makes clients retry.
func TestDuringUpgrade(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		a.expect("PUT kv/a old", "200 true")
		a.stop()
		mixed := &mixedNode{Node: a.Node}
		mixed.api = api.New(mixed, api.Options{})
		a.serveFor(mixed)
		for _, write := range []string{"PUT kv/a new", "DELETE kv/a", "PUT session/create"} {
			a.expect(write, "500 ...until all nodes...")
		}
		a.expect("GET kv/a?raw", "200 old")
	})
}

func TestRoutesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/consul.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range newRouteTable() {
		if !strings.Contains(string(page), "`"+r.path) {
			t.Errorf("docs/reference/consul.md does not list %s", r.path)
		}
	}
}

func TestReloadDoesNotAdviseAdminForEveryProcess(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1, Secured: true})[0]
		grant := &client.Call{Op: client.OpChangeAccess, Key: "local", Access: &client.AccessChange{Read: []string{"_services"}}}
		if _, err := a.Node.API().Call(t.Context(), grant); err != nil {
			t.Fatal(err)
		}
		a.await("PUT agent/reload", `403 ...with sudo, or use an access token from "meshkv token NAME --admin '*'"`)
	})
}
