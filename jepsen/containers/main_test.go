//go:build linux && integration

package containers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// cgroupEnv names the parent cgroup of all containers.
const cgroupEnv = "MESHKV_TEST_CGROUP"

// releasedEnv names the binary of version 0.4.0.
const releasedEnv = "MESHKV_TEST_RELEASED"

// namedReleaseEnv names the binary of version 0.5.0, the first with named networks.
const namedReleaseEnv = "MESHKV_TEST_NAMED_RELEASE"

// TestMain runs the tests as the first process of new namespaces. When that process exits,
// the kernel ends everything that the tests have started.
func TestMain(m *testing.M) {
	if err := netlab.Probe(nil); err != nil {
		fmt.Println("SKIPPED, NOT TESTED:", err)
		return
	}
	var cgroup string
	isolate.Main(isolate.Options{
		PIDs: true,
		Prepare: func(dir string) error {
			cgroup = filepath.Base(dir)
			binary, err := agents.Binary(context.Background(), dir)
			if err != nil {
				return err
			}
			// The release has its own dependencies, and the tests cannot reach the module proxy.
			released, err := agents.BuildCommit(context.Background(), dir, "41740053")
			named, namedErr := agents.BuildCommit(context.Background(), dir, "85d5c322")
			return errors.Join(err, namedErr, os.Setenv(releasedEnv, released), os.Setenv(namedReleaseEnv, named),
				os.Setenv(agents.BinaryEnv, binary), os.Setenv(cgroupEnv, "/"+cgroup), os.Setenv("TMPDIR", dir))
		},
		Cleanup: func() { isolate.RemoveCgroups(cgroup) },
	}, func(string) int { return m.Run() })
}

// kernelProbe uses each feature of the kernel that the hosts and the switch need.
const kernelProbe = `ip link add probe type vxlan id 1 dstport 4789
iptables -t nat -A POSTROUTING -j MASQUERADE
iptables -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT
nft add table bridge probe`

// containerProbe runs a container with runc, as all three runtimes do.
const containerProbe = `cd /run
runc spec
sed -i -e 's|"terminal": true|"terminal": false|' -e 's|"sh"|"/bin/sleep", "0"|' -e "s|\"linux\": {|&\"cgroupsPath\": \"$` + cgroupEnv + `/$3\",|" config.json
runc run probe`

// need skips the test unless this machine can simulate hosts.
func need(t testing.TB) {
	t.Helper()
	needPrograms(t, "nsenter", "ip", "bridge", "iptables", "nft")
	probe(t, "simulate hosts", kernelProbe)
}

// needRuntimes skips the test unless this machine can also run containers.
func needRuntimes(t testing.TB) {
	t.Helper()
	need(t)
	needPrograms(t, "dockerd", "docker", "podman", "containerd", "ctr", "runc", "busybox", "/usr/lib/cni/bridge")
	probe(t, "run containers", imageScript+"\n"+containerProbe)
}

// probe runs a script in new namespaces that are set up like those of a host, and skips
// the test if the script fails. The scripts do not use meshkv, so its bugs cause no skip.
func probe(t testing.TB, what, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", mountScript+"\n"+script, "probe", t.TempDir(), gateway.String(), newNamespace().Name)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Skipf("SKIPPED, NOT TESTED: this machine cannot %s: %v: %s", what, err, out)
	}
}

func needPrograms(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is missing; .ci/tools installs it", program)
		}
	}
}
