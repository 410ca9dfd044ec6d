package consul

import (
	"net/http"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// A handler serves one request. Its result is encoded as JSON, unless it is nil or a reply.
type handler func(*request) (any, error)

// A route is a path under /v1/ and its handlers. A path that ends in a slash is a prefix,
// and the rest of the request's path becomes request.arg.
type route struct {
	path             string
	get, put, delete handler
	// legacyGet lets GET do what PUT does. Clients written before Consul 1.0 need that.
	legacyGet bool
}

// label names the route in metrics and traces. The route may be nil.
func (r *route) label() string {
	if r == nil {
		return "unsupported"
	}
	return strings.TrimSuffix(r.path, "/")
}

// A routeTable lists routes. The first route that matches a path applies.
type routeTable []route

func newRouteTable() routeTable {
	return routeTable{
		{path: "health/service/", get: healthOfService},
		{path: "health/checks/", get: checksOfService},
		{path: "health/node/", get: checksOfNode},
		{path: "health/state/", get: checksInState},

		{path: "kv/", get: getKeys, put: putKey, delete: deleteKeys},
		{path: "txn", put: runTxn},

		{path: "catalog/services", get: listServices},
		{path: "catalog/service/", get: listInstances},
		{path: "catalog/nodes", get: listNodes},
		{path: "catalog/node/", get: describeNode},
		{path: "catalog/node-services/", get: listNodeServices},
		{path: "catalog/datacenters", get: listDatacenters},

		{path: "agent/self", get: describeAgent},
		{path: "agent/members", get: listMembers},
		{path: "agent/services", get: listLocalServices},
		{path: "agent/checks", get: listLocalChecks},
		{path: "agent/reload", put: reloadAgent},
		{path: "agent/maintenance", put: setMaintenance},
		{path: "agent/service/register", put: registerService},
		{path: "agent/service/deregister/", put: deregisterService, legacyGet: true},
		{path: "agent/service/maintenance/", put: setMaintenance},
		{path: "agent/service/", get: describeLocalService},
		{path: "agent/health/service/id/", get: localHealthByID},
		{path: "agent/health/service/name/", get: localHealthByName},
		{path: "agent/check/register", put: registerCheck},
		{path: "agent/check/deregister/", put: deregisterCheck, legacyGet: true},
		{path: "agent/check/pass/", put: setCheckStatus(client.CheckPassing), legacyGet: true},
		{path: "agent/check/warn/", put: setCheckStatus(client.CheckWarning), legacyGet: true},
		{path: "agent/check/fail/", put: setCheckStatus(client.CheckCritical), legacyGet: true},
		{path: "agent/check/update/", put: updateCheck},

		{path: "session/create", put: createSession},
		{path: "session/renew/", put: renewSession},
		{path: "session/destroy/", put: destroySession},
		{path: "session/info/", get: describeSession},
		{path: "session/list", get: listSessions},
		{path: "session/node/", get: listSessions},

		{path: "status/leader", get: describeLeader},
		{path: "status/peers", get: listServers},
	}
}

// find returns the route of a decoded path and the route's argument, or nil.
func (t routeTable) find(path string) (*route, string) {
	path, ok := strings.CutPrefix(path, "/v1/")
	if !ok {
		return nil, ""
	}
	for i := range t {
		r := &t[i]
		if arg, ok := strings.CutPrefix(path, r.path); ok && (arg == "" || strings.HasSuffix(r.path, "/")) {
			return r, arg
		}
	}
	return nil, ""
}

// handlerFor returns the route's handler for the request, or an error that explains why
// there is none.
func (r *route) handlerFor(req *request) (handler, error) {
	if req.arg == "" && strings.HasSuffix(r.path, "/") && r.path != "kv/" {
		return nil, badRequestf("the path is incomplete: add a name or an ID after /v1/%s", r.path)
	}
	var allowed []string
	for _, m := range [...]struct {
		method string
		handler
	}{{http.MethodGet, r.get}, {http.MethodPut, r.put}, {http.MethodDelete, r.delete}} {
		if m.handler == nil {
			continue
		}
		if m.method == req.http.Method {
			return m.handler, nil
		}
		allowed = append(allowed, m.method)
	}
	// A browser sends no header that reveals a cross-site GET to a plain HTTP address
	// other than loopback, so browsers must not change anything with GET.
	if r.legacyGet && req.http.Method == http.MethodGet && !strings.HasPrefix(req.http.UserAgent(), "Mozilla/") {
		return r.put, nil
	}
	req.header.Set("Allow", strings.Join(allowed, ", "))
	return nil, statusErrorf(http.StatusMethodNotAllowed, "method not allowed: use %s", strings.Join(allowed, " or "))
}

// unsupportedRoute returns the error for a path that has no route. Its status is not
// 404, which clients would read as an empty result.
func unsupportedRoute(path string) error {
	const noMesh = "meshkv has no service mesh; connect to the instances that /v1/health/service/NAME lists"
	advice := "docs/reference/consul.md lists the supported routes"
	for _, known := range [...]struct{ prefix, advice string }{
		{"/v1/acl", `manage access with "meshkv token"`},
		{"/v1/agent/connect", noMesh},
		{"/v1/agent/force-leave", `use "meshkv force-leave"`},
		{"/v1/agent/join", `start the agent with --join`},
		{"/v1/agent/leave", `use "meshkv leave"`},
		{"/v1/agent/metrics", "scrape /metrics on the agent's --http address"},
		{"/v1/catalog/connect", noMesh},
		{"/v1/catalog/deregister", "use /v1/agent/service/deregister/ID at the agent where the service is registered"},
		{"/v1/catalog/register", "register the service at two or three agents with /v1/agent/service/register, and set its Address; see docs/guide/external-services.md"},
		{"/v1/config", noMesh},
		{"/v1/connect", noMesh},
		{"/v1/event", "write a key, and watch it with a blocking query"},
		{"/v1/health/connect", noMesh},
		{"/v1/namespace", "meshkv has no namespaces; use key prefixes and service names"},
		{"/v1/operator", `use "meshkv voters" and "meshkv doctor"`},
		{"/v1/query", "meshkv has no prepared queries; use /v1/health/service/NAME or DNS"},
		{"/v1/snapshot", `use "meshkv backup" and "meshkv restore"`},
		{"/ui", `open the web UI with "meshkv ui"`},
	} {
		if strings.HasPrefix(path, known.prefix) {
			advice = known.advice
		}
	}
	return statusErrorf(http.StatusNotImplemented, "meshkv does not support the route %.80q: %s", path, advice)
}
