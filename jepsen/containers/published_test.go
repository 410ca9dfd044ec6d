//go:build linux && integration

package containers

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

func TestPublishedPortsOfOwnHost(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	createNetwork("one", a, b)
	createNetwork("two", a, b)
	a.run("docker", "network", "create", "plain")
	networks := []string{"plain", "meshkv", "one", "two"}
	for i, network := range networks {
		a.runScript("on-"+network, "echo "+network+" >/index.html; httpd -f -p 80", "--network", network, "-p", fmt.Sprint(7000+i, ":80"))
	}
	a.run("docker", "network", "connect", "two", "on-one")
	for _, from := range networks[1:] {
		for i, to := range networks {
			a.awaitOutput(to+"!", "docker", "exec", "on-"+from, "/bin/sh", "-c", fmt.Sprintf(`echo "$(timeout 2 wget -qO- %v:%d)!"`, a.addr, 7000+i))
		}
	}
}
