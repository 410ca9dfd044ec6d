//go:build integration

package consul

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const vaultConfig = `
disable_mlock = true
api_addr      = "http://%[1]s"
cluster_addr  = "https://%[2]s"
listener "tcp" {
  address         = "%[1]s"
  cluster_address = "%[2]s"
  tls_disable     = true
}
storage "consul" {
  address     = "%[3]s"
  session_ttl = "10s"
}
`

// A vault is a Vault server.
type vault struct {
	*agents.Process
	addr string
}

func startVault(t *testing.T, n *testbed.Node) vault {
	dir, addr := t.TempDir(), newAddr(t)
	config := fmt.Sprintf(vaultConfig, addr, newAddr(t), n.HTTP())
	cmd := exec.Command("vault", "server", "-config", writeFile(t, dir, "vault.hcl", config))
	cmd.Env = []string{"HOME=" + dir, "DBUS_SESSION_BUS_ADDRESS=/dev/null"} // or one of its libraries starts a D-Bus daemon
	v := vault{suite.Background(t, cmd), addr}
	suite.Await(t, "Vault", func() error { return v.call("GET", "sys/seal-status", "", nil, nil) })
	return v
}

// call sends a request with the JSON body in, and decodes the response into out unless that is nil.
func (v vault) call(method, path, token string, in, out any) error {
	req, err := http.NewRequest(method, "http://"+v.addr+"/v1/"+path, strings.NewReader(encode(in)))
	if err != nil {
		return err
	}
	req.Header.Set("X-Vault-Token", token)
	resp, err := (&http.Client{Timeout: agents.Timeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err == nil && resp.StatusCode >= 300:
		return fmt.Errorf("%s %.60s: %s: %s", method, path, resp.Status, body)
	case err == nil && out != nil:
		return json.Unmarshal(body, out)
	}
	return err
}

// passingInstances returns a function that lists the nodes of a service's passing instances.
func passingInstances(n *testbed.Node, service, tag string) func() string {
	return func() string {
		entries, _, err := n.Client.Health().Service(service, tag, true, nil)
		if err != nil {
			return err.Error()
		}
		return each(func(e *api.ServiceEntry) string { return e.Node.Node })(entries)
	}
}

func TestVault(t *testing.T) {
	suite.Needs(t, "vault")
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		first, second := startVault(t, c.Nodes[1]), startVault(t, c.Nodes[2])
		var secrets struct {
			Keys  []string
			Token string `json:"root_token"`
		}
		check(t, first.call("PUT", "sys/init", "", object{"secret_shares": 1, "secret_threshold": 1}, &secrets))
		check(t, first.call("PUT", "sys/unseal", "", object{"key": secrets.Keys[0]}, nil))
		suite.Eventually(t, "active server", "n2", passingInstances(c.Nodes[0], "vault", "active"))
		check(t, second.call("PUT", "sys/unseal", "", object{"key": secrets.Keys[0]}, nil))
		suite.Eventually(t, "standby server", "n3", passingInstances(c.Nodes[0], "vault", "standby"))

		path := "kv/" + strings.Repeat("long/", 300) + "name" // its key in the storage has more than 1 KiB
		check(t, first.call("POST", "sys/mounts/kv", secrets.Token, object{"type": "kv"}, nil))
		check(t, first.call("PUT", path, secrets.Token, object{"password": "hunter2"}, nil))

		first.Kill()
		suite.Eventually(t, "active server after the failover", "n3", passingInstances(c.Nodes[0], "vault", "active"))
		var secret struct{ Data struct{ Password string } }
		suite.Await(t, "the secret", func() error { return second.call("GET", path, secrets.Token, nil, &secret) })
		expect(t, "secret", secret.Data.Password, "hunter2")
		check(t, second.call("DELETE", path, secrets.Token, nil, nil))
	})
}
