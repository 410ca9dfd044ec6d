//go:build integration

package consul

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

// urlKey is the Consul key that all readers follow. It has the address of a backend.
const urlKey = "app/http/services/kv/loadbalancer/servers/0/url"

// startReaders starts consul-template, Traefik and "consul watch" at a node, with only its address
// and a token. It returns a function that waits until each of them uses the given backend.
func startReaders(t *testing.T, n *testbed.Node, token string) (await func(step, url, response string)) {
	dir, proxy := t.TempDir(), newAddr(t)
	start := func(name string, args ...string) {
		cmd := exec.Command(name, args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "CONSUL_HTTP_ADDR="+n.HTTP(), "CONSUL_HTTP_TOKEN="+token)
		suite.Background(t, cmd)
	}
	writeFile(t, dir, "in", `{{ key "`+urlKey+`" }} {{ range tree "app/http/services" }}{{ .Value }}{{ end }}`)
	start("consul-template", "-template", "in:template")
	start("consul", "watch", "-type=key", "-key="+urlKey, "cat > key")
	start("consul", "watch", "-type=keyprefix", "-prefix=app/http/services/", "cat > prefix")
	start("traefik", "--global.checknewversion=false", "--global.sendanonymoususage=false", "--entrypoints.web.address="+proxy,
		"--providers.consul.endpoints="+n.HTTP(), "--providers.consul.token="+token, "--providers.consul.rootkey=app")

	read := func(name string) []byte {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // missing until its program has read the keys
		return text
	}
	return func(step, url, response string) {
		t.Helper()
		suite.Eventually(t, step+": consul-template", url+" "+url, func() string { return string(read("template")) })
		suite.Eventually(t, step+": consul watch", url+" "+url, func() string {
			var key api.KVPair
			var prefix [1]api.KVPair
			_, _ = json.Unmarshal(read("key"), &key), json.Unmarshal(read("prefix"), &prefix) // a file may be half written
			return string(key.Value) + " " + string(prefix[0].Value)
		})
		suite.Eventually(t, step+": Traefik", response, func() string { return traefik(proxy).backends("kv") })
	}
}

// TestPrefixWithoutServers moves a prefix to an eventual keyspace, kills all servers of a secured
// cluster, and only then starts the clients.
func TestPrefixWithoutServers(t *testing.T) {
	suite.Needs(t, "consul", "traefik")
	t.Parallel()
	c, err := testbed.Start(testbed.Meshkv, testbed.Shape{Servers: 3, Agents: 2, Secured: true})
	check(t, err)
	t.Cleanup(c.Stop)
	servers, writer, reader := c.Nodes[:3], c.Nodes[3], c.Nodes[4]
	kv := func(n *testbed.Node, command string, args ...string) string {
		t.Helper()
		return mustOutput(t, "consul", append([]string{"kv", command, "-http-addr=" + n.HTTP(), "-token=" + c.Token}, args...)...)
	}
	meshkv := func(n *testbed.Node, args ...string) string {
		t.Helper()
		out, err := n.Agent.Run(t.Context(), args...)
		check(t, err)
		return out
	}
	setBackend := func(response string) (url string) {
		url = fmt.Sprintf("http://127.0.0.1:%d", backend(t, response))
		kv(writer, "put", urlKey, url)
		return url
	}

	url := setBackend("moved")
	kv(writer, "put", "-flags=7", "app/http/routers/kv/service", "kv")
	meshkv(servers[0], "keyspace", "set", "config", "--consul-prefix", "app/")
	check(t, reader.Agent.AwaitReady(t.Context(), "config"))
	for _, s := range servers {
		s.Kill()
	}

	kv(writer, "import", fmt.Sprintf(`[{"key":"app/http/routers/kv/rule","flags":9,"value":%q}]`, base64.StdEncoding.EncodeToString([]byte("Host(`kv`)"))))
	early := startReaders(t, reader, c.Token)
	early("at the start", url, "moved")
	url = setBackend("changed")
	early("after a put", url, "changed")

	reader.Kill()
	url = setBackend("missed")
	check(t, reader.Start())
	check(t, reader.Agent.AwaitReady(t.Context(), "config"))
	late := startReaders(t, reader, c.Token)
	early("after the restart", url, "missed")
	late("started after the restart", url, "missed")
	url = setBackend("latest")
	early("after the restart and a put", url, "latest")
	late("started after the restart, after a put", url, "latest")
	expect(t, "the native key", meshkv(writer, "get", "config/"+urlKey[len("app/"):]), url)

	exported := kv(writer, "export", "app/")
	for _, s := range servers {
		check(t, s.Start())
	}
	for _, s := range servers {
		check(t, s.Agent.AwaitReady(t.Context(), "config"))
	}
	meshkv(servers[1], "keyspace", "set", "config", "--consul-prefix", "none", "--timeout", "1m")
	expect(t, "the keys and flags after moving back", kv(reader, "export"), exported)
	url = setBackend("back")
	late("after moving back", url, "back")
}
