package api_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/trust"
)

// A route is a request and the grants that it requires. If grants is empty, any
// permission suffices.
type route struct {
	method, target, body string
	grants               string // comma-separated
}

// open marks routes that need no credentials. Separate tests check what they return.
const open = "open"

// routes has at least one request for each handler.
var routes = []route{
	{"PUT", "/v1/kv/k/key", "v", "write k"},
	{"PUT", "/v1/kv/s/key?if-absent", "v", "write s,read s"},
	{"GET", "/v1/kv/k/key", "", "read k"},
	{"HEAD", "/v1/kv/k/key", "", "read k"},
	{"DELETE", "/v1/kv/k/other", "", "write k,read k"},
	{"GET", "/v1/keys/k", "", "read k"},
	{"GET", "/v1/keys/k?consistency=linearizable", "", "read k"},
	{"GET", "/v1/watch/k", "", "read k"},
	{"GET", "/v1/digest/k", "", "read k"},
	{"GET", "/v1/history/k/key", "", "read k"},
	{"GET", "/v1/changes/k?since=1m", "", "read k"},
	{"GET", "/v1/bursts/k?since=1m", "", "read k"},
	{"GET", "/v1/past/k?at=1m", "", "read k"},
	{"GET", "/v1/past/k/key?at=1m", "", "read k"},
	{"POST", "/v1/update/k", `{"changes":[{"verb":"put","key":"x","value":"v"}]}`, "write k"},
	{"GET", "/v1/keyspaces", "", ""},
	{"GET", "/v1/keyspaces/k", "", "read k"},
	{"GET", "/v1/keyspaces/s", "", "read s"},
	{"POST", "/v1/keyspaces/new", `{"mode":"eventual"}`, "admin new"},
	{"POST", "/v1/keyspaces/new", `{"join":true}`, "admin new"},
	{"POST", "/v1/keyspaces/new", `{"allow_drops":"1m"}`, "admin new"},
	{"DELETE", "/v1/keyspaces/new", "", "admin new"},
	{"GET", "/v1/keyspaces/s/strong", "", "read s"},
	{"GET", "/v1/keyspaces/k/settings", "", "read k"},
	{"POST", "/v1/keyspaces/k/settings", `{"max_value":1024}`, "admin k"},
	{"POST", "/v1/keyspaces/s/check", "", "read s"},
	{"POST", "/v1/keyspaces/s/recover", `{"survivor":"s1"}`, "admin s"},
	{"PUT", "/v1/keyspaces/s/voters", `{"voters":1}`, "admin s"},
	{"POST", "/v1/keyspaces/s/voters/s1", "", "admin s"},
	{"DELETE", "/v1/keyspaces/s/voters/s9", "", "admin s"},
	{"POST", "/v1/session/s", "", "write s"},
	{"PUT", "/v1/session/s/7", "", "write s"},
	{"DELETE", "/v1/session/s/7", "", "write s"},
	{"GET", "/v1/session/s", "", "read s"},
	{"GET", "/v1/lock/s", "", "read s"},
	{"GET", "/v1/lock/s/l", "", "read s"},
	{"POST", "/v1/lock/s/l", `{"session":"7"}`, "write s"},
	{"DELETE", "/v1/lock/s/l?session=7", "", "write s"},
	{"GET", "/v1/election/s/e", "", "read s"},
	{"POST", "/v1/election/s/e", `{"session":"7"}`, "write s"},
	{"PUT", "/v1/election/s/e", `{"token":7}`, "write s"},
	{"GET", "/v1/election/s/e/watch", "", "read s"},
	{"PUT", "/v1/pool/s/p", `{"first":1,"last":9}`, "write s"},
	{"GET", "/v1/pool/s/p", "", "read s"},
	{"POST", "/v1/pool/s/p", "", "write s"},
	{"DELETE", "/v1/pool/s/p", "", "write s"},
	{"POST", "/v1/txn/s", `{"then":[{"put":{"key":"x","value":"v"}}]}`, "write s"},
	{"PUT", "/v1/local/services/web-1", `{"name":"Web"}`, "write _services/web/"},
	{"GET", "/v1/services", "", "read _services/db/"},
	{"GET", "/v1/services/web", "", "read _services/web/"},
	{"GET", "/v1/instances", "", "read _services/db/"},
	{"GET", "/v1/local/services", "", "write _services/web/"},
	{"PUT", "/v1/local/checks/c?service=web-1", `{"ttl":"1m"}`, "write _services/web/"},
	{"POST", "/v1/local/checks/c", "", "write _services/web/"},
	{"DELETE", "/v1/local/checks/c", "", "write _services/web/"},
	{"PUT", "/v1/local/maintenance/web-1", "", "write _services/web/"},
	{"DELETE", "/v1/local/maintenance/web-1", "", "write _services/web/"},
	{"PUT", "/v1/local/maintenance", "", "write _services"},
	{"DELETE", "/v1/local/maintenance", "", "write _services"},
	{"DELETE", "/v1/local/services/web-1", "", "write _services/web/"},
	{"POST", "/v1/hold?timeout=1s", `{"service":{"name":"web"}}`, "write _services/web/"},
	{"POST", "/v1/hold?timeout=1s", `{"keyspace":"k","key":"held"}`, "write k"},
	{"GET", "/v1/members", "", ""},
	{"GET", "/v1/status", "", ""},
	{"GET", "/metrics", "", ""},
	{"POST", "/v1/sign-in", "", ""},
	{"PUT", "/v1/sign-in", "", open},
	{"GET", "/v1/sign-in", "", open},
	{"DELETE", "/v1/sign-in", "", open},
	{"POST", "/v1/members/unknown/force-leave", "", "admin *"},
	{"POST", "/v1/servers/s9/decommission", "", "admin *"},
	{"DELETE", "/v1/servers/s9/decommission", "", "admin *"},
	{"POST", "/v1/recover", `{"dry_run":true}`, "admin *"},
	{"GET", "/v1/clients", "", "admin *"},
	{"POST", "/v1/clients/made", `{"read":["k"],"token":true}`, "admin *"},
	{"DELETE", "/v1/clients/made", "", "admin *"},
	{"POST", "/v1/members/s9/revoke", "", "admin *"},
	{"POST", "/v1/join-tokens", `{"valid":"1h"}`, "admin *"},
	{"POST", "/v1/authority/finish", "", "admin *"},
	{"GET", "/v1/counter/k/c", "", "read k"},
	{"POST", "/v1/counter/k/c", `{"add":1}`, "write k"},
	{"GET", "/v1/set/k/set", "", "read k"},
	{"POST", "/v1/set/k/set", `{"add":["a"]}`, "write k"},
	{"GET", "/v1/map/k/map", "", "read k"},
	{"POST", "/v1/map/k/map", `{"put":{"a":"v"}}`, "write k"},
	{"GET", "/v1/flag/k/flag", "", "read k"},
	{"POST", "/v1/flag/k/flag", `{"enable":true}`, "write k"},
	{"GET", "/v1/log/k/log", "", "read k"},
	{"POST", "/v1/log/k/log", `{"append":["a"]}`, "write k"},
	{"GET", "/v1/bounded/k/bounded", "", "read k"},
	{"POST", "/v1/bounded/k/bounded", `{"create":{"value":1}}`, "write k"},
	{"DELETE", "/v1/election/s/e?session=7", "", "write s"},
	{"GET", "/v1/keyspaces/", "", ""},
	{"POST", "/v1/leave", "", "admin *"}, // must be last, because the node stops serving
}

// handlers returns the names of all methods that have the signature of a handler.
func handlers(t *testing.T) (names []string) {
	t.Helper()
	for _, path := range must(filepath.Glob("*.go")) {
		for _, d := range must(parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)).Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Recv == nil || len(f.Type.Params.List) != 5 || f.Type.Results == nil || len(f.Type.Results.List) != 1 {
				continue
			}
			if last, ok := f.Type.Params.List[4].Type.(*ast.StarExpr); ok {
				if name, ok := last.X.(*ast.Ident); ok && name.Name == "query" {
					names = append(names, f.Name.Name)
				}
			}
		}
	}
	return names
}

// Each route is denied without a credential and with a credential that lacks one of the
// required permissions, and is allowed with exactly those permissions.
func TestPermissionsOfRoutes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		left := handlers(t)
		if len(left) < 30 {
			t.Fatalf("only %d handlers found", len(left))
		}
		s := newSecured(t, cluster)
		weak := s.client("weak", "read other", "write other", "admin other")
		for _, r := range routes {
			handler := api.HandlerOf(r.method, r.target)
			left = slices.DeleteFunc(left, func(name string) bool { return name == handler })
			if r.grants == open {
				continue
			}
			want := func(who string, token *trust.AccessToken, denied int) {
				t.Helper()
				status, answer := s.http(r.method, r.target, r.body, token)
				refused := status == http.StatusForbidden || status == http.StatusUnauthorized
				if refused != (denied != 0) || refused && status != denied {
					t.Errorf("%s %s for %s: got %d %s", r.method, r.target, who, status, answer)
				}
			}
			want("no credential", nil, http.StatusUnauthorized)
			unknown := trust.NewAccessToken(s.vault.Authority().Hash)
			want("an unknown token", &unknown, http.StatusUnauthorized)
			if r.grants == "" {
				want("any client", &weak, 0)
				continue
			}
			want("a client of another keyspace", &weak, http.StatusForbidden)
			grants := strings.Split(r.grants, ",")
			for i := range grants {
				if len(grants) > 1 {
					lacks := s.client("lacks", slices.Delete(slices.Clone(grants), i, i+1)...)
					want("a client without "+grants[i], &lacks, http.StatusForbidden)
				}
			}
			right := s.client("right", grants...)
			want("a client with "+r.grants, &right, 0)
		}
		if len(left) > 0 {
			t.Errorf("no row for %v", left)
		}
	})
}

// Health probes need no credential, but reveal no reasons without one.
func TestOpenRoutes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		for _, target := range []string{"/livez", "/readyz", "/readyz?verbose"} {
			if status, answer := s.http("GET", target, "", nil); status != http.StatusOK || answer != "ok\n" {
				t.Errorf("%s: got %d %q", target, status, answer)
			}
		}
	})
}
