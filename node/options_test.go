package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Every option either takes effect or is rejected, on embedded, remote and forwarded
// calls alike.
func TestOptions(t *testing.T) {
	t.Parallel()
	routes := map[string]func(*testing.T, *nodetest.Cluster) client.Cluster{
		"embedded": func(t *testing.T, cluster *nodetest.Cluster) client.Cluster { return startServer(t, cluster).Node },
		"remote": func(t *testing.T, cluster *nodetest.Cluster) client.Cluster {
			return startServer(t, cluster).Client(nil)
		},
		"forwarded": func(t *testing.T, cluster *nodetest.Cluster) client.Cluster {
			s := startServer(t, cluster)
			agent := startInMemory(cluster, node.Config{Name: "agent", Join: []string{s.Node.MeshAddr()}, Keyspaces: []string{"other"}})
			nodetest.Await(t, "the agent knows both keyspaces", func() bool {
				return value(open(t, agent, "eventual"), "a") == "1" && agent.Node.IsStrong("strong")
			})
			return agent.Node
		},
	}
	for name, connect := range routes {
		for _, mode := range []client.Mode{client.ModeEventual, client.ModeStrong} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
					c := connect(t, cluster)
					ks := openAt(t, c, string(mode))
					var s client.Strong
					if mode == client.ModeStrong {
						s = must(c.Strong(t.Context(), string(mode)))
					}
					for _, tc := range append(clienttest.OptionCases(mode, s), clienttest.KeyCases(mode, s)...) {
						t.Log("case", tc.Name)
						tc.Test(t, ks)
					}
				})
			})
		}
	}
}

// httpOptions maps "Operation.Option" to the equivalent query parameter of the HTTP
// API. The test replaces SESSION and VERSION with values that are valid in the
// keyspace.
var httpOptions = map[string]string{
	"Put.TTL": "ttl=1h", "Put.Ephemeral": "ephemeral", "Put.Durable": "durable", "Put.Acks": "acks=all", "Put.IfAbsent": "if-absent",
	"Put.IfVersion": "if-version=VERSION", "Put.After": "after=VERSION", "Put.Token": "after=", "Put.Session": "session=SESSION", "Put.Guard": "guard=1:lock",
	"Put.HideSiblings": "hide-siblings",
	"Get.Linearizable": "consistency=linearizable", "Get.Local": "consistency=local", "Get.Revision": "revision=1", "Get.After": "after=VERSION",
	"Get.Token": "after=", "Get.Siblings": "siblings",
	"Delete.Durable": "durable", "Delete.Acks": "acks=all", "Delete.IfVersion": "if-version=VERSION", "Delete.After": "after=VERSION", "Delete.Token": "after=",
	"List.Limit": "limit=1", "List.After": "after=a", "List.KeysOnly": "values=false", "List.Seen": "seen=VERSION", "List.Token": "seen=",
	"List.At": "values", "List.Local": "consistency=local", "List.Revision": "revision=1", "List.Conflicts": "conflicts",
	"Watch.From": "from=", "Watch.UpdatesOnly": "updates-only", "Watch.Exact": "exact", "Watch.Only": "only=put", "Watch.Types": "types=register",
	"Watch.NotMine": "not-mine",
}

// The HTTP API rejects the same options as the Go API, even for a keyspace that does
// not exist yet.
func TestOptionsOverHTTP(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startServer(t, cluster)
		web := n.HTTPClient()
		request := func(method, path string) (code string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, method, "http://"+n.Node.APIAddr()+path, strings.NewReader("v"))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := web.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return ""
			}
			var body struct {
				Error struct{ Code, Message string }
			}
			if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
				t.Fatal(err)
			}
			return body.Error.Code
		}
		for _, tt := range []struct {
			keyspace string
			mode     client.Mode
		}{{"eventual", client.ModeEventual}, {"strong", client.ModeStrong}, {"none", client.ModeEventual}} {
			for _, o := range client.Offers() {
				name := o.Operation + "." + o.Option
				param, known := httpOptions[name]
				if !known {
					t.Fatalf("httpOptions has no parameter for %s", name)
				}
				version, session := client.Version{}, client.SessionID(1)
				if tt.keyspace != "none" {
					version, _ = open(t, n, tt.keyspace).Put(t.Context(), "a", []byte("1"), nil)
				} else {
					version = client.Version{Inc: 1, Seq: 1}
				}
				if tt.mode == client.ModeStrong {
					s := openStrong(t, n.Node, tt.keyspace)
					x, err := s.NewSession(t.Context(), nil)
					if err != nil {
						t.Fatal(err)
					}
					session = x.ID()
				}
				param = strings.NewReplacer("VERSION", version.String(), "SESSION", session.String()).Replace(param)
				method, path := http.MethodGet, "/v1/kv/%s/a?%s"
				switch o.Operation {
				case "Put", "Delete":
					method = strings.ToUpper(o.Operation)
				case "List":
					path = "/v1/keys/%s?%s"
				case "Watch":
					path = "/v1/watch/%s?%s"
				}
				want := ""
				switch refusal := o.Refusal(tt.mode); {
				case errors.Is(refusal, client.ErrNeedsStrong):
					want = "needs_strong"
				case errors.Is(refusal, client.ErrNeedsEventual):
					want = "needs_eventual"
				}
				got := request(method, fmt.Sprintf(path, tt.keyspace, param)+"&timeout=200ms")
				if rejected := strings.HasPrefix(got, "needs_"); got != want && (want != "" || rejected) {
					t.Errorf("%s in keyspace %s, with %s: got code %q, want %q", name, tt.keyspace, param, got, want)
				}
			}
		}
	})
}
