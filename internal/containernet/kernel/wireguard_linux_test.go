//go:build integration

package kernel

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

const (
	// kernelEnv names an unpacked kernel package of Debian; .ci/tools sets it.
	kernelEnv = "MESH_DEBIAN_KERNEL"
	// guestEnv is set inside the virtual machine.
	guestEnv  = "MESH_GUEST"
	vmTimeout = 3 * time.Minute
)

const initScript = `#!/busybox sh
/busybox mkdir -p /proc /run /tmp
/busybox mount -t proc proc /proc
for module in %s; do /busybox insmod /$module.ko; done
` + guestEnv + `=1 /test -test.run '^%s$' -test.v
/busybox reboot -f
`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rerunInVM runs the test on Debian's kernel, in an emulated machine that has only that
// test and the given modules.
func rerunInVM(t *testing.T, modules ...string) {
	images, _ := filepath.Glob(filepath.Join(os.Getenv(kernelEnv), "boot/vmlinuz-*"))
	qemu, noQEMU := exec.LookPath("qemu-system-x86_64")
	busybox, noBusybox := exec.LookPath("busybox")
	if len(images) == 0 || noQEMU != nil || noBusybox != nil {
		t.Skip("SKIPPED, NOT TESTED: QEMU, busybox or Debian's kernel is missing; .ci/tools installs them")
	}
	root, paths := t.TempDir(), map[string]string{}
	must(t, filepath.WalkDir(os.Getenv(kernelEnv), func(path string, d fs.DirEntry, err error) error {
		paths[filepath.Base(path)] = path
		return err
	}))
	add := func(name, path string) []byte {
		content, err := os.ReadFile(path)
		must(t, errors.Join(err, os.WriteFile(filepath.Join(root, name), content, 0o700)))
		return content
	}
	var order []string
	var load func(string)
	load = func(module string) {
		if module != "" && !slices.Contains(order, module) {
			depends := regexp.MustCompile("depends=([^\x00]*)").FindSubmatch(add(module+".ko", paths[module+".ko"]))
			for other := range strings.SplitSeq(string(depends[1]), ",") {
				load(other)
			}
			order = append(order, module)
		}
	}
	for _, module := range modules {
		load(module)
	}
	add("busybox", busybox)
	must(t, os.WriteFile(filepath.Join(root, "init"), fmt.Appendf(nil, initScript, strings.Join(order, " "), t.Name()), 0o700))

	ctx, cancel := context.WithTimeout(t.Context(), vmTimeout)
	defer cancel()
	// The guest has no C library, which this binary needs if it has the race detector.
	const script = `if ldd "$3" >/dev/null 2>&1; then CGO_ENABLED=0 go test -c -tags integration -o "$0/test"; else cp "$3" "$0/test"; fi
cd "$0"; ls | ./busybox cpio -o -H newc >../initrd
exec "$1" -m 512 -nographic -nic none -no-reboot -kernel "$2" -initrd ../initrd -append 'console=ttyS0 quiet panic=-1 cryptomgr.notests'`
	self, err := os.Executable()
	must(t, err)
	out, err := exec.CommandContext(ctx, "sh", "-ec", script, root, qemu, images[0], self).CombinedOutput()
	if t.Logf("%s: %q", filepath.Base(images[0]), out); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("the test did not pass in the virtual machine (%v)", err)
	}
}

// A wireGuardHost does with a real device what the daemon does.
type wireGuardHost struct {
	wireguard.Host
	ns     netlab.Namespace
	kernel linux
	router wireguard.Router
}

// Two hosts that cannot reach each other talk through a relay, with the kernel's WireGuard.
func TestKernelWireGuard(t *testing.T) {
	if os.Getenv(guestEnv) == "" {
		rerunInVM(t, "wireguard", "veth", "bridge")
		return
	}
	sw := netlab.Switch{Namespace: netlab.Namespace{Name: "switch"}}
	must(t, sw.Create())
	var hosts []*wireGuardHost
	// The first host reaches both others, but the second has no route to the third.
	for i, text := range []string{"192.0.2.1/24", "192.0.2.2/30", "192.0.2.9/24"} {
		addr, h := netip.MustParsePrefix(text), &wireGuardHost{ns: netlab.Namespace{Name: fmt.Sprint("h", i)}}
		must(t, h.ns.Create())
		must(t, sw.Plug(netlab.Port{Name: h.ns.Name, Inside: h.ns, Link: "eth0", Addr: addr}))
		var private wireguard.Key
		rand.Read(private[:])
		h.Host = wireguard.Host{
			ID: i, MTU: 1420, Key: private.Public(), Subnet: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, byte(i), 0}), 24),
			Endpoints: []netip.AddrPort{netip.AddrPortFrom(addr.Addr(), containernet.DefaultWireGuardPort)},
		}
		must(t, h.ns.Do(func() error {
			k, err := Open()
			if err != nil {
				return err
			}
			h.kernel = k.(linux)
			record := containernet.Host{Network: containernet.Network{Range: netip.MustParsePrefix("10.42.0.0/16")}, Subnet: h.Subnet, MTU: 1420, WireGuard: &containernet.WireGuardInfo{}}
			changed := func(what string) { t.Log(h.ns.Name, what) }
			return errors.Join(h.kernel.configureTunnel(record, changed), enableForwarding(changed), h.kernel.wg.Listen(private, containernet.DefaultWireGuardPort),
				h.kernel.configureTunnel(record, func(what string) { t.Errorf("a second pass has changed something: %s", what) }))
		}))
		hosts = append(hosts, h)
	}
	relay, a, b := hosts[0], hosts[1], hosts[2]

	// step runs the routers of the members, and reports whether a reaches b.
	step := func(members ...*wireGuardHost) (replied bool) {
		for _, h := range members {
			var others []wireguard.Host
			for _, other := range members {
				if other != h {
					others = append(others, other.Host)
				}
			}
			must(t, h.ns.Do(func() error {
				peers, err := h.kernel.wg.Peers()
				plan := h.router.Step(time.Now(), h.Host, others, peers)
				h.Links = plan.Links
				return errors.Join(err, h.kernel.wg.Apply(plan))
			}))
		}
		must(t, a.ns.Do(func() error {
			rtts, err := a.kernel.Ping(t.Context(), b.Subnet.Addr(), []int{1420})
			replied = err == nil && rtts[0] > 0
			return err
		}))
		time.Sleep(wireguard.StepInterval)
		return replied
	}
	for !step(hosts...) { // vmTimeout bounds the loop
	}
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); { // long enough for a link to be declared down
		if step(hosts...); len(relay.Links) != 2 || len(a.Links) != 1 {
			t.Fatalf("the relay has the links %v, and %s has %v", relay.Links, a.ns.Name, a.Links)
		}
	}
	if step(relay, a) {
		t.Error("a removed host still answers")
	}
}
