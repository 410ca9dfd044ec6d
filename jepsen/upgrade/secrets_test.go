//go:build linux && integration

package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// Version 0.5 cannot verify a supplied secret, so a cluster accepts one only after its upgrade.
func TestSuppliedSecretWaitsForUpgrade(t *testing.T) {
	t.Parallel()
	before, now := released[v050.commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 2, Servers: 1, Binary: before, Plain: true, Secured: true})
	secret, ca := filepath.Join(t.TempDir(), "secret"), filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(secret, []byte("9b2f6c1e-47d3-0a85-30e9-5c7d81f3a624\n"), 0o600))
	run := func(args ...string) (string, error) { return agents.Output(exec.CommandContext(c.ctx, now, args...)) }
	server, namesVersion := c.Nodes[0], regexp.MustCompile(`version 0\.[56]`)
	supply := func() error {
		_, err := run("token", "web", "--read", "ks", "--secret-file", secret, "--addr", "unix://"+filepath.Join(server.Data(), "meshkv.sock"))
		return err
	}
	for _, n := range c.Nodes {
		if err := supply(); err == nil || !namesVersion.MatchString(err.Error()) {
			t.Fatalf("before the upgrade of %s: got %v, want an error that names the version", n.Name, err)
		}
		c.restart(n, now)
		c.awaitMembers(c.Nodes)
		c.awaitReady(n)
	}
	must(t, c.Await(c.ctx, c.Nodes[:1], waitTimeout, "accept the secret", func(*lab.Node) (bool, error) {
		err := supply()
		return err == nil, err
	}))
	pem, err := run("ca", "show", "--data-dir", server.Data())
	must(t, err)
	must(t, os.WriteFile(ca, []byte(pem), 0o600))
	must(t, c.Await(c.ctx, c.Nodes, waitTimeout, "verify the secret", func(n *lab.Node) (bool, error) {
		_, err := run("members", "--addr", n.API, "--token-file", secret, "--ca-file", ca)
		return err == nil, err
	}))
}
