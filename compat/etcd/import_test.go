//go:build integration

package etcd

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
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
	ports, err := freePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	if err := launch("meshkv", "agent", "--name=importer", "--durability=memory", "--bind="+ports[0], "--http="+ports[1], "--log-level=warn"); err != nil {
		t.Fatal(err)
	}
	meshkv := func(args ...string) string {
		t.Helper()
		out, err := exec.Command("meshkv", append(args, "--addr=http://"+ports[1], "--timeout=1m")...).CombinedOutput()
		if err != nil {
			t.Fatalf("meshkv %s: %v\n%s", args[0], err, out)
		}
		return string(out)
	}
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		if exec.Command("meshkv", "wait", "--addr=http://"+ports[1]).Run() == nil {
			break
		} else if time.Now().After(end) {
			t.Fatal("the agent is not ready")
		}
	}
	meshkv("import", "config", file)
	if got := strings.Fields(meshkv("ls", "config", "-o", "raw")); strings.Join(got, " ") != "a/1 b" {
		t.Errorf("got keys %q", got)
	}
	if got := strings.TrimSpace(meshkv("get", "config/b")); got != "new" {
		t.Errorf("got %q, want the newest value", got)
	}
}
