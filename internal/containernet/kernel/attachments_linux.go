package kernel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// namespacePatterns match the network namespaces of Docker, of podman and most CNI
// clients, and of any process. The last is the most expensive.
var namespacePatterns = []string{"/run/docker/netns/*", "/run/snap.docker/netns/*", "/run/netns/*", "/proc/[0-9]*/ns/net"}

// bridgePorts returns the bridge, or nil, and the links that are connected to it.
func bridgePorts() (bridge netlink.Link, ports []netlink.Link, err error) {
	links, err := netlink.LinkList()
	for attempt := 0; errors.Is(err, netlink.ErrDumpInterrupted) && attempt < 5; attempt++ { // a container has just started or stopped
		links, err = netlink.LinkList()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("list links: %w", err)
	}
	i := slices.IndexFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == containernet.BridgeName })
	if i < 0 {
		return nil, nil, nil
	}
	bridge = links[i]
	return bridge, slices.DeleteFunc(links, func(l netlink.Link) bool { return l.Attrs().MasterIndex != bridge.Attrs().Index }), nil
}

// Attachments implements containernet.Bridge. A port names the namespace of its other end
// only by an ID, so Attachments tries the namespaces of the host until it has found all IDs.
func (linux) Attachments(h containernet.Host) (attached []containernet.Attachment, complete bool, err error) {
	_, ports, err := bridgePorts()
	if err != nil {
		return nil, false, err
	}
	missing := map[int]bool{}
	for _, port := range ports {
		if id := port.Attrs().NetNsID; id >= 0 {
			missing[id] = true
		}
	}
	for _, pattern := range namespacePatterns {
		if len(missing) == 0 {
			break
		}
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			if id := namespaceID(path); missing[id] {
				if a, _, err := examineNamespace(h, path); err == nil {
					attached = append(attached, a)
					delete(missing, id)
				}
			}
		}
	}
	slices.SortFunc(attached, func(a, b containernet.Attachment) int { return a.Addr.Compare(b.Addr) })
	return attached, len(missing) == 0, nil
}

// namespaceID returns this host's ID for the namespace at path, or -1.
func namespaceID(path string) int {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return -1
	}
	defer ns.Close()
	id, err := netlink.GetNetNsIdByFd(int(ns))
	if err != nil {
		return -1
	}
	return id
}

// examineNamespace also returns the index of the namespace's link to the bridge.
func examineNamespace(h containernet.Host, path string) (a containernet.Attachment, link int, err error) {
	a.Netns = path
	err = inNamespace(path, func() error {
		addrs, err := netlink.AddrList(nil, unix.AF_INET)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(addrs, func(addr netlink.Addr) bool { return h.Subnet.Contains(vxlan.Prefix(addr.IPNet).Addr()) })
		if i < 0 {
			return unix.ENOENT // it is starting or stopping
		}
		a.Addr, link = vxlan.Prefix(addrs[i].IPNet).Addr(), addrs[i].LinkIndex
		for _, to := range []netip.Addr{otherSubnet(h), containernet.DNSAddr} {
			routes, err := netlink.RouteGet(to.AsSlice()) // fails if there is no route
			a.Misrouted = a.Misrouted || err != nil || len(routes) == 0 || routes[0].LinkIndex != link
		}
		return nil
	})
	return a, link, err
}

// otherSubnet returns an address of the range that is not in the subnet of h.
func otherSubnet(h containernet.Host) netip.Addr {
	b, bit := h.Gateway().As4(), h.Subnet.Bits()-1
	b[bit/8] ^= 0x80 >> (bit % 8)
	return netip.AddrFrom4(b)
}

// AddRoutes implements containernet.Bridge.
func (linux) AddRoutes(h containernet.Host, a containernet.Attachment) error {
	_, link, err := examineNamespace(h, a.Netns)
	// The route to the name server comes last, so a container that has resolved a name can reach it.
	for _, dst := range []netip.Prefix{h.Network.Range, netip.PrefixFrom(containernet.DNSAddr, 32)} {
		if err == nil {
			err = inNamespace(a.Netns, func() error {
				return netlink.RouteReplace(&netlink.Route{LinkIndex: link, Dst: vxlan.IPNet(dst), Gw: net.IP(h.Gateway().AsSlice())})
			})
		}
	}
	if err != nil {
		return fmt.Errorf("add the routes of the container at %v: %w", a.Addr, err)
	}
	return nil
}

// inNamespace calls fn in the network namespace at path, or in the host's if path is
// empty. Sockets that fn opens stay in that namespace.
func inNamespace(path string, fn func() error) error {
	if path == "" {
		return fn()
	}
	target, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer target.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // if the thread cannot return to the host's namespace, it ends with this goroutine
		host, err := netns.GetFromPath("/proc/thread-self/ns/net")
		if err == nil {
			defer host.Close()
			err = netns.Set(target)
		}
		if err != nil {
			runtime.UnlockOSThread()
		} else if err = fn(); netns.Set(host) == nil {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}
