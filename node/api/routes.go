package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/format/body"
)

// A handler serves one route. If it returns an error before writing anything, the
// caller writes the error response. Once a stream has started, the handler must report
// errors within the stream and return them as errStreamed.
type handler func(s *Server, ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error

// A route is an HTTP method and a path pattern relative to /v1/. Upper-case segments of
// the pattern are variables, which are percent-encoded in a request. The value of
// KEYSPACE is stored in call.keyspace, and that of any other variable in call.key. Only
// KEY may contain slashes.
type route struct {
	method, path string
	op           operation
	serve        handler
}

// public reports whether the route needs no credentials. The web UI uses such routes to
// sign in and to query its own permissions.
func (rt *route) public() bool { return rt.path == "sign-in" && rt.method != http.MethodPost }

// routes is the routing table. Routes with the same path must be adjacent, and a path
// must come after any more specific path that it would also match. The table is never
// modified.
var routes = newRoutes()

func newRoutes() []route {
	hold := route{"POST", "hold", opHold, (*Server).postHold}
	if !features.HTTP {
		return []route{hold} // the Go client uses this route
	}
	listKeyspaces := list(client.OpKeyspaces, false, func(all []client.KeyspaceInfo) any { return keyspacesJSON{all} })
	return []route{
		{"GET", "kv/KEYSPACE/KEY", opGet, (*Server).getKey},
		{"HEAD", "kv/KEYSPACE/KEY", opGet, (*Server).getKey},
		{"PUT", "kv/KEYSPACE/KEY", opPut, (*Server).putKey},
		{"DELETE", "kv/KEYSPACE/KEY", opDelete, (*Server).deleteKey},
		{"GET", "keys/KEYSPACE", opList, (*Server).listKeys},
		{"GET", "watch/KEYSPACE", opWatch, (*Server).watchKeys},
		{"GET", "digest/KEYSPACE", opDigest, document(client.OpDigest)},
		{"GET", "history/KEYSPACE/KEY", opHistory, (*Server).getHistory},
		{"GET", "changes/KEYSPACE", opHistory, readPast(client.OpChangesSince, "since")},
		{"GET", "bursts/KEYSPACE", opHistory, (*Server).getBursts},
		{"GET", "past/KEYSPACE", opHistory, readPast(client.OpListAt, "at")},
		{"GET", "past/KEYSPACE/KEY", opHistory, readPast(client.OpGetAt, "at")},

		{"POST", "update/KEYSPACE", opUpdate, (*Server).postUpdate},
		{"GET", "counter/KEYSPACE/KEY", opView, getView(client.TypeCounter)},
		{"POST", "counter/KEYSPACE/KEY", opUpdate, postType[body.Counter](body.CounterShape, false)},
		{"GET", "set/KEYSPACE/KEY", opElements, getElements(client.TypeSet)},
		{"POST", "set/KEYSPACE/KEY", opUpdate, postType[body.Set](body.SetShape, true)},
		{"GET", "map/KEYSPACE/KEY", opElements, getElements(client.TypeMap)},
		{"POST", "map/KEYSPACE/KEY", opUpdate, postType[body.Map](body.MapShape, true)},
		{"GET", "flag/KEYSPACE/KEY", opView, getView(client.TypeFlag, client.TypeInverseFlag)},
		{"POST", "flag/KEYSPACE/KEY", opUpdate, postType[body.Flag](body.FlagShape, false)},
		{"GET", "log/KEYSPACE/KEY", opElements, getElements(client.TypeLog)},
		{"POST", "log/KEYSPACE/KEY", opUpdate, postType[body.Log](body.LogShape, false)},
		{"GET", "bounded/KEYSPACE/KEY", opView, getView(client.TypeBounded)},
		{"POST", "bounded/KEYSPACE/KEY", opUpdate, postType[body.Bounded](body.BoundedShape, false)},

		{"POST", "txn/KEYSPACE", opTxn, (*Server).postTxn},
		{"GET", "session/KEYSPACE", opSession, (*Server).getSessions},
		{"POST", "session/KEYSPACE", opSession, (*Server).postSession},
		{"PUT", "session/KEYSPACE/ID", opSession, (*Server).putSession},
		{"DELETE", "session/KEYSPACE/ID", opSession, (*Server).deleteSession},
		{"GET", "lock/KEYSPACE", opLock, (*Server).getLocks},
		{"GET", "lock/KEYSPACE/KEY", opLock, (*Server).getLock},
		{"POST", "lock/KEYSPACE/KEY", opLock, (*Server).postLock},
		{"DELETE", "lock/KEYSPACE/KEY", opLock, (*Server).deleteLock},
		{"GET", "election/KEYSPACE/KEY/watch", opWatch, (*Server).watchElection},
		{"GET", "election/KEYSPACE/KEY", opLock, (*Server).getElection},
		{"PUT", "election/KEYSPACE/KEY", opLock, (*Server).putElection},
		{"POST", "election/KEYSPACE/KEY", opLock, (*Server).postElection},
		{"DELETE", "election/KEYSPACE/KEY", opLock, (*Server).deleteLock},
		{"GET", "pool/KEYSPACE/KEY", opPool, (*Server).getPool},
		{"PUT", "pool/KEYSPACE/KEY", opPool, (*Server).putPool},
		{"POST", "pool/KEYSPACE/KEY", opPool, (*Server).postPool},
		{"DELETE", "pool/KEYSPACE/KEY", opPool, (*Server).deletePool},

		{"GET", "services", opServices, (*Server).getServices},
		{"GET", "services/NAME", opServices, (*Server).getInstances},
		{"GET", "instances", opServices, (*Server).getInstances},
		{"GET", "local/services", opServices, (*Server).getLocalServices},
		{"PUT", "local/services/KEY", opRegister, (*Server).putService},
		{"DELETE", "local/services/KEY", opRegister, (*Server).deleteService},
		{"PUT", "local/checks/KEY", opRegister, (*Server).putCheck},
		{"POST", "local/checks/KEY", opRegister, (*Server).postCheck},
		{"DELETE", "local/checks/KEY", opRegister, (*Server).deleteCheck},
		{"PUT", "local/maintenance", opRegister, (*Server).setMaintenance},
		{"DELETE", "local/maintenance", opRegister, (*Server).setMaintenance},
		{"PUT", "local/maintenance/KEY", opRegister, (*Server).setMaintenance},
		{"DELETE", "local/maintenance/KEY", opRegister, (*Server).setMaintenance},
		hold,

		{"GET", "keyspaces", opKeyspaces, listKeyspaces},
		{"GET", "keyspaces/", opKeyspaces, listKeyspaces},
		{"GET", "keyspaces/KEYSPACE", opInfo, (*Server).getInfo},
		{"POST", "keyspaces/KEYSPACE", opOther, (*Server).postKeyspace},
		{"DELETE", "keyspaces/KEYSPACE", opOther, (*Server).deleteKeyspace},
		{"GET", "keyspaces/KEYSPACE/settings", opAdmin, document(client.OpSettings)},
		{"POST", "keyspaces/KEYSPACE/settings", opAdmin, (*Server).postSettings},
		{"GET", "keyspaces/KEYSPACE/strong", opAdmin, document(client.OpStrongInfo)},
		{"POST", "keyspaces/KEYSPACE/check", opAdmin, document(client.OpCompareReplicas)},
		{"POST", "keyspaces/KEYSPACE/recover", opAdmin, (*Server).postRecover},
		{"PUT", "keyspaces/KEYSPACE/voters", opAdmin, (*Server).putVoters},
		{"POST", "keyspaces/KEYSPACE/voters/SERVER", opAdmin, done(client.OpAddVoter, func(c *call) any { return voterAddedJSON{Name: c.keyspace, Added: c.key} })},
		{"DELETE", "keyspaces/KEYSPACE/voters/SERVER", opAdmin, done(client.OpRemoveVoter, func(c *call) any { return voterRemovedJSON{Name: c.keyspace, Removed: c.key} })},
		{"POST", "servers/SERVER/decommission", opAdmin, done(client.OpDecommission, func(c *call) any { return decommissionedJSON{c.key} })},
		{"DELETE", "servers/SERVER/decommission", opAdmin, done(client.OpTakeBack, func(c *call) any { return takenBackJSON{c.key} })},
		{"POST", "recover", opAdmin, (*Server).postRecoverAll},

		{"GET", "members", opMembers, list(client.OpMembers, true, func(all []client.Member) any { return membersJSON{all} })},
		{"POST", "members/MEMBER/force-leave", opForceLeave, done(client.OpForceLeave, func(c *call) any { return memberLeftJSON{c.key} })},
		{"POST", "members/MEMBER/revoke", opAdmin, (*Server).postRevoke},
		{"GET", "status", opStatus, (*Server).getStatus},
		{"POST", "leave", opLeave, (*Server).postLeave},
		{"GET", "clients", opAdmin, list(client.OpClients, false, func(all []client.Access) any { return clientsJSON{all} })},
		{"POST", "clients/CLIENT", opAdmin, (*Server).postClient},
		{"DELETE", "clients/CLIENT", opAdmin, done(client.OpRemoveClient, func(c *call) any { return clientRemovedJSON{c.key} })},
		{"POST", "authority/STEP", opAdmin, done(client.OpRotateAuthority, func(c *call) any { return rotationJSON{c.key} })},
		{"POST", "join-tokens", opAdmin, (*Server).postJoinToken},
		{"GET", "sign-in", opOther, (*Server).getSignIn},
		{"PUT", "sign-in", opOther, (*Server).putSignIn},
		{"POST", "sign-in", opOther, (*Server).postSignIn},
		{"DELETE", "sign-in", opOther, (*Server).deleteSignIn},
	}

}

// noRoute is the route of a request that matches nothing.
var noRoute = route{op: opOther}

// routeOf matches a request's method and path against the routing table.
func routeOf(method, path string) (*call, error) {
	c := &call{route: &noRoute}
	rest, ok := strings.CutPrefix(path, "/v1/")
	if !ok {
		return c, fmt.Errorf("%w: no such path; the API is under /v1/ and the web UI is at /ui/; the health probes are /livez and /readyz", client.ErrNotFound)
	}
	first, _, _ := strings.Cut(rest, "/")
	// The variable found is the pattern that matches the path. The variable like is the
	// first pattern with the same first segment as the path; if nothing matches, the
	// error suggests it.
	var like, found string
	var allowed []string
	for i := range routes {
		rt := &routes[i]
		if begin, _, _ := strings.Cut(rt.path, "/"); begin != first || found != "" && rt.path != found {
			continue
		}
		like = cmp.Or(like, rt.path)
		if found == "" {
			is, complete := c.match(rt.path, rest)
			if is && !complete {
				return c, errPath(rt.path)
			}
			if !is {
				continue
			}
			found = rt.path
		}
		if rt.method == method {
			if c.route = rt; c.key != "" {
				return c, client.CheckKey(c.key)
			}
			return c, nil
		}
		allowed = append(allowed, rt.method)
	}
	longer := longerPath(method, strings.TrimSuffix(rest, "/"))
	switch {
	case found != "" && strings.HasPrefix(longer, found+"/"), found == "" && strings.Contains(longer, "/KEYSPACE"):
		return c, errPath(longer)
	case found != "":
		return c, errMethod{strings.Join(allowed, ", ")}
	case strings.Contains(like, "/KEYSPACE"):
		return c, errPath(like)
	case slices.Contains([]string{"catalog", "health", "agent", "session", "acl"}, first):
		return c, fmt.Errorf("%w: no such path in the HTTP API; Consul's API has its own port, which the setting consul enables", client.ErrNotFound)
	case strings.HasSuffix(path, "/"):
		return c, fmt.Errorf("%w: no such path; try it without the slash at the end", client.ErrNotFound)
	}
	return c, fmt.Errorf("%w: no such path in the HTTP API", client.ErrNotFound)
}

// longerPath helps to explain a path that lacks its last segment, such as a key. It
// returns the pattern for this HTTP method that the path would match with one more
// variable segment, or "" if there is none.
func longerPath(method, path string) string {
	for i := range routes {
		pattern := routes[i].path
		at := strings.LastIndex(pattern, "/")
		if routes[i].method != method || at < 0 || pattern[at+1:] == "" || pattern[at+1:] != strings.ToUpper(pattern[at+1:]) {
			continue
		}
		if is, _ := new(call).match(pattern[:at], path); is {
			return pattern
		}
	}
	return ""
}

func errPath(path string) error {
	if strings.HasPrefix(path, "kv/") { // Consul lists keys under this path
		return fmt.Errorf("%w: the path must be /v1/%s, percent-encoded; GET /v1/keys/KEYSPACE lists keys, and Consul's API has its own port", client.ErrBadRequest, path)
	}
	return fmt.Errorf("%w: the path must be /v1/%s, percent-encoded", client.ErrBadRequest, path)
}

// match reports whether path matches pattern, and stores the values of the pattern's
// variables in c. The result complete is true if none of those values is empty.
func (c *call) match(pattern, path string) (is, complete bool) {
	parts, given := strings.Split(pattern, "/"), strings.Split(path, "/")
	if more, at := len(given)-len(parts), slices.Index(parts, "KEY"); more > 0 && at >= 0 { // the extra slashes belong to the key
		given = slices.Replace(given, at, at+more+1, strings.Join(given[at:at+more+1], "/"))
	}
	if len(given) != len(parts) {
		return false, false
	}
	complete = true
	for i, part := range parts {
		if part == "" || part != strings.ToUpper(part) {
			if part != given[i] {
				return false, false
			}
			continue
		}
		value, _ := url.PathUnescape(given[i]) // net/http has already rejected invalid escapes
		complete = complete && value != ""
		if part == "KEYSPACE" {
			c.keyspace = value
		} else {
			c.key = value
		}
	}
	return true, complete
}

// document returns a handler that executes op on the path's keyspace and key, and
// responds with the resulting document.
func document(op client.Operation) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
		return s.respond(ctx, w, q, &client.Call{Op: op, Keyspace: c.keyspace, Key: c.key})
	}
}

// list returns a handler that executes op and responds with the rendered items. If
// relayable is true, the query parameter "member" selects the node that answers.
func list[T any](op client.Operation, relayable bool, render func([]T) any) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
		req := &client.Call{Op: op}
		if relayable {
			req.Member = q.string("member")
		}
		if err := q.finish(); err != nil {
			return err
		}
		reply, err := s.Call(ctx, req)
		if err != nil {
			return err
		}
		all, _ := reply.Document.([]T)
		return writeJSON(w, render(orEmpty(all)))
	}
}

// done returns a handler that executes op on the path's keyspace and key, and responds
// with a confirmation such as {"name":KEYSPACE,"added":SERVER}.
func done(op client.Operation, confirmation func(*call) any) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
		if err := q.finish(); err != nil {
			return err
		}
		if _, err := s.Call(ctx, &client.Call{Op: op, Keyspace: c.keyspace, Key: c.key}); err != nil {
			return err
		}
		return writeJSON(w, confirmation(c))
	}
}
