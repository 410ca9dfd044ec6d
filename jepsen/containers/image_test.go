//go:build linux && integration

package containers

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// newDockerHost boots a host with Docker and no agent. Its /run/checkout looks like a checkout after "make build".
func newDockerHost(t *testing.T) *host {
	needRuntimes(t)
	t.Parallel()
	h := newSite(t).addBare("h1", containernet.Docker)
	h.startEngine()
	packaging, err := filepath.Abs("../../packaging")
	must(t, err)
	h.run("sh", "-ec", `mkdir -p /run/checkout/bin; cp -r "$0" /run/checkout; cp /opt/bin/meshkv /run/checkout/bin`, packaging)
	return h
}

// inCheckout runs a script in the host's checkout. It selects the builder that every Docker client has.
func (h *host) inCheckout(script string) string {
	h.t.Helper()
	return h.run("sh", "-ec", "cd /run/checkout; export DOCKER_BUILDKIT=0; "+script)
}

func installBlock(t *testing.T, heading string) string {
	return manual.Blocks(t, "../../docs/guide/docker.md", heading)[0]
}

func (h *host) awaitHealth(container, want string) {
	h.t.Helper()
	await(h.t, func() error {
		if got := h.run("docker", "inspect", "--format", "{{.State.Health.Status}}", container); got != want {
			return fmt.Errorf("%s is %s, want %s: %s", container, got, want, h.run("docker", "inspect", "--format", "{{json .State}}", container))
		}
		return nil
	})
}

// TestImage runs the image as the manual says, and then replaces the container.
func TestImage(t *testing.T) {
	h := newDockerHost(t)
	h.inCheckout(installBlock(t, "Container image"))
	h.awaitHealth("meshkv", "healthy")
	h.inCheckout(`docker exec meshkv /meshkv put demo/a kept; docker stop meshkv; docker rm meshkv
docker run -d --name second --network host -v meshkv:/data meshkv`)
	h.run("docker", "exec", "second", "/meshkv", "wait", "--timeout", "1m")
	if got := h.run("docker", "exec", "second", "/meshkv", "get", "demo/a"); got != "kept" {
		t.Errorf("got %q from the volume, want kept", got)
	}

	// This agent never reaches its seed. It is healthy until it hangs.
	h.inCheckout("docker run -d --name lonely --network none --health-retries 1 --health-start-period 1ms meshkv agent --join 127.0.0.2")
	await(t, func() error { _, err := h.try("docker", "exec", "lonely", "/meshkv", "members"); return err })
	if got := h.run("docker", "exec", "lonely", "/meshkv", "healthcheck"); got != "alive" {
		t.Errorf("got %q from the health check, want alive", got)
	}
	h.awaitHealth("lonely", "healthy")
	h.run("docker", "kill", "--signal", "STOP", "lonely")
	h.awaitHealth("lonely", "unhealthy")
	h.run("docker", "kill", "--signal", "CONT", "lonely")

	// The check does not find this agent, which must not get it killed.
	h.inCheckout("docker run -d --name elsewhere --network none meshkv agent --bind 127.0.0.1:7950 --http 127.0.0.1:8000")
	h.run("docker", "exec", "elsewhere", "/meshkv", "wait", "--addr", "127.0.0.1:8000", "--timeout", "1m")
	h.run("docker", "exec", "elsewhere", "/meshkv", "healthcheck")
}

func TestImageUnderPodman(t *testing.T) {
	h := newDockerHost(t)
	h.inCheckout(`podman build --format docker -f packaging/Containerfile -t meshkv bin
podman run -d --name meshkv --network host -v meshkv:/data --cgroup-parent ` + os.Getenv(cgroupEnv) + ` meshkv agent --init`)
	h.run("podman", "exec", "meshkv", "/meshkv", "wait", "--timeout", "1m")
	await(t, func() error { _, err := h.try("podman", "healthcheck", "run", "meshkv"); return err })
}

// TestCompose starts the cluster of the Compose file as the manual says, and then replaces all containers.
func TestCompose(t *testing.T) {
	needPrograms(t, "docker-compose")
	h := newDockerHost(t)
	h.inCheckout(`mkdir -p ~/.docker/cli-plugins; ln -s "$(command -v docker-compose)" ~/.docker/cli-plugins`)
	build, _, _ := strings.Cut(installBlock(t, "Container image"), "\n")
	h.inCheckout(build)
	token := regexp.MustCompile(`mkvt_\S+`).FindString(h.inCheckout(installBlock(t, "Compose")))

	const exec = "docker compose exec meshkv-2 /meshkv "
	h.inCheckout("cd packaging;" + exec + "keyspace create locks --mode strong;" + exec + "put locks/a kept")
	h.inCheckout("cd packaging; docker compose down; docker compose up --wait;" + exec + "wait --safe-to-stop --timeout 2m")
	if got := h.inCheckout("cd packaging;" + exec + "get locks/a"); got != "kept" {
		t.Errorf("got %q from the strong keyspace, want kept", got)
	}
	for _, port := range []string{"7951", "7952", "7953"} {
		addr := "--addr=https://127.0.0.1:" + port
		if got := h.run("env", "MESHKV_ACCESS_TOKEN="+token, "meshkv", "get", "config/color", addr); got != "blue" {
			t.Errorf("got %q at port %s, want blue", got, port)
		}
		must(t, h.fails(6, "denied", "env", "MESHKV_ACCESS_TOKEN="+token, "meshkv", "put", "config/color", "red", addr))
	}
}
