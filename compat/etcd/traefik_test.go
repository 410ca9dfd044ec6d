//go:build integration

package etcd

import (
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/compat/internal/suite"
)

// TestTraefik runs the Traefik routing example in docs/etcd/README.md, with both the
// etcd and the Redis provider.
func TestTraefik(t *testing.T) {
	suite.Needs(t, "traefik", "redis-server", "redis-cli")
	needsIsolation(t)
	startCmd, puts := example(t, "etcd/README.md", "traefik --"), example(t, "etcd/README.md", "put etcd/traefik")
	for addr, name := range map[string]string{"127.0.0.1:8080": "the first", "127.0.0.1:8081": "the second"} {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) })}
		go web.Serve(ln)
		defer web.Close()
	}
	fetch := func() string { return suite.Fetch("http://127.0.0.1/", "web.mesh.local") }
	routes := func(t *testing.T, c *cluster, startCmd, puts string) {
		traefik := exec.Command("bash", "-c", "exec "+startCmd)
		traefik.Dir = t.TempDir()
		suite.Background(t, traefik)
		c.shell(t, puts)
		suite.Eventually(t, "web.mesh.local", "the first", fetch)
		c.shell(t, strings.ReplaceAll(puts, ":8080", ":8081"))
		suite.Eventually(t, "web.mesh.local, changed", "the second", fetch)
	}
	t.Run("provider etcd", func(t *testing.T) {
		onBoth(t, func(t *testing.T, c *cluster) {
			proxy(t, "127.0.0.1:2379", c.endpoints[0])
			routes(t, c, startCmd, puts)
		})
	})
	t.Run("provider redis", func(t *testing.T) {
		onEach(t, realRedis, func(t *testing.T, c *cluster) {
			proxy(t, "127.0.0.1:6379", c.redis[0])
			change := strings.NewReplacer("etcd", "redis", "2379", "6379")
			routes(t, c, change.Replace(startCmd), change.Replace(puts))
		})
	})
}
