//go:build meshkv_lean

package lean

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/node"
)

func TestLinkerDropsOmittedCode(t *testing.T) {
	program := must(agents.Build(t.Context(), t.TempDir(), agents.BuildOptions{Package: "./testdata/program", Tags: []string{"meshkv_lean"}}))
	symbols := must(agents.Output(exec.CommandContext(t.Context(), "go", "tool", "nm", program)))
	for symbol, want := range map[string]bool{
		"node/api.(*Server).serveNative": true,
		"node/api.(*Server).putKey":      false,
		"hashicorp/raft.NewRaft":         false,
		"consensus/host.Open":            false,
	} {
		if got := strings.Contains(symbols, symbol); got != want {
			t.Errorf("the program contains %s: got %v, want %v", symbol, got, want)
		}
	}
}

func TestServerDoesNotStart(t *testing.T) {
	cfg := node.Config{Name: "n", Bind: "127.0.0.1:0", HTTP: "off", Server: true, BootstrapServers: []string{"n"}}
	_, err := node.Start(t.Context(), cfg)
	wantOmitted(t, err, node.ErrConfig, "meshkv_noserver")
	wantOmitted(t, errors.Join(node.Check(t.Context(), cfg)...), node.ErrConfig, "meshkv_noserver")
}

func TestBesideCompleteServer(t *testing.T) {
	cluster := agents.NewForTest(t, agents.Options{Binary: must(agents.Binary(t.Context(), t.TempDir())), Agents: 1, Servers: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check(cluster.Start(ctx))
	server := must(client.Dial(ctx, cluster.Agents[0].API, nil))
	defer server.Close()
	for _, name := range []string{"plain", "checked"} {
		must(must(server.Keyspace(ctx, name)).Put(ctx, "key", []byte("1"), nil))
	}
	schema := client.SettingsChange{Schema: new(`{"type": "integer"}`)}
	must(server.ChangeSettings(ctx, "checked", schema))

	n := must(node.Start(ctx, node.Config{Name: "lean", Bind: "127.0.0.1:0", HTTP: "127.0.0.1:0", Join: []string{cluster.Agents[0].Mesh}}))
	defer n.Stop(ctx)
	check(n.WaitReady(ctx))
	dialed := must(client.Dial(ctx, n.APIAddr(), nil))
	defer dialed.Close()

	t.Run("strong keyspaces", func(t *testing.T) {
		check(n.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "strong", Mode: "strong"}))
		for _, c := range []client.Cluster{n, dialed} {
			ks := must(c.Strong(ctx, "strong"))
			lock := must(ks.Lock(ctx, "lock", nil))
			must(ks.Put(ctx, "key", []byte("value"), nil))
			wantValue(ctx, t, server, "strong", "value")
			wantValue(ctx, t, c, "strong", "value")
			check(lock.Unlock(ctx))
		}
	})

	t.Run("schemas", func(t *testing.T) {
		must(must(n.Keyspace(ctx, "plain")).Put(ctx, "other", []byte("2"), nil))
		wantValue(ctx, t, n, "checked", "1")
		_, err := must(n.Keyspace(ctx, "checked")).Put(ctx, "key", []byte("2"), nil)
		wantOmitted(t, err, client.ErrBadRequest, "meshkv_noschema")
		_, err = dialed.ChangeSettings(ctx, "plain", schema)
		wantOmitted(t, err, client.ErrBadRequest, "meshkv_noschema")
	})

	t.Run("API", func(t *testing.T) {
		_, err := n.Inspect(ctx, client.InspectMetrics)
		wantOmitted(t, err, client.ErrBadRequest, "meshkv_nometrics")
		check(must(dialed.Hold(ctx, client.HoldEntry{Keyspace: "plain", Key: "held"})).Close())
		for path, want := range map[string]string{
			"/livez": "ok", "/v1/kv/plain/key": "meshkv_nohttp", "/ui/": "meshkv_nohttp", "/metrics": "meshkv_nometrics",
		} {
			response := must(http.DefaultClient.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.APIAddr()+path, nil))))
			body := string(must(io.ReadAll(response.Body)))
			response.Body.Close()
			if !strings.Contains(body, want) || (response.StatusCode == http.StatusOK) != (want == "ok") {
				t.Errorf("%s: got %s %s, want %s", path, response.Status, body, want)
			}
		}
	})
}

func wantValue(ctx context.Context, t *testing.T, c client.Cluster, keyspace, want string) {
	t.Helper()
	if e, err := must(c.Keyspace(ctx, keyspace)).Get(ctx, "key", nil); err != nil || string(e.Value) != want {
		t.Errorf("keyspace %s: got %q, %v, want %q", keyspace, e.Value, err, want)
	}
}

func wantOmitted(t *testing.T, err, want error, tag string) {
	t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), tag) {
		t.Errorf("got %v, want an error that matches %q and names the tag %s", err, want, tag)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
