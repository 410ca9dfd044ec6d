//go:build linux

package rootless

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/testutil/isolate"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// A Capability is a kernel feature or tool that some faults need, with the result of
// testing it on this machine.
type Capability struct {
	Name  string
	For   string // the faults or features that need it
	Works bool
	// Evidence describes the successful test, or the reason for its failure.
	Evidence string
}

// Probe tests each capability once, in temporary namespaces.
func Probe() []Capability {
	all := []Capability{{Name: "root", For: "everything below", Works: os.Geteuid() == 0, Evidence: describeUser()}}
	for _, c := range []struct {
		name, purpose string
		try           func() (evidence string, err error)
	}{
		{"namespaces", "a separate address for each node", tryNamespaces},
		{"bridge", "a switch between them", tryBridge},
		{"nft", "partitions and other packet filters", tryNFT},
		{"detour", "latency, jitter, reordering, corruption, slow links", tryDetour},
		{"fuse", "disk faults", tryFUSE},
	} {
		var evidence string
		var tryErr error
		err := netlab.Probe(func() error {
			evidence, tryErr = c.try()
			return tryErr
		})
		if err != nil {
			evidence = cmp.Or(tryErr, err).Error() // prefer the unwrapped error, because netlab.Probe's text blames namespaces
		}
		all = append(all, Capability{c.name, c.purpose, err == nil, evidence})
	}
	return all
}

func describeUser() string {
	if isolate.Inside() {
		return "user " + isolate.OuterUID() + " is root in a user namespace"
	}
	return fmt.Sprintf("user %d", os.Geteuid())
}

func tryNamespaces() (string, error) {
	err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "here"}, PeerName: "there"})
	return "created a veth pair in a new network namespace", err
}

// tryBridge checks that the bridge created by netlab.Probe exists.
func tryBridge() (string, error) {
	links, err := netlink.LinkList()
	for _, l := range links {
		if l.Type() == "bridge" {
			return fmt.Sprintf("created bridge %s", l.Attrs().Name), nil
		}
	}
	return "", errors.Join(errors.New("no bridge found"), err)
}

func tryNFT() (string, error) {
	version, err := nft("", "--version")
	if err != nil {
		return "", err
	}
	_, err = nft(`table bridge probe {
	set pairs { type ifname . ifname; elements = { "a" . "b" } }
	chain forward {
		type filter hook forward priority 0; policy accept;
		iifname . oifname @pairs ip protocol tcp numgen random mod 100 < 5 counter drop
	}
}
`, "-f", "-")
	return version + " accepted a partition rule", err
}

func nft(stdin string, args ...string) (string, error) {
	cmd := exec.Command("nft", args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	text := string(bytes.TrimSpace(out))
	if errors.Is(err, exec.ErrNotFound) {
		return "", errors.New("nft is not installed (package nftables)")
	}
	if err != nil {
		return "", fmt.Errorf("nft: %w: %s", err, text)
	}
	return text, nil
}

// tryDetour tests what package tapswitch needs to divert frames through user space: an
// nftables egress hook, and either a TAP device or a packet socket.
func tryDetour() (string, error) {
	if _, err := nft(`table netdev probe {
	chain out {
		type filter hook egress device "lo" priority 0; policy accept;
		meta mark 1 fwd to "lo"
	}
}
`, "-f", "-"); err != nil {
		return "", err
	}
	tap := tryTAP()
	if tap == nil {
		return "created a TAP device and an nftables egress rule", nil
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", errors.Join(tap, fmt.Errorf("open a packet socket: %w", err))
	}
	return fmt.Sprintf("%v; opened a packet socket, which works as a substitute", tap), unix.Close(fd)
}

func tryTAP() error {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	defer unix.Close(fd)
	request, err := unix.NewIfreq("probe.tap")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("create a TAP device: %w", err)
	}
	return nil
}

// tryFUSE mounts a FUSE file system, without a server, in a private mount namespace.
func tryFUSE() (string, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", fmt.Errorf("open /dev/fuse: %w", err)
	}
	defer unix.Close(fd)
	dir, err := os.MkdirTemp("", "meshkv-probe-")
	if err != nil {
		return "", err
	}
	defer os.Remove(dir)
	// Unshare affects only this thread, which exits after the probe and takes its
	// mounts with it.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return "", fmt.Errorf("create a mount namespace: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return "", fmt.Errorf("stop mount propagation: %w", err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fd)
	if err := unix.Mount("probe", dir, "fuse", unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return "", fmt.Errorf("mount a file system: %w", err)
	}
	return "mounted a FUSE file system", unix.Unmount(dir, unix.MNT_DETACH)
}
