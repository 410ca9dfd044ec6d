//go:build integration

package etcd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// TestCoreDNS runs the CoreDNS service discovery example in docs/etcd/README.md.
func TestCoreDNS(t *testing.T) {
	suite.Needs(t, "coredns", "dig")
	needsIsolation(t)
	corefile, puts, digs := example(t, "etcd/README.md", "etcd mesh.local"), example(t, "etcd/README.md", "put etcd//dns"), example(t, "etcd/README.md", "dig +short")
	onBoth(t, func(t *testing.T, c *cluster) {
		proxy(t, "127.0.0.1:2379", c.endpoints[0])
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "Corefile"), []byte(corefile), 0o600); err != nil {
			t.Fatal(err)
		}
		c.shell(t, puts)
		coredns := exec.Command("coredns")
		coredns.Dir = dir
		suite.Background(t, coredns)
		answers := func(command, want string) {
			t.Helper()
			suite.Eventually(t, command, want, func() string {
				out, _ := agents.Output(exec.CommandContext(t.Context(), "bash", "-c", command)) // fails until CoreDNS is listening
				return out
			})
		}
		for line := range strings.Lines(digs) {
			command, want, _ := strings.Cut(strings.TrimSpace(line), "#")
			answers(command, strings.TrimSpace(want))
		}
		c.shell(t, strings.NewReplacer("web", "api", "host-1", "host-2", "10.0.0.5", "10.0.0.6").Replace(puts)+
			strings.NewReplacer("web", "api", "10.0.0.5", "10.0.0.7").Replace(puts))
		answers("dig +short @127.0.0.1 api.mesh.local | sort", "10.0.0.6\n10.0.0.7")
		answers("dig +short @127.0.0.1 host-2.api.mesh.local", "10.0.0.6")
		answers("dig @127.0.0.1 absent.mesh.local | grep -o NXDOMAIN", "NXDOMAIN")
	})
}
