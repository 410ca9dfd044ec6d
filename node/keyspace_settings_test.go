package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func ptr[T any](v T) *T { return &v }

func change(t *testing.T, o client.KeyspaceOperator, name string, c client.SettingsChange) client.KeyspaceSettings {
	t.Helper()
	s, err := o.ChangeSettings(t.Context(), name, c)
	if err != nil {
		t.Fatalf("change the settings of %s: %v", name, err)
	}
	return s
}

func refused(err error) bool { return errors.Is(err, client.ErrFrozen) }

func tryPut(ks client.Keyspace, key string) error {
	_, err := ks.Put(context.Background(), key, []byte("v"), nil)
	return err
}

// Settings changed on one node apply on every node: to the first write after a join or
// a restart, and to forwarded writes. Removing the keyspace deletes them.
func TestSettingsEverywhere(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"other"}})
		mustPut(t, open(t, nodes[0], "ks"), "k", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)

		nodetest.Await(t, "the node without a replica knows the keyspace", func() bool { _, err := out.Node.Settings(t.Context(), "ks"); return err == nil })
		got := change(t, out.Node, "ks", client.SettingsChange{Frozen: ptr(true), MaxKeys: ptr(int64(7))})
		want := client.KeyspaceSettings{Frozen: true, MaxKeys: 7}
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		for _, n := range []*nodetest.Machine{nodes[0], nodes[1], third} {
			ks := open(t, n, "ks")
			nodetest.Await(t, "frozen at "+n.Name(), func() bool { return refused(tryPut(ks, "k")) })
			if info, err := ks.Info(t.Context()); err != nil || info.Settings != want {
				t.Errorf("%s: got %+v, %v", n.Name(), info, err)
			}
		}
		nodetest.Await(t, "forwarded writes are rejected", func() bool { return refused(tryPut(open(t, out, "ks"), "k")) })
		mustJoin(t, out, "ks")
		if err := tryPut(open(t, out, "ks"), "k"); !refused(err) {
			t.Errorf("the first put after it was joined: %v", err)
		}
		third.Restart()
		if err := tryPut(open(t, third, "ks"), "k"); !refused(err) {
			t.Errorf("the first put after a restart: %v", err)
		}

		if got := change(t, third.Node, "ks", client.SettingsChange{Frozen: ptr(false)}); got != (client.KeyspaceSettings{MaxKeys: 7}) {
			t.Errorf("thawed: got %+v", got)
		}
		mustPut(t, open(t, third, "ks"), "k", "3", nil) // the change applies to the local replica at once
		nodetest.Await(t, "thawed elsewhere", func() bool { return tryPut(open(t, nodes[1], "ks"), "k") == nil })

		nodetest.Await(t, "the remover knows of the restarted node's write", func() bool {
			return slices.Equal(inRegistry(t, nodes[0], ""), inRegistry(t, third, ""))
		})
		change(t, third.Node, "ks", client.SettingsChange{Frozen: ptr(true)})
		mustRemove(t, nodes[0].Node, "ks")
		all := []*nodetest.Machine{nodes[0], nodes[1], third, out}
		for _, n := range all {
			nodetest.Await(t, "removed at "+n.Name(), func() bool { return !holds(t, n, "ks") })
		}
		if _, err := nodes[0].Node.EraseKeyspace(t.Context(), "ks"); err != nil { // until then, a restore needs the late setting
			t.Fatal(err)
		}
		nodetest.Settle(3 * time.Minute)
		for _, n := range all {
			if left := inRegistry(t, n, "ks/"); len(left) > 0 {
				t.Errorf("%s still has the settings %q", n.Name(), left)
			}
		}
		mustPut(t, open(t, nodes[1], "ks"), "new", "1", nil)
		nodetest.AwaitConverged(t, "ks", all...)
		for _, n := range all {
			mustPut(t, open(t, n, "ks"), "new", "2", nil)
			if s, err := n.Node.Settings(t.Context(), "ks"); err != nil || s != (client.KeyspaceSettings{}) {
				t.Errorf("%s: settings of the new generation: got %+v, %v", n.Name(), s, err)
			}
		}
		change(t, nodes[1].Node, "ks", client.SettingsChange{Rate: ptr(int64(9))})
		if got := inRegistry(t, nodes[1], "ks"); !slices.Equal(got, []string{"ks", "ks#1/rate"}) {
			t.Errorf("entries of the keyspace registry: got %q", got)
		}
		change(t, nodes[1].Node, "ks", client.SettingsChange{SettleAfterMs: ptr(int64(1500))})
		nodetest.Await(t, "the setting has replicated", func() bool {
			s, err := nodes[0].Node.Settings(t.Context(), "ks")
			return err == nil && s == client.KeyspaceSettings{Rate: 9, SettleAfterMs: 1500}
		})
		change(t, nodes[1].Node, "ks", client.SettingsChange{SettleAfterMs: ptr(int64(0))})
		if n := statusOf(t, nodes[0]).Drops["catalog_malformed"] + statusOf(t, nodes[0]).Drops["setting_not_understood"]; n != 0 {
			t.Errorf("%d entries of the keyspace registry were not understood", n)
		}
	})
}

// inRegistry returns the keys of the registry that have the prefix.
func inRegistry(t *testing.T, n *nodetest.Machine, prefix string) (keys []string) {
	t.Helper()
	ks, err := n.Node.Lookup("_keyspaces")
	if err != nil {
		t.Fatal(err)
	}
	for e, err := range ks.List(t.Context(), prefix, nil) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, e.Key)
	}
	return keys
}

func TestSettingsRefusals(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startInMemory(cluster, node.Config{Name: "n1", Keyspaces: []string{"here"}})
		for _, c := range []struct {
			name   string
			ks     string
			change client.SettingsChange
			want   error
		}{
			{"system keyspace", "_members", client.SettingsChange{Rate: ptr(int64(1))}, client.ErrDenied},
			{"invalid name", "A", client.SettingsChange{Rate: ptr(int64(1))}, client.ErrBadRequest},
			{"unknown keyspace", "elsewhere", client.SettingsChange{Rate: ptr(int64(1))}, client.ErrNotFound},
			{"negative", "here", client.SettingsChange{Rate: ptr(int64(-1))}, client.ErrBadRequest},
			{"max_value above 1 MiB", "here", client.SettingsChange{MaxValue: ptr(int64(1<<20 + 1))}, client.ErrBadRequest},
			{"max_value above the eventual limit", "here", client.SettingsChange{MaxValue: ptr(int64(64<<10 + 1))}, client.ErrBadRequest},
			{"schema too long", "here", client.SettingsChange{Schema: ptr(strings.Repeat(" ", client.MaxSchema+1))}, client.ErrTooLarge},
			{"invalid schema", "here", client.SettingsChange{Schema: ptr("{")}, client.ErrBadRequest},
		} {
			if _, err := n.Node.ChangeSettings(t.Context(), c.ks, c.change); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", c.name, err, c.want)
			}
		}
		if holds(t, n, "here") {
			t.Error("a rejected change created the keyspace")
		}
		change(t, n.Node, "here", client.SettingsChange{MaxKeys: ptr(int64(1))})
		mustPut(t, open(t, n, "here"), "a", "1", nil)
		if err := tryPut(open(t, n, "here"), "b"); !errors.Is(err, client.ErrFull) {
			t.Errorf("limit set before the first put: got %v, want ErrFull", err)
		}
		st, err := n.Node.Status(t.Context())
		if err != nil || st.Keyspaces[len(st.Keyspaces)-1].Refused["max_keys"] != 1 {
			t.Errorf("status: %+v, %v", st.Keyspaces, err)
		}
	})
}

// Settings and History work over the native protocol and over HTTP.
func TestSettingsAndHistoryOverAPI(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startInMemory(cluster, node.Config{Name: "n1"})
		c := n.Client(nil)
		if _, err := c.Settings(t.Context(), "ks"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("settings of a missing keyspace: %v", err)
		}
		if _, err := c.History(t.Context(), "ks", "k", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("history of a missing keyspace: %v", err)
		}
		schema := `{"type":"object","required":["vtep"]}`
		got := change(t, c, "ks", client.SettingsChange{Schema: &schema, Rate: ptr(int64(100))})
		if want := (client.KeyspaceSettings{Schema: schema, Rate: 100}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		ks := open(t, n, "ks")
		mustPut(t, ks, "k", `{"vtep":"10.0.0.1"}`, nil)
		mustPut(t, ks, "k", `{"vtep":"10.0.0.2"}`, nil)
		h, err := c.History(t.Context(), "ks", "k", nil)
		if err != nil || len(h.Events) != 2 || h.Node != "n1" {
			t.Fatalf("history: got %+v, %v", h, err)
		}
		embedded, err := n.Node.History(t.Context(), "ks", "k", nil)
		if err != nil || len(embedded.Events) != 2 || embedded.Events[0].Version != h.Events[0].Version || !embedded.Events[0].Arrived.Equal(h.Events[0].Arrived) ||
			len(h.Events[0].Removes) != 1 || h.Events[0].Removes[0] != h.Events[1].Version || string(h.Events[1].Value) != `{"vtep":"10.0.0.1"}` {
			t.Errorf("history: got %+v remote, %+v embedded, %v", h, embedded, err)
		}

		call := func(method, path, body string, status int, into any) {
			t.Helper()
			code, text := callHTTP(t, n, method, path, body)
			if code != status {
				t.Fatalf("%s %s: %d %s; want %d", method, path, code, text, status)
			}
			if err := json.Unmarshal([]byte(text), into); err != nil {
				t.Fatalf("%s %s: %s: %v", method, path, text, err)
			}
		}
		var settings client.KeyspaceSettings
		call("GET", "/v1/keyspaces/ks/settings", "", 200, &settings)
		if settings != got {
			t.Errorf("GET: got %+v, want %+v", settings, got)
		}
		var failed struct {
			Error struct{ Code, Message string }
		}
		call("PUT", "/v1/kv/ks/k", `{}`, 400, &failed)
		if failed.Error.Code != "bad_request" || !strings.Contains(failed.Error.Message, "#/required") {
			t.Errorf("put that violates the schema: got %+v", failed)
		}
		call("POST", "/v1/keyspaces/ks/settings", `{"frozen":true,"schema":{"type":"integer"}}`, 200, &settings)
		if want := (client.KeyspaceSettings{Frozen: true, Rate: 100, Schema: `{"type":"integer"}`}); settings != want {
			t.Errorf("POST: got %+v, want %+v", settings, want)
		}
		call("PUT", "/v1/kv/ks/k", `1`, 409, &failed)
		if failed.Error.Code != "frozen" {
			t.Errorf("frozen: got %+v", failed)
		}
		call("DELETE", "/v1/kv/ks/k", "", 409, &failed)
		remote := openAt(t, c, "ks")
		if _, err := remote.Put(t.Context(), "k", []byte("1"), nil); !errors.Is(err, client.ErrFrozen) {
			t.Errorf("frozen, native: got %v", err)
		}
		var info struct{ Settings client.KeyspaceSettings }
		call("GET", "/v1/keyspaces/ks", "", 200, &info)
		if info.Settings != settings {
			t.Errorf("info: got %+v", info)
		}
		call("POST", "/v1/keyspaces/ks/settings", `{"schema":null,"frozen":false,"rate":0}`, 200, &settings)
		if settings = (client.KeyspaceSettings{}); settings != change(t, c, "ks", client.SettingsChange{}) {
			t.Error("the settings were not reset")
		}
		call("POST", "/v1/keyspaces/ks/settings", `{"frozen":true,"max_value":65536,"max_keys":2,"max_bytes":3,"rate":4,"settle_after_ms":5,"schema":true,"order":"causal"}`, 200, &settings)
		if want := (client.KeyspaceSettings{Frozen: true, MaxValue: 65536, MaxKeys: 2, MaxBytes: 3, Rate: 4, SettleAfterMs: 5, Schema: "true", Order: client.OrderCausal}); settings != want {
			t.Errorf("POST of all: got %+v, want %+v", settings, want)
		}
		var none client.KeyspaceSettings
		call("POST", "/v1/keyspaces/ks/settings", `{"frozen":null,"max_value":null,"max_keys":null,"max_bytes":null,"rate":null,"settle_after_ms":null,"schema":null,"order":null}`, 200, &none)
		if none != (client.KeyspaceSettings{}) {
			t.Errorf("null for each: got %+v, want none", none)
		}
		call("POST", "/v1/keyspaces/ks/settings", `{"max_bytes":"10MB"}`, 400, &failed)
		if got, want := fmt.Sprint(failed), "max_bytes is a JSON string but must be an integer"; !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
		call("POST", "/v1/keyspaces/ks/settings", `{"quota":1}`, 400, &failed)
		var history struct {
			Node   string
			Events []struct {
				Type, Version, Origin string
				Removes               []string
				Value                 []byte
			}
		}
		call("GET", "/v1/history/ks/k?limit=1", "", 200, &history)
		if history.Node != "n1" || len(history.Events) != 1 || history.Events[0].Type != "put" || string(history.Events[0].Value) != `{"vtep":"10.0.0.2"}` || len(history.Events[0].Removes) != 1 {
			t.Errorf("history: got %+v", history)
		}
		call("GET", "/v1/history/ks/k?limit=x", "", 400, &failed)
		call("GET", "/v1/history/none/k", "", 404, &failed)
	})
}

// A node without a replica forwards History to a node that has one.
func TestForwardedHistory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 1)
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"other"}})
		mustPut(t, open(t, nodes[0], "ks"), "k", "1", nil)
		nodetest.Await(t, "reads are forwarded", func() bool { return value(open(t, out, "ks"), "k") == "1" })
		h, err := out.Node.History(t.Context(), "ks", "k", nil)
		if err != nil || h.Node != "n1" || len(h.Events) != 1 || h.Events[0].Origin != "n1" {
			t.Errorf("got %+v, %v", h, err)
		}
		if _, err := out.Node.History(t.Context(), "ks", "k", &client.HistoryOptions{Local: true}); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("local history: got %v, want ErrUnavailable", err)
		}
	})
}

// Concurrent writes are visible as siblings of the newest value. A later Put or Delete
// replaces all of them, over every API.
func TestPutResolvesSiblings(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		one := startInMemory(cluster, node.Config{Name: "n1"})
		two := cluster.Start(node.Config{Name: "n2"})
		apis := []string{"embedded", "native", "http", "delete"}
		for _, key := range apis {
			mustPut(t, open(t, one, "ks"), key, "of n1", nil)
			time.Sleep(time.Millisecond) // the value of n2 gets the later timestamp
			mustPut(t, open(t, two, "ks"), key, "of n2", nil)
		}
		two.Stop()
		two.Config.Join = []string{one.Node.MeshAddr()}
		two.Start()
		nodetest.AwaitConverged(t, "ks", one, two)
		c := one.Client(nil)
		remote := openAt(t, c, "ks")
		local := open(t, one, "ks")
		siblings := func(ks client.Keyspace, key string) int {
			t.Helper()
			e, err := ks.Get(t.Context(), key, &client.GetOptions{Siblings: true})
			if err != nil || string(e.Value) != "of n2" && len(e.Siblings) > 0 {
				t.Fatalf("%s: got %+v, %v", key, e, err)
			}
			for _, s := range e.Siblings {
				if string(s.Value) != "of n1" || s.Origin != "n1" || s.Version.IsZero() {
					t.Errorf("%s: got sibling %+v", key, s)
				}
			}
			return len(e.Siblings)
		}
		for _, key := range apis {
			for _, ks := range []client.Keyspace{local, remote, open(t, two, "ks")} {
				if n := siblings(ks, key); n != 1 {
					t.Fatalf("%s: %d siblings", key, n)
				}
			}
		}
		mustPut(t, local, "embedded", "resolved", nil)
		mustPut(t, remote, "native", "resolved", nil)
		if code, text := callHTTP(t, one, "PUT", "/v1/kv/ks/http", "resolved"); code != http.StatusOK {
			t.Fatalf("put over HTTP: %d %s", code, text)
		}
		mustDelete(t, remote, "delete")
		nodetest.AwaitConverged(t, "ks", one, two)
		for _, n := range []*nodetest.Machine{one, two} {
			for _, key := range apis[:3] {
				if k := siblings(open(t, n, "ks"), key); k != 0 || value(open(t, n, "ks"), key) != "resolved" {
					t.Errorf("%s at %s: %s with %d siblings", key, n.Name(), value(open(t, n, "ks"), key), k)
				}
				h, err := n.Node.History(t.Context(), "ks", key, nil)
				if err != nil || len(h.Events) == 0 || string(h.Events[0].Value) != "resolved" || n == two && len(h.Events[0].Removes) != 2 {
					t.Errorf("history of %s at %s: %+v, %v", key, n.Name(), h, err)
				}
			}
			if v := value(open(t, n, "ks"), "delete"); v != "error: not found" {
				t.Errorf("deleted at %s: %s", n.Name(), v)
			}
		}
	})
}
