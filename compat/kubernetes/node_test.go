//go:build linux && integration

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
)

const (
	nodeIP         = "192.168.77.1"
	image          = "registry.example.com/meshkv:0.6.0" // as in the manual
	previousImage  = "registry.example.com/meshkv:0.4.0"
	previousCommit = "41740053"
	volumes        = 60

	cgroupEnv   = "MESH_TEST_CGROUP"     // names the node's cgroup
	previousEnv = "MESH_PREVIOUS_BINARY" // a prebuilt meshkv 0.4.0
	exampleEnv  = "MESH_TEST_EXAMPLE"    // the binary of examples/agent
)

// TestMain runs the tests as the first process of new namespaces. When that process exits, the
// kernel kills everything that the tests have started, and removes their mounts.
func TestMain(m *testing.M) {
	var cgroup string
	isolate.Main(isolate.Options{
		PIDs: true, Optional: true,
		Prepare: func(dir string) error {
			cgroup = filepath.Base(dir)
			return errors.Join(os.Setenv(cgroupEnv, cgroup), os.Setenv("TMPDIR", dir), buildBinaries(dir))
		},
		Cleanup: func() {
			own, _ := os.ReadFile("/proc/self/cgroup") // without it, the node has created no cgroup
			for line := range strings.Lines(string(own)) {
				_, parent, _ := strings.Cut(strings.TrimSpace(line), ":/")
				isolate.RemoveCgroups(filepath.Join(parent, cgroup))
			}
		},
	}, func(string) int { return m.Run() })
}

// buildBinaries builds what the tests need while the module proxy is still reachable.
func buildBinaries(dir string) error {
	if missingProgram(programs...) != nil {
		return nil
	}
	binary, err := agents.Binary(context.Background(), dir)
	previous := os.Getenv(previousEnv)
	if err == nil && previous == "" && os.Geteuid() == 0 { // only TestKubelet uses it
		previous, err = agents.BuildCommit(context.Background(), dir, previousCommit)
	}
	var example string
	if err == nil && os.Geteuid() == 0 {
		example, err = agents.Build(context.Background(), dir, agents.BuildOptions{Package: "github.com/meshkv/meshkv/examples/agent"})
	}
	return errors.Join(err, os.Setenv(agents.BinaryEnv, binary), os.Setenv(previousEnv, previous), os.Setenv(exampleEnv, example))
}

func missingProgram(names ...string) error {
	for _, name := range names {
		if _, err := find("", name); err != nil {
			return fmt.Errorf("%w; .ci/tools installs it", err)
		}
	}
	return nil
}

func need(t *testing.T, names ...string) {
	t.Helper()
	if err := missingProgram(append(names, programs...)...); err != nil {
		t.Skip("SKIPPED, NOT TESTED:", err)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A node is a Kubernetes cluster of one machine, with a kubelet and containerd. Its directory
// has the previous release's files in previous/packaging.
type node struct {
	*cluster
	checkout, binary string
}

// startNode starts a node in the namespaces of TestMain. It can be called only once.
func startNode(t *testing.T) *node {
	need(t, "helm", "kubelet", "kube-proxy", "coredns", "containerd", "ctr", "runc", "podman", "busybox", "curl", "iptables", "/usr/lib/cni/portmap")
	if isolate.OuterUID() != "0" {
		t.Skip("SKIPPED, NOT TESTED: the kubelet needs root and namespaces of its own")
	}
	if info, err := os.Lstat("/sys/fs/cgroup/cpu"); err != nil || !info.IsDir() {
		t.Skip("SKIPPED, NOT TESTED: the node needs cgroup v1 with one hierarchy per controller")
	}
	ctx, dir := t.Context(), os.TempDir() // not t.TempDir, because the node runs until the process exits
	checkout, err := filepath.Abs("../..")
	check(t, err)
	n := &node{checkout: checkout, binary: os.Getenv(agents.BinaryEnv)}
	env := []string{
		"HOME=" + dir, "IP=" + nodeIP, "CGROUP=" + os.Getenv(cgroupEnv), "CHECKOUT=" + checkout,
		"BINARY=" + n.binary, "IMAGE=" + image, "PREVIOUS=" + os.Getenv(previousEnv), "PREVIOUS_IMAGE=" + previousImage,
		"EXAMPLE=" + os.Getenv(exampleEnv),
	}
	scripts := filepath.Join(checkout, "compat/kubernetes/testdata")
	run := func(args ...string) {
		t.Helper()
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
		_, err := agents.Output(cmd)
		check(t, err)
	}
	run("git", "-c", "safe.directory="+checkout, "-C", checkout, "archive", "--prefix=previous/", "--output", filepath.Join(dir, "previous.tgz"), previousCommit, "packaging")
	run("tar", "-xf", "previous.tgz")
	run("sh", "-eu", scripts+"/network.sh")
	run("sh", "-eu", scripts+"/images.sh")

	n.cluster, err = startCluster(ctx, dir, "", n.binary, map[string][]string{
		"apiserver": {
			"--bind-address=0.0.0.0", "--advertise-address=" + nodeIP, "--endpoint-reconciler-type=lease", // pods use the Service "kubernetes"
			"--kubelet-preferred-address-types=InternalIP",
			"--disable-admission-plugins=TaintNodesByCondition", // the controller that removes the taint does not run
		},
		"controllers": {"--root-ca-file=" + filepath.Join(dir, "certificates/apiserver.crt"), "--flex-volume-plugin-dir=/var/lib/flex"},
	})
	check(t, err)
	t.Cleanup(n.stop)
	kubelet := n.daemon("kubelet", "sh", "-eu", scripts+"/node.sh")
	kubelet.Dir, kubelet.Env = dir, env
	kubelet.StartForTest(t)
	check(t, kubelet.Await(ctx, startTimeout, "the node", func(ctx context.Context) error {
		time.Sleep(time.Second)
		return n.api.do(ctx, "GET", "/api/v1/nodes/node-1", nil, nil)
	}))

	// Unlike hostPath volumes, local ones get the pod's fsGroup. Each serves only one claim.
	for i := range volumes {
		path := fmt.Sprint("/var/lib/volumes/", i)
		check(t, os.MkdirAll(path, 0o755))
		check(t, n.api.do(ctx, "POST", "/api/v1/persistentvolumes", m{"metadata": m{"name": fmt.Sprint("volume-", i)}, "spec": m{
			"capacity": m{"storage": "10Gi"}, "accessModes": []string{"ReadWriteOnce"}, "local": m{"path": path},
			"nodeAffinity": m{"required": m{"nodeSelectorTerms": []m{{"matchExpressions": []m{{"key": "kubernetes.io/hostname", "operator": "Exists"}}}}}},
		}}, nil))
	}
	return n
}
