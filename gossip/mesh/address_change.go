package mesh

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A running node follows a change of its IP address in three steps. First, watchAddress
// finds the new address and signals [Mesh.Moved]. Second, the owner of the Mesh creates
// a new incarnation and calls [Mesh.SetInc], which adopts the address. Third, Run
// restarts serf, because memberlist cannot change its own address. To the peers, all
// this looks like a restart on another machine.

// addressCheckInterval is how often a node checks that its address is still valid.
const addressCheckInterval = 8 * pulse.Beat

// maxScanInterval is the longest time between two updates of a node's alternates.
const maxScanInterval = 5 * time.Minute

// addressing is the state of address changes. Mesh.mu protects it.
type addressing struct {
	next    netip.AddrPort // the address that SetInc will adopt, if valid
	lost    bool           // the advertised address is gone and no other was found; see AddressLost
	changed chan struct{}  // closed and replaced when the address changes
}

// Moved returns a channel that is signaled when the advertised address is outdated and
// a new address has been found. The next call of SetInc adopts the new address.
func (m *Mesh) Moved() <-chan struct{} { return m.moved }

// AddrChanged returns a channel that is closed when Addr next changes.
func (m *Mesh) AddrChanged() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.addressing.changed
}

// AddressLost reports whether the machine no longer has the address that the node
// advertises, and the node cannot choose another.
func (m *Mesh) AddressLost() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.addressing.lost
}

// watchAddress checks the advertised address until ctx is done.
//
// If no route chose the initial address, it is only a guess: on a machine that is still
// booting, it may be that of a container bridge. The first route then overrules it.
func (m *Mesh) watchAddress(ctx context.Context) {
	routed := func() (netip.Addr, error) {
		m.mu.Lock()
		peers := m.roster.membersToSave(nil)
		m.mu.Unlock()
		ip, _, err := advertiseAddrContext(ctx, m.cfg, peers, m.transport.tcp.Addr(), routesOnly{m.host})
		addr, _ := netip.AddrFromSlice(ip)
		return addr, err
	}
	_, err := routed()
	guessed := errors.Is(err, ErrNoAddress)
	// Listing the interfaces is expensive, but they often get further addresses soon after a change.
	var scanned string
	var scanAt time.Time
	var scanInterval time.Duration
	for {
		if addr := m.Addr(); addr != scanned {
			scanned, scanAt, scanInterval = addr, time.Time{}, 0
		}
		if !time.Now().Before(scanAt) {
			m.refreshAlternates()
			scanInterval = backoff.Next(scanInterval, addressCheckInterval, maxScanInterval)
			scanAt = time.Now().Add(scanInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pulse.Until(time.Now(), addressCheckInterval)):
		}
		m.mu.Lock()
		current, _ := netip.ParseAddrPort(m.me.Addr) // the address is valid, because only New and adoptAddress set it
		peers := m.roster.membersToSave(nil)
		m.mu.Unlock()
		initial, _ := netip.AddrFromSlice(m.transport.ip)
		next, lost := nextAddress(ctx, &m.cfg, initial, current.Addr(), peers, m.transport.tcp.Addr(), m.host)
		if guessed {
			if addr, err := routed(); err == nil && addr == current.Addr() {
				guessed = false
			} else if err == nil {
				next, lost = addr, false
			}
		}
		m.mu.Lock()
		m.addressing.next, m.addressing.lost = netip.AddrPortFrom(next, current.Port()), lost
		m.mu.Unlock()
		if next.IsValid() {
			wait.Notify(m.moved)
		}
	}
}

// nextAddress returns the address that the node should switch to, or the zero Addr if
// it should not switch. The result lost is true if the current address no longer works
// and there is no replacement.
//
// Even if the current address works, the node switches back to its initial address once
// the machine's routes use that address again, for example when a failed interface
// comes back.
func nextAddress(ctx context.Context, cfg *Config, initial, current netip.Addr, peers []formerMember, bound net.Addr, h host) (next netip.Addr, lost bool) {
	stale := outdated(ctx, cfg, current, h)
	if !stale && (current == initial || outdated(ctx, cfg, initial, h)) {
		return netip.Addr{}, false
	}
	ip, _, err := advertiseAddrContext(ctx, *cfg, peers, bound, routesOnly{h})
	next, _ = netip.AddrFromSlice(ip)
	if err != nil || next == current || !stale && next != initial {
		return netip.Addr{}, stale
	}
	return next, false
}

// routesOnly wraps a host and hides its interface list, so that an address can be
// chosen only from a route. The list is unreliable while the network is down, when the
// only interface left may be a container bridge.
type routesOnly struct{ host }

func (routesOnly) interfaces() ([]hostInterface, error) { return nil, nil }

// outdated reports whether the current address no longer leads to this node. If a host
// name is configured, the address is outdated when the name resolves to other
// addresses. If no host is configured, the address is outdated when the machine no
// longer has it. When in doubt, outdated reports false.
func outdated(ctx context.Context, cfg *Config, current netip.Addr, h host) bool {
	name, _, err := net.SplitHostPort(cfg.Advertise)
	if err != nil {
		name = cfg.Advertise
	}
	if ip, err := netip.ParseAddr(name); name != "" && (err != nil || !ip.IsUnspecified()) {
		ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
		defer cancel()
		ips, _ := h.resolve(ctx, name) // a failed lookup returns no addresses
		return slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !ip.IsLoopback() || current.IsLoopback() }) &&
			!slices.ContainsFunc(ips, func(ip netip.Addr) bool { return ip.Unmap().WithZone("") == current })
	}
	_, onMachine := cfg.Network.(systemNetwork)
	return onMachine && !current.IsLoopback() && !hasAddress(h, current)
}

// hasAddress reports whether ip is an address of the machine.
func hasAddress(h host, ip netip.Addr) bool {
	if from, err := h.source(ip); err == nil && from == ip { // far cheaper than listing the interfaces
		return true
	}
	all, err := h.interfaces()
	return err != nil || slices.ContainsFunc(all, func(i hostInterface) bool { return slices.Contains(i.addrs, ip) })
}

// adoptAddress switches to the address that watchAddress has found, if any. m.mu must
// be held.
func (m *Mesh) adoptAddress() {
	a := &m.addressing
	if !a.next.IsValid() || a.next.String() == m.me.Addr {
		return
	}
	m.cfg.Logger.Warn("the address of this node has changed", "old", m.me.Addr, "new", a.next.String())
	m.me.Addr, m.roster.self.addr = a.next.String(), a.next.String()
	close(a.changed)
	*a = addressing{changed: make(chan struct{})}
	// Discard the NAT state and the reachability results, which applied to the old
	// address.
	m.roster.relays.Reset()
	m.me.relays, m.me.Partial = nil, false
	m.roster.inbound = paths.Inbound{}
	for _, rec := range m.roster.order {
		rec.path.DialIn = paths.Untested
	}
	wait.Notify(m.restartSWIM)
}

// hostOf returns a host that is backed by the operating system. If n is a Resolver, the
// host resolves names through n instead.
func hostOf(n Network) host {
	if r, ok := n.(Resolver); ok {
		return resolvingHost{resolver: r}
	}
	return realHost{}
}

type resolvingHost struct {
	realHost
	resolver Resolver
}

func (r resolvingHost) resolve(ctx context.Context, name string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{ip}, nil
	}
	return r.resolver.LookupNetIP(ctx, "ip", name)
}
