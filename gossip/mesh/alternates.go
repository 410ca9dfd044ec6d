package mesh

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/base/oserr"
)

// SWIM knows one address per member. A member also publishes its alternates in a serf tag: its
// advertised host name, its address in the other IP family, and the private address to which NAT
// maps its advertised one. A peer tries all of them after a dial or ping has failed, and once if
// one is private. It then sends to the best address at which the member has completed a
// handshake, in place of the advertised one.

const (
	maxAlternates      = 3
	maxTestedAddresses = 8 // of one member, after its name has been resolved
	maxAddressTests    = 4 // started in one tick
)

// ownAlternates returns the value of tagAlternates for a node that advertises addr.
func (m *Mesh) ownAlternates(addr string) string {
	advertised, _ := netip.ParseAddrPort(addr)
	var all []string
	name, _, err := net.SplitHostPort(m.cfg.Advertise)
	if err != nil {
		name = m.cfg.Advertise
	}
	if _, err := netip.ParseAddr(name); err != nil && name != "" {
		all = append(all, net.JoinHostPort(name, addr[strings.LastIndexByte(addr, ':')+1:]))
	}
	bound, _ := netip.ParseAddrPort(m.transport.tcp.Addr().String())
	if _, onMachine := m.cfg.Network.(systemNetwork); onMachine && bound.Addr().IsUnspecified() {
		for _, ip := range siblingAddrs(m.host, advertised.Addr(), m.cfg.Security != nil) {
			all = append(all, netip.AddrPortFrom(ip, bound.Port()).String())
		}
	}
	return strings.Join(all, ",")
}

// siblingAddrs returns the further addresses of the interface that has the advertised one. If no
// interface has it, NAT may map it to the machine, or a VPN may be down. Only a secured node then
// offers the interface of the route to that address.
func siblingAddrs(h host, advertised netip.Addr, secured bool) (siblings []netip.Addr) {
	local, err := h.source(advertised)
	if err != nil || !local.IsGlobalUnicast() || local != advertised && !secured {
		return nil
	}
	if local != advertised && local.IsPrivate() {
		siblings = append(siblings, local)
	}
	all, _ := h.interfaces() // without the list, the node merely has fewer addresses
	for _, i := range all {
		other := slices.IndexFunc(i.addrs, func(a netip.Addr) bool { return a.IsGlobalUnicast() && a.Is4() != local.Is4() })
		if other >= 0 && slices.Contains(i.addrs, local) {
			return append(siblings, i.addrs[other])
		}
	}
	return siblings
}

// refreshAlternates publishes this node's alternates if they have changed.
func (m *Mesh) refreshAlternates() {
	alternates := m.ownAlternates(m.Addr())
	m.mu.Lock()
	defer m.mu.Unlock()
	if alternates != m.me.alternates {
		m.me.alternates = alternates
		m.updateTags()
	}
}

// otherFamily returns the address from which l's peer talks, with its advertised port, if the
// peer advertises an address of the other IP family. Even older versions thus have an alternate.
func (l *Link) otherFamily() string {
	from, err := netip.ParseAddrPort(l.Addr())
	at, _ := netip.ParseAddrPort(l.Peer.Addr)
	if ip := from.Addr().Unmap(); err == nil && !l.reverse && ip.IsGlobalUnicast() && ip.Is4() != at.Addr().Is4() {
		return netip.AddrPortFrom(ip, at.Port()).String()
	}
	return ""
}

// probeInFamily returns a probe of l's peer that falls back to the IP family of the link if this
// machine cannot send to the other. Such a failure says nothing about the peer.
func (m *Mesh) probeInFamily(l *Link) func(ctx context.Context, addr, name string) error {
	return func(ctx context.Context, addr, name string) error {
		err := m.probe(ctx, addr, name)
		noRoute := oserr.Is(err, syscall.ENETUNREACH, syscall.EADDRNOTAVAIL, syscall.EAFNOSUPPORT)
		if other := l.otherFamily(); noRoute && other != "" {
			return m.probe(ctx, other, name)
		}
		return err
	}
}

// doubtAddress records that a direct dial or a ping of the named member failed.
func (r *roster) doubtAddress(name string) {
	r.editPath(name, func(rec *record, p *paths.Peer) {
		if rec.member.alternates != "" || p.OtherFamily != "" {
			p.DoubtAddress()
		}
	})
}

// startAddressTests starts the tests that are due. m.mu must be held.
func (m *Mesh) startAddressTests(ctx context.Context, now time.Time, work *sync.WaitGroup) {
	started := 0
	for _, rec := range m.roster.activeRecords() {
		if rec.member.alternates == "" && rec.path.OtherFamily == "" && rec.path.Address() == "" {
			continue
		}
		advertised, err := m.roster.meshAddr(rec.member.Name)
		if err != nil || started == maxAddressTests || m.local().Starved {
			continue
		}
		all := strings.Split(rec.member.alternates, ",")
		all = append(all[:min(len(all), maxAlternates)], rec.path.OtherFamily)
		promising := rec.path.OtherFamily != "" || !isPrivate(advertised) && slices.ContainsFunc(all, isPrivate)
		if rec.path.StartAddressTest(now, promising && rec.link != nil) {
			started++
			name, inc := rec.member.Name, rec.inc()
			work.Go(func() { m.testAddresses(ctx, name, inc, advertised, all) })
		}
	}
}

func isPrivate(addr string) bool {
	at, _ := netip.ParseAddrPort(addr)
	return at.Addr().IsPrivate()
}

// testAddresses tries all addresses of a member's process at once, and records the result.
func (m *Mesh) testAddresses(ctx context.Context, name string, inc uint64, advertised string, alternates []string) {
	addrs := []string{advertised}
	for _, alternate := range alternates {
		resolved, _ := m.resolve(ctx, alternate) // a name that fails has no addresses
		addrs = append(addrs, slices.DeleteFunc(resolved, func(a string) bool { return slices.Contains(addrs, a) })...)
	}
	ctx, stop := m.withRunTimeout(ctx, m.transport.dialTimeout+m.transport.trips(handshakeTrips))
	defer stop()
	answers := make([]paths.Answer, min(len(addrs), maxTestedAddresses))
	var dials sync.WaitGroup
	for i := range answers {
		dials.Go(func() {
			start := time.Now()
			if at, err := netip.ParseAddrPort(addrs[i]); err == nil && m.greet(ctx, addrs[i], name) == nil {
				answers[i] = paths.Answer{Addr: at, Took: time.Since(start)}
				// Waiting for much slower addresses would only delay the use of this one.
				time.AfterFunc(2*answers[i].Took+dialBackoff, stop)
			}
		})
	}
	dials.Wait()
	answers = slices.DeleteFunc(answers, func(a paths.Answer) bool { return !a.Addr.IsValid() })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.editPath(name, func(_ *record, p *paths.Peer) {
		old := p.Address()
		if p.FinishAddressTest(time.Now(), inc, advertised, answers); p.Address() != old && p.Address() != "" {
			m.cfg.Logger.Info("using another address of a member than the one that it advertises", "peer", name, "addr", p.Address())
		}
	})
	m.updateRoutes(time.Now())
}

// address returns where to send what is meant for addr, an address of the route's member.
func (rt route) address(addr string) string {
	if rt.alternate != "" && addr == rt.advertised {
		return rt.alternate
	}
	return addr
}
