//go:build linux && integration

package systemd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const (
	checkout = "../.."
	// rootEnv names the root file system of a minimal Debian.
	rootEnv = "MESH_DEBIAN_ROOT"
	// released is the commit of release 0.3.0.
	released = "137307f1"
)

// shared is a directory that all hosts see as /srv. It has the packages in dist/, those of the release in released/dist/,
// bin/meshkv, and a copy of packaging/. Its base name is also that of the hosts' parent cgroup.
var shared string

// TestMain runs the tests as the first process of new namespaces. When that process exits,
// the kernel ends everything that the tests have started.
func TestMain(m *testing.M) {
	if err := probe(); err != nil {
		fmt.Println("SKIPPED, NOT TESTED:", err)
		return
	}
	isolate.Main(isolate.Options{
		PIDs: true,
		Prepare: func(dir string) error {
			shared = dir
			return errors.Join(buildPackages(dir), os.Setenv("TMPDIR", dir))
		},
		Cleanup: func() { isolate.RemoveCgroups(filepath.Base(shared)) },
	}, func(dir string) int {
		shared = dir
		// Each host's mount namespace has copies of the other hosts' disks. An unmount must reach those too.
		if err := unix.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, ""); err != nil {
			fmt.Println("share the mounts:", err)
			return 1
		}
		return m.Run()
	})
}

// probe returns what this machine lacks to boot hosts.
func probe() error {
	for _, program := range []string{"goreleaser", "systemd-nspawn", "nsenter", "pgrep", "mkfs.ext4"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is missing; .ci/tools installs it", program)
		}
	}
	if os.Getenv(rootEnv) == "" {
		return fmt.Errorf("%s is not set; .ci/tools sets it", rootEnv)
	}
	_, err := os.Stat("/dev/loop-control")
	return errors.Join(err, netlab.Probe(nil))
}

// buildScript builds the binary, and the packages of the working tree and of a release, with the commands of the manual. Its
// arguments are the output directory, the release's commit, and whether to build the working tree for all platforms.
const buildScript = `
goreleaser=$(grep -m1 '^goreleaser ' docs/guide/install.md)
build() { # OUTPUT ALL-PLATFORMS [FLAG]
	narrow="s/^    goos: .*/    goos: [linux]/; s/^    goarch: .*/    goarch: [amd64]/; s/formats: .tar.gz./formats: [none]/"
	[ "$2" = false ] || narrow=
	{ sed "$narrow" .goreleaser.yaml && echo "dist: $1/dist"; } >"$1/goreleaser.yaml"
	$goreleaser --config "$1/goreleaser.yaml" $3 >&2
}
build "$1" "$3"
cp -r packaging "$1"
sh -c "$(grep -m1 '^make build' docs/guide/install.md)" >&2
install -D bin/meshkv "$1/bin/meshkv"
git clone --quiet --shared --no-checkout --no-tags . "$1/released"
cp -r dist-docs "$1/released" # saves a compilation
cd "$1/released"
git checkout --quiet "$2"
build "$1/released" false --skip=before,sbom
chmod 755 "$1" # apt reads packages as another user`

func buildPackages(dir string) error {
	cmd := exec.Command("sh", "-ec", buildScript, "build", dir, released, fmt.Sprint(tier.Long()))
	cmd.Dir = checkout
	_, err := agents.Output(cmd)
	return err
}
