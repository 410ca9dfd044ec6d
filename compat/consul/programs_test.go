//go:build integration

package consul

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

func TestCLI(t *testing.T) {
	suite.Needs(t, "consul")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		// at runs a consul command at the node with the given index.
		at := func(node int, args ...string) string {
			t.Helper()
			return mustOutput(t, "env", append([]string{"CONSUL_HTTP_ADDR=" + c.Nodes[node].HTTP(), "consul"}, args...)...)
		}
		contains := func(text string, words ...string) {
			t.Helper()
			for _, word := range words {
				if !strings.Contains(text, word) {
					t.Errorf("%q is missing from:\n%s", word, text)
				}
			}
		}
		contains(at(1, "members"), "n1", "n3", "alive", "server", "client", "dc1")
		contains(at(2, "catalog", "nodes"), "n1", c.Nodes[2].IP)
		expect(t, "datacenters", at(0, "catalog", "datacenters"), "dc1")

		at(0, "kv", "put", "-flags=7", "cli/a", "one")
		expect(t, "kv get", at(1, "kv", "get", "cli/a"), "one")
		exported := at(2, "kv", "export", "cli/")
		contains(exported, `"flags": 7`)
		at(0, "kv", "delete", "-recurse", "cli/")
		at(1, "kv", "import", exported)
		expect(t, "export after import", at(2, "kv", "export", "cli/"), exported)
		expect(t, "lock", at(1, "lock", "cli/lock", "echo held"), "held")
		expect(t, "semaphore", at(2, "lock", "-n=2", "cli/semaphore", "echo held"), "held")

		at(1, "services", "register", "-name=cli-web", "-port=80", "-tag=v1")
		suite.Eventually(t, "services of n2", "true", func() string {
			return fmt.Sprint(strings.Contains(at(2, "catalog", "services", "-node=n2"), "cli-web"))
		})
		at(1, "maint", "-enable", "-service=cli-web", "-reason=upgrade")
		contains(at(1, "maint"), "cli-web", "upgrade")
		at(1, "services", "deregister", "-id=cli-web")
		suite.Eventually(t, "watch", "[]", func() string { return at(0, "watch", "-type=service", "-service=cli-web") })
	})
}

func TestDig(t *testing.T) {
	suite.Needs(t, "dig")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		dig := func(args ...string) func() string {
			return func() string {
				out, err := output(t, "dig", append([]string{"+short", "-p", "8600", "@" + c.Nodes[2].IP}, args...)...)
				if err != nil {
					return err.Error()
				}
				return set(strings.Split(out, "\n"))
			}
		}
		first, second := c.Nodes[0], c.Nodes[1]
		for _, n := range []*testbed.Node{first, second} {
			register(t, n, &api.AgentServiceRegistration{
				Name: "dug", Port: 5432, Tags: []string{"at-" + n.Name}, Check: &api.AgentServiceCheck{TTL: "1h", Status: api.HealthPassing},
			})
		}
		suite.Eventually(t, "A", first.IP+" "+second.IP, dig("dug.service.consul"))
		suite.Eventually(t, "A of a tag, over TCP", second.IP, dig("+tcp", "at-n2.dug.service.dc1.consul"))
		suite.Eventually(t, "node", first.IP, dig("n1.node.consul"))
		suite.Eventually(t, "PTR", "n2.node.dc1.consul.", dig("-x", second.IP))
		failCheck(t, second, "dug")
		suite.Eventually(t, "SRV", "1 1 5432 n1.node.dc1.consul.", dig("dug.service.consul", "SRV"))
	})
}

func TestConsulTemplate(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		dir := t.TempDir()
		in := writeFile(t, dir, "in", `{{ keyOrDefault "template/a" "unset" }};{{ range ls "template" }}{{ .Key }},{{ end }};`+
			`{{ range service "v1.templated" }}{{ .ID }}@{{ .Node }},{{ end }};{{ range services }}{{ if eq .Name "templated" }}listed{{ end }}{{ end }};`+
			`{{ len nodes }};{{ with node }}{{ .Node.Node }}{{ end }};{{ range datacenters }}{{ . }}{{ end }}`)
		out := filepath.Join(dir, "out")
		suite.Background(t, exec.Command("consul-template", "-consul-addr", c.Nodes[2].HTTP(), "-template", in+":"+out))
		rendered := func() string {
			text, _ := os.ReadFile(out) // missing until the first rendering
			return string(text)
		}
		suite.Eventually(t, "first rendering", "unset;;;;3;n3;dc1", rendered)
		put(t, c.Nodes[1], "template/a", "set")
		register(t, c.Nodes[0], instance(t, "templated", "t-1", "v1"))
		register(t, c.Nodes[1], instance(t, "templated", "t-2", "v1"))
		register(t, c.Nodes[1], instance(t, "templated", "t-3", "v2"))
		suite.Eventually(t, "after registering", "set;a,;t-1@n1,t-2@n2,;listed;3;n3;dc1", rendered)
		failCheck(t, c.Nodes[0], "t-1")
		_, err := c.Nodes[0].Client.KV().Delete("template/a", nil)
		check(t, err)
		suite.Eventually(t, "after a failed check and a deletion", "unset;;t-2@n2,;listed;3;n3;dc1", rendered)
	})
}

func TestOpenTofu(t *testing.T) {
	suite.Needs(t, "tofu")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		// workdir initializes a working directory whose backend is the given node.
		workdir := func(n *testbed.Node) string {
			dir := t.TempDir()
			writeFile(t, dir, "main.tf", fmt.Sprintf(`
terraform {
  backend "consul" {
    address = %q
    path    = "tofu/state"
  }
}
resource "terraform_data" "greeting" { input = "hello" }
output "greeting" { value = terraform_data.greeting.output }
`, n.HTTP()))
			mustOutput(t, "tofu", "-chdir="+dir, "init", "-input=false")
			return "-chdir=" + dir
		}
		first, second := workdir(c.Nodes[1]), workdir(c.Nodes[2])
		mustOutput(t, "tofu", first, "apply", "-auto-approve")
		expect(t, "output at another agent", mustOutput(t, "tofu", second, "output", "-raw", "greeting"), "hello")

		lock, err := c.Nodes[0].Client.LockKey("tofu/state/.lock")
		check(t, err)
		_, err = lock.Lock(nil)
		check(t, err)
		if out, err := output(t, "tofu", second, "apply", "-auto-approve"); err == nil || !strings.Contains(out+err.Error(), "state lock") {
			t.Errorf("apply while the state is locked: %v\n%s", err, out)
		}
		check(t, lock.Unlock())
	})
}

func TestNPM(t *testing.T) {
	suite.Needs(t, "node")
	if _, err := output(t, "node", "-e", "require('consul')"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: the npm package consul is not in NODE_PATH")
	}
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		mustOutput(t, "node", "npm/client.js", c.Nodes[1].IP, c.Nodes[2].IP)
	})
}

// python is Debian's interpreter, which sees Debian's packages.
const python = "/usr/bin/python3"

func TestPython(t *testing.T) {
	if _, err := output(t, python, "-c", "import consul"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: python3-consul is not installed")
	}
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		args := []string{"-B", "python/client.py", c.Nodes[2].IP, c.Nodes[0].IP, "keys", "sessions"}
		if c.Product != testbed.Consul { // the client updates checks with GET, which Consul rejects
			args = append(args, "services")
		}
		mustOutput(t, python, args...)
	})
}
