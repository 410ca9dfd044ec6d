//go:build integration

package etcd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// TestImportSnapshot saves a snapshot of a real etcd, and checks that meshkv imports
// the latest value of each live key.
func TestImportSnapshot(t *testing.T) {
	from, err := realEtcd()
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"del --from-key ''", "put b old", "put b new", "put a/gone x", "del a/gone", "put a/1 one", "lease grant 100 -w fields"} {
		if out, err := from.etcdctl(t, "", fields(command)...); err != nil {
			t.Fatalf("etcdctl %s: %v\n%s", command, err, out)
		}
	}
	file := filepath.Join(t.TempDir(), "etcd.snapshot")
	if out, err := from.etcdctl(t, "", "snapshot", "save", file); err != nil {
		t.Fatalf("snapshot: %v\n%s", err, out)
	}
	to := agents.NewForTest(t, agents.Options{Binary: "meshkv", Agents: 1, Flags: []string{"--durability=memory", "--log-level=warn"}})
	if err := to.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	meshkv := func(args ...string) string {
		t.Helper()
		out, err := to.Agents[0].Run(t.Context(), append(args, "--timeout=1m")...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	meshkv("import", "config", file)
	if got := strings.Fields(meshkv("ls", "config", "-o", "raw")); strings.Join(got, " ") != "a/1 b" {
		t.Errorf("got keys %q", got)
	}
	if got := meshkv("get", "config/b"); got != "new" {
		t.Errorf("got %q, want the newest value", got)
	}
}
