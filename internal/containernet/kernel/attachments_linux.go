package kernel

import (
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

func listLinks() ([]netlink.Link, error) {
	links, err := dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	return links, nil
}

func listAddrs() ([]netlink.Addr, error) {
	return dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, unix.AF_INET) })
}

// portsOf returns the named bridge, or nil, and the links that are connected to it.
func portsOf(links []netlink.Link, name string) (bridge netlink.Link, ports []netlink.Link) {
	i := slices.IndexFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == name })
	if i < 0 {
		return nil, nil
	}
	return links[i], slices.DeleteFunc(slices.Clone(links), func(l netlink.Link) bool { return l.Attrs().MasterIndex != links[i].Attrs().Index })
}

// Attachments implements containernet.Bridge. A port names the namespace of its other end
// only by an ID, so Attachments tries the namespaces of the host until it has found all IDs.
func (linux) Attachments(h containernet.Host) (attached []containernet.Attachment, complete bool, err error) {
	links, err := listLinks()
	if err != nil {
		return nil, false, err
	}
	segments, missing := h.Segments(), map[int]int{} // the number of ports, by ID
	for _, s := range segments {
		_, ports := portsOf(links, s.Bridge)
		for _, port := range ports {
			if id := port.Attrs().NetNsID; id >= 0 {
				missing[id]++
			}
		}
	}
	hostAddrs, err := listAddrs()
	if err != nil {
		return nil, false, err
	}
	var ports portFinder
	complete = true
	for _, pattern := range namespacePatterns {
		if len(missing) == 0 {
			break
		}
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			if id := namespaceID(path); missing[id] > 0 {
				if legs, exits, err := examineNamespace(h, segments, hostAddrs, &ports, path); err == nil {
					for _, l := range legs {
						attached = append(attached, containernet.Attachment{
							Addr: l.addr, Netns: path, Misrouted: len(l.missing) > 0, WrongExit: len(exits.repairs) > 0, Others: exits.others,
							HairpinErr: exits.hairpinErr,
						})
					}
					complete = complete && len(legs) >= missing[id]
					delete(missing, id)
				}
			}
		}
	}
	slices.SortFunc(attached, func(a, b containernet.Attachment) int { return a.Addr.Compare(b.Addr) })
	return attached, complete && len(missing) == 0, ports.err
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

// A leg is the connection of a namespace to one segment.
type leg struct {
	addr, gateway netip.Addr
	link          int            // in the namespace
	missing       []netip.Prefix // the routes that the namespace lacks on this link
}

// examineNamespace returns at least one leg. If the namespace lacks a route to the name server,
// that is the last missing route of the last leg.
func examineNamespace(h containernet.Host, segments []containernet.Segment, hostAddrs []netlink.Addr, ports *portFinder, path string) (legs []leg, exits exitPlan, err error) {
	var addrs []netlink.Addr
	var found []exit
	err = inNamespace(path, func() (err error) {
		addrs, err = listAddrs()
		if h.LeadsOutside != nil {
			found = findExits(h, segments, hostAddrs, addrs)
		}
		return err
	})
	if err != nil {
		return nil, exits, err
	}
	published := ports.find(h, found)
	err = inNamespace(path, func() (err error) {
		if h.LeadsOutside != nil {
			if exits, err = planExits(found, published); err != nil {
				return err
			}
		}
		linkTo := func(addr netip.Addr) int {
			routes, err := netlink.RouteGetWithOptions(addr.AsSlice(), &netlink.RouteGetOptions{FIBMatch: exits.movesDefault})
			if err != nil || len(routes) == 0 || exits.movesDefault && isDefault(routes[0]) { // fails if there is no route
				return 0
			}
			return routes[0].LinkIndex
		}
		for _, s := range segments {
			i := slices.IndexFunc(addrs, func(addr netlink.Addr) bool { return s.Subnet.Contains(vxlan.Prefix(addr.IPNet).Addr()) })
			if i < 0 {
				continue
			}
			l := leg{addr: vxlan.Prefix(addrs[i].IPNet).Addr(), gateway: s.Gateway(), link: addrs[i].LinkIndex}
			// The named networks share one range, so each needs a route for each of its subnets.
			l.missing = slices.DeleteFunc(slices.Clone(s.Peers), func(p netip.Prefix) bool { return linkTo(p.Addr()) == l.link })
			if s.Shared() && linkTo(otherSubnet(h)) != l.link {
				l.missing = append(l.missing, h.Network.Range)
			}
			legs = append(legs, l)
		}
		if len(legs) == 0 {
			return unix.ENOENT // it is starting or stopping
		}
		if link := linkTo(containernet.DNSAddr); !slices.ContainsFunc(legs, func(l leg) bool { return l.link == link }) {
			last := &legs[len(legs)-1]
			last.missing = append(last.missing, netip.PrefixFrom(containernet.DNSAddr, 32))
		}
		return nil
	})
	return legs, exits, err
}

// otherSubnet returns an address of the range that is not in the subnet of h.
func otherSubnet(h containernet.Host) netip.Addr {
	b, bit := h.Gateway().As4(), h.Subnet.Bits()-1
	b[bit/8] ^= 0x80 >> (bit % 8)
	return netip.AddrFrom4(b)
}

// AddRoutes implements containernet.Bridge.
func (linux) AddRoutes(h containernet.Host, a containernet.Attachment) error {
	hostAddrs, err := listAddrs()
	if err != nil {
		return err
	}
	var ports portFinder
	const maxSteps = 3 // restore, move or rank the default routes, twice, and add the rules that depend on them
	for range maxSteps {
		legs, exits, err := examineNamespace(h, h.Segments(), hostAddrs, &ports, a.Netns)
		if err == nil {
			err = inNamespace(a.Netns, func() error { return repairRoutes(legs, exits) })
		}
		if err != nil {
			return fmt.Errorf("add the routes of the container at %v: %w", a.Addr, err)
		}
		if !exits.movesDefault {
			break
		}
	}
	return ports.err
}

// repairRoutes adds the route to the name server after those to the networks, so a container that has resolved a name can reach it.
func repairRoutes(legs []leg, exits exitPlan) error {
	for _, l := range legs {
		for _, dst := range l.missing {
			if err := netlink.RouteReplace(&netlink.Route{LinkIndex: l.link, Dst: vxlan.IPNet(dst), Gw: net.IP(l.gateway.AsSlice())}); err != nil {
				return err
			}
		}
	}
	return exits.apply()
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
