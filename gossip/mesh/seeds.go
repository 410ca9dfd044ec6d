package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/trust"
)

const (
	// maxSeedDials limits how many of a seed's addresses are dialed in one attempt. The
	// next attempt continues with the remaining addresses.
	maxSeedDials = 8
	// maxResolved limits how many addresses are remembered per seed.
	maxResolved = 256
	// seedRefreshInterval is how often a seed's host name is resolved again once all of
	// its addresses have been reached. The name may by then resolve to additional
	// nodes.
	seedRefreshInterval = time.Minute
	// maxBusyDoublings limits how often the delay between dials of a busy seed doubles.
	maxBusyDoublings = 3
	// discoverTimeout limits a call of Config.Discover.
	discoverTimeout = 10 * time.Second
)

// DiscoveredSeed is the [SeedStatus.Addr] of the addresses from [Config.Discover].
const DiscoveredSeed = "(discovered)"

// A seed is an entry of Config.Join. Its host name may resolve to many nodes, including
// this one.
type seed struct {
	addr      string // as configured
	resolved  []string
	answered  map[string]string // resolved address to the name of the node that answered there
	processes map[string]uint64 // resolved address to the incarnation of that node, if it has accepted the dial
	cursor    int               // index into the slice resolved at which the next attempt starts
	dialing   bool
	busy      int // consecutive attempts in which the seed accepted a connection, but did not answer
	next      time.Time
	refreshAt time.Time // when to resolve the host name again
	lookedUp  time.Time // when the look-up that returned resolved has started
	err       error     // why the last attempt to reach the seed failed
}

// A SeedStatus reports whether an entry of Config.Join has been reached.
type SeedStatus struct {
	Addr string
	// Reached is true if a live member, or this node itself, is at one of the seed's
	// addresses.
	Reached bool
	// Partial is true if the seed was reached, but its host name also resolves to an address
	// that was not.
	Partial bool
	// Silent is the first of the seed's addresses that was not reached. It is empty if there
	// is none, or if the host name has not been resolved.
	Silent string
	// LookedUp is when the last successful look-up of the seed has started. For an IP address, it is now.
	LookedUp time.Time
	// Replicas lists the seed's addresses, separated by spaces. It omits a second address of a listed member,
	// such as that for IPv6, if the member's current process has answered there.
	Replicas string
	// Self is true if every address of the seed leads to this node.
	Self bool
	// Problem is a human-readable reason why the seed was not reached. It is empty
	// before the first attempt.
	Problem string
	// Err is the error that Problem describes. It matches [ErrOtherCluster], or wraps the
	// error from resolving or dialing the seed, where that is the reason.
	Err error
}

// ErrOtherCluster indicates that a seed belongs to a cluster with another name.
var ErrOtherCluster = errors.New("another cluster")

// Seeds returns the status of each seed.
func (m *Mesh) Seeds() []SeedStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	var listed []string
	for _, s := range m.roster.seeds {
		listed = append(listed, m.roster.addressesOf(s)...)
	}
	out := make([]SeedStatus, 0, len(m.roster.seeds))
	for _, s := range m.roster.seeds {
		st := SeedStatus{Addr: s.addr, Reached: m.roster.seedReached(s)}
		st.LookedUp = s.lookedUp
		if host, _, _ := net.SplitHostPort(s.addr); net.ParseIP(host) != nil {
			st.LookedUp = time.Now()
		}
		addrs := m.roster.addressesOf(s)
		unreached := func(a string) bool { return !m.roster.addrReached(s, a) }
		foreign := func(a string) bool { return a != m.roster.self.addr && s.answered[a] != m.roster.self.name }
		if i := slices.IndexFunc(addrs, unreached); i >= 0 {
			st.Silent = addrs[i]
		}
		st.Partial = st.Reached && st.Silent != ""
		st.Replicas = strings.Join(s.withoutAliases(m.roster, addrs, listed), " ")
		st.Self = len(addrs) > 0 && !slices.ContainsFunc(addrs, foreign)
		if !st.Reached && s.err != nil {
			st.Problem, st.Err = s.err.Error(), s.err
		}
		out = append(out, st)
	}
	return out
}

// SeedAddrs returns the addresses that the seeds last resolved to.
func (m *Mesh) SeedAddrs() (addrs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.roster.seeds {
		addrs = append(addrs, m.roster.addressesOf(s)...)
	}
	return addrs
}

// RefreshSeeds makes the mesh resolve its seeds again within [Timings.Redial], even if all
// their addresses have been reached.
func (m *Mesh) RefreshSeeds() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.roster.seeds {
		if !s.refreshAt.IsZero() {
			s.refresh(m.roster, time.Now())
		}
	}
}

// refresh makes the next look-up due. It also has the addresses dialed again whose process has ended.
func (s *seed) refresh(r *roster, now time.Time) {
	s.refreshAt = now
	if latest := now.Add(r.timing.Redial << min(s.busy, maxBusyDoublings)); s.next.After(latest) { // the delay grows with the cluster
		s.next = latest
	}
	for addr, inc := range s.processes {
		if m, ok := s.memberAt(r, addr); !ok || m.Inc != inc {
			delete(s.processes, addr)
			delete(s.answered, addr)
		}
	}
}

// memberAt returns the address and the incarnation of the member with the name that has answered at addr.
func (s *seed) memberAt(r *roster, addr string) (m Member, ok bool) {
	name := s.answered[addr]
	if name == r.self.name {
		return Member{Addr: r.self.addr, Inc: r.self.inc}, true
	}
	if rec := r.records[name]; rec != nil {
		return rec.member, true
	}
	return m, false
}

// withoutAliases implements SeedStatus.Replicas. listed has the addresses of all seeds. That of a load
// balancer stays, because the member behind it is not listed.
func (s *seed) withoutAliases(r *roster, addrs, listed []string) []string {
	return slices.DeleteFunc(slices.Clone(addrs), func(addr string) bool {
		inc, answered := s.processes[addr]
		m, ok := s.memberAt(r, addr)
		return ok && answered && m.Inc == inc && m.Addr != addr && slices.Contains(listed, m.Addr)
	})
}

// A seedAnswer is the result of dialing one address of a seed.
type seedAnswer struct {
	addr      string
	name      string // name of the node that answered; empty if unknown
	err       error
	busy      bool // the connection opened, and the handshake timed out
	retrySoon bool // the refusal is temporary, so retry after a short delay
}

// seedReached reports whether a live member, or this node, is at one of the seed's
// addresses.
func (r *roster) seedReached(s *seed) bool {
	return slices.ContainsFunc(r.addressesOf(s), func(a string) bool { return r.addrReached(s, a) })
}

// addressesOf returns the addresses that the seed last resolved to. If the seed has not
// been resolved yet but is an IP address, addressesOf returns that address.
func (r *roster) addressesOf(s *seed) []string {
	if host, port, _ := net.SplitHostPort(s.addr); len(s.resolved) == 0 {
		if ip, err := netip.ParseAddr(host); err == nil {
			return []string{net.JoinHostPort(ip.Unmap().String(), port)}
		}
	}
	return s.resolved
}

// addrReached reports whether a live member, or this node itself, is at the given
// address of seed s.
func (r *roster) addrReached(s *seed, addr string) bool {
	if addr == r.self.addr {
		return true
	}
	name := s.answered[addr]
	// The dial reached this node itself, for example through a load balancer. The load
	// balancer may pick another node next time, so keep dialing until this node has a
	// peer.
	if name == r.self.name {
		return r.alive > 0
	}
	if rec := r.records[name]; rec != nil && rec.member.Status == StatusAlive && (rec.link != nil || !r.wants(name)) {
		return true
	}
	rec := r.recordAt(addr)
	return rec != nil && rec.member.Status == StatusAlive
}

// recordAt returns the member with the given address, preferring a live one, or nil.
func (r *roster) recordAt(addr string) (found *record) {
	for _, rec := range r.order {
		if rec.member.Addr == addr && (found == nil || rec.member.Status == StatusAlive) {
			found = rec
		}
	}
	return found
}

// seedSatisfied reports whether the seed needs no dial now. That is the case if all of
// the seed's addresses have been reached and its host name is not due to be resolved
// again. Reaching one address is not enough, because that address may belong to this
// node itself.
func (r *roster) seedSatisfied(now time.Time, s *seed) bool {
	addrs := r.addressesOf(s)
	if len(addrs) == 0 || !s.refreshAt.IsZero() && !now.Before(s.refreshAt) {
		return false
	}
	return !slices.ContainsFunc(addrs, func(a string) bool { return r.needsSeedDial(s, a) })
}

// needsSeedDial reports whether to dial the given address of seed s. A member whose refutation this
// node awaits is probably overloaded, and dials by all nodes would delay that refutation.
func (r *roster) needsSeedDial(s *seed, addr string) bool {
	if r.addrReached(s, addr) {
		return false
	}
	rec := cmp.Or(r.records[s.answered[addr]], r.recordAt(addr))
	awaited := rec != nil && !rec.suspectUntil.IsZero() && r.alive > 0
	return !awaited
}

// nextSeedAddrs stores the seed's newly resolved addresses and returns up to
// maxSeedDials unreached ones to dial, continuing where the previous attempt stopped.
//
// It skips an address that is being reached as a former member. If a node dials a peer twice
// at once, the two sides may keep different connections, and so lose both.
func (r *roster) nextSeedAddrs(s *seed, resolved []string) (try []string) {
	s.resolved = resolved[:min(len(resolved), maxResolved)]
	n := len(s.resolved)
	first := s.cursor
	for i := range n {
		at := (first + i) % n
		if a := s.resolved[at]; len(try) < maxSeedDials && r.needsSeedDial(s, a) && !r.reachingFormer(a) {
			try = append(try, a)
			s.cursor = at + 1
		}
	}
	return try
}

// isSeedAddr reports whether addr is a known address of a seed.
func (r *roster) isSeedAddr(addr string) bool {
	return slices.ContainsFunc(r.seeds, func(s *seed) bool { return slices.Contains(r.addressesOf(s), addr) })
}

// reachingFormer reports whether a former member at addr has a link, or is being dialed for
// the first time.
func (r *roster) reachingFormer(addr string) bool {
	return slices.ContainsFunc(r.former, func(f formerMember) bool {
		rec := r.records[f.name]
		return f.addr == addr && (f.dialing && f.fails == 0 || rec != nil && rec.link != nil)
	})
}

// seedDialed records the result of an attempt to resolve and dial the seed s, and
// schedules the next attempt. The argument start is the time at which the attempt
// began. The argument err is non-nil if the host name could not be resolved.
func (r *roster) seedDialed(start time.Time, s *seed, answers []seedAnswer, err error) {
	s.dialing = false
	s.err = err
	// A busy seed still handles each abandoned connection, so dialing it again at once would keep it busy.
	if s.busy++; !slices.ContainsFunc(answers, func(a seedAnswer) bool { return a.busy }) {
		s.busy = 0
	}
	s.next = start.Add(r.healDelay(r.timing.Redial<<min(s.busy, maxBusyDoublings), r.alive))
	if host, _, _ := net.SplitHostPort(s.addr); err == nil && net.ParseIP(host) == nil {
		s.refreshAt = start.Add(r.healDelay(seedRefreshInterval, r.alive))
		if s.addr == DiscoveredSeed && r.alive == 0 { // the function may not know of any other node yet
			s.refreshAt = start
		}
	}
	for _, a := range answers {
		if a.name != "" {
			s.answered[a.addr] = a.name
		} else {
			delete(s.answered, a.addr)
		}
		delete(s.processes, a.addr)
		if m, ok := s.memberAt(r, a.addr); ok && a.err == nil {
			s.processes[a.addr] = m.Inc
		}
		if a.err != nil {
			s.err = a.err
		}
		if a.retrySoon {
			s.next = start.Add(r.jitter(min(r.timing.Redial, 2*dialBackoff)))
		}
	}
	if len(s.answered) > 2*maxResolved { // bound the map: most entries are stale by now
		clear(s.answered)
		clear(s.processes)
	}
}

// seedTimeoutFactor returns how much longer than usual to wait for a handshake with the seed
// at addr. A busy seed sets up a link even if the dialer has given up, so the time that the
// dialer would spend backing off is better spent waiting.
func (r *roster) seedTimeoutFactor(addr string) time.Duration {
	for _, s := range r.seeds {
		if slices.Contains(s.resolved, addr) {
			return 1 << min(s.busy, maxBusyDoublings-1)
		}
	}
	return 1
}

// isNewAddr reports whether no current or former member has the given address.
func (r *roster) isNewAddr(addr string) bool {
	return r.recordAt(addr) == nil && !slices.ContainsFunc(r.former, func(f formerMember) bool { return f.addr == addr })
}

// dialSeed resolves a seed and dials its addresses in parallel, so that an unresponsive
// one does not delay the others.
func (m *Mesh) dialSeed(ctx context.Context, s *seed, work *sync.WaitGroup) {
	start := time.Now()
	resolved, err := m.resolveSeed(ctx, s.addr)
	if err != nil {
		m.mu.Lock()
		m.roster.seedDialed(start, s, nil, err)
		m.mu.Unlock()
		return
	}
	m.mu.Lock()
	s.lookedUp = start
	try := m.roster.nextSeedAddrs(s, resolved)
	m.mu.Unlock()
	answers := make([]seedAnswer, len(try))
	var dials sync.WaitGroup
	for i, addr := range try {
		dials.Add(1)
		work.Go(func() {
			var l *Link
			l, answers[i] = m.dialSeedAt(ctx, addr)
			dials.Done()
			if l != nil {
				m.serve(ctx, l)
			}
		})
	}
	dials.Wait()
	m.mu.Lock()
	m.roster.seedDialed(start, s, answers, nil)
	m.mu.Unlock()
}

// dialSeedAt opens a link to whichever node is at addr, and requests a push/pull with
// it.
func (m *Mesh) dialSeedAt(ctx context.Context, addr string) (*Link, seedAnswer) {
	a := seedAnswer{addr: addr}
	m.dialing.Add(1)
	defer m.dialing.Add(-1)
	m.mu.Lock()
	viaSeed := m.roster.isNewAddr(addr)
	m.mu.Unlock()
	l, err := m.dial(ctx, addr, "", viaSeed)
	if err == nil {
		m.requestJoin(addr)
		a.name = l.Peer.Name
		return l, a
	}
	var refused *refusedError
	switch {
	case errors.As(err, &refused):
		a.name, a.err = refused.name, fmt.Errorf("refused by %s: %v", refused.name, refused.code)
		switch refused.code {
		case refusedCluster:
			a.err = fmt.Errorf("refused by %s: %w", refused.name, ErrOtherCluster)
		case refusedSelf:
			a.name, a.err = m.self.name, nil
		case refusedFull: // the seed has no room for a link, but can still exchange member lists with us
			m.requestJoin(addr)
			a.err = nil
		case refusedDuplicate:
			a.err = nil
		case refusedSeeking, refusedTaken, refusedClosing:
			a.retrySoon = true
		}
	case errors.Is(err, errDial):
		a.err = seedError(err, addr+": "+describeDialError(err), "")
		a.busy = errors.Is(err, errPeerAuth) && errors.Is(err, context.DeadlineExceeded)
	case isHandshakeRejected(err):
		a.err = errors.New(addr + " does not accept the certificate of this node: " + describeDialError(err))
	case errors.Is(err, os.ErrDeadlineExceeded):
		a.busy = true
		a.err = seedError(nil, addr+" accepts connections but does not respond: another program is listening there, or the node is hung",
			"check that this is the node's mesh address, not its API address")
	case errors.Is(err, errHello):
		a.err = seedError(nil, addr+" is served by another program", "use the node's mesh address, not its API address")
	default:
		m.requestJoin(addr) // the peer does not understand our hello, but may be a stock serf node
		a.err = errors.New(addr + " closed the connection: either the cluster is secured and this node needs a join token, or another program is listening there")
	}
	return nil, a
}

// seedError returns an error for SeedStatus.Err that wraps err, which may be nil.
func seedError(err error, cause, fix string) error {
	return &problem.Error{Problem: problem.Problem{Code: problem.Seed, Cause: cause, Fix: fix}, Err: err}
}

// describeDialError returns a short, human-readable root cause of a network error.
func describeDialError(err error) string {
	var dns *net.DNSError
	switch {
	case oserr.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return "no answer"
	case errors.As(err, &dns) && dns.IsNotFound:
		return "there is no such host"
	case errors.Is(err, trust.ErrForeign):
		return trust.ErrForeign.Error()
	case errors.Is(err, trust.ErrExpired):
		return trust.ErrExpired.Error()
	case isPlaintextPeer(err):
		return "the peer does not speak TLS: the node is not secured, or another program is listening there"
	}
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return fmt.Sprint(err)
}

// resolveSeed returns the addresses of a seed, or an error for SeedStatus.Err.
func (m *Mesh) resolveSeed(ctx context.Context, seed string) ([]string, error) {
	if seed != DiscoveredSeed {
		addrs, err := m.resolve(ctx, seed)
		if err != nil {
			return nil, seedError(err, "cannot resolve the host name: "+describeDialError(err), "")
		}
		return addrs, nil
	}
	ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
	defer cancel()
	found, err := m.cfg.Discover(ctx)
	if err != nil {
		return nil, seedError(nil, "the function that lists the seeds failed: "+err.Error(), "")
	}
	if len(found) == 0 {
		return []string{m.Addr()}, nil // like a host name that resolves only to this node
	}
	var addrs []string
	for _, addr := range found[:min(len(found), maxResolved)] {
		resolved, err := m.resolve(ctx, addr)
		if err != nil {
			resolved = []string{addr} // dialing it reports the error, and it counts as not reached
		}
		addrs = append(addrs, resolved...)
	}
	slices.Sort(addrs)
	return slices.Compact(addrs), nil
}

func (m *Mesh) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []string{net.JoinHostPort(ip.Unmap().String(), port)}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	names := Resolver(net.DefaultResolver)
	if r, ok := m.cfg.Network.(Resolver); ok {
		names = r
	}
	ips, err := names.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	out := make([]string, 0, len(ips))
	for _, ip := range ips {
		out = append(out, net.JoinHostPort(ip.Unmap().String(), port))
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}
