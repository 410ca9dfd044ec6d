package wireguard

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A simHost has a Router and a model of a WireGuard device.
type simHost struct {
	Host                // as announced
	site     int        // hosts of one site share a LAN; all sites use the same private addresses
	private  netip.Addr // on the LAN
	public   netip.Addr // at which it accepts handshakes from anywhere; zero behind NAT
	router   *Router    // nil while it is stopped
	peers    map[Key]*Peer
	sessions map[Key]int
	dead     bool
	plan     Plan // the last one
}

type simulation struct {
	t        *testing.T
	random   *rand.Rand
	now      time.Time
	hosts    []*simHost
	blocked  map[[2]int]bool // from, to
	sessions int
	impair   func(from, to *simHost, at netip.Addr) impairment // may be nil
	delay    time.Duration                                     // that the packets of send have accumulated
}

type impairment struct {
	delay time.Duration
	loss  float64
	mtu   int
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), blocked: map[[2]int]bool{}}
	for site := range 2 + s.random.IntN(3) {
		for i := range 1 + s.random.IntN(3) {
			id := len(s.hosts)
			h := &simHost{site: site, private: netip.AddrFrom4([4]byte{192, 168, 1, byte(i)}), router: &Router{}, peers: map[Key]*Peer{}, sessions: map[Key]int{}}
			h.ID, h.Subnet = id, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, byte(id), 0}), 24)
			for j := range h.Key {
				h.Key[j] = byte(s.random.Uint32())
			}
			if s.random.IntN(2) == 0 {
				h.public = netip.AddrFrom4([4]byte{203, 0, 113, byte(id)})
			}
			for _, addr := range []netip.Addr{h.private, h.public} {
				if addr.IsValid() {
					h.Endpoints = append(h.Endpoints, netip.AddrPortFrom(addr, 1))
				}
			}
			h.Private, h.MTU, h.Measures = true, 1420, true
			for _, other := range s.hosts { // firewalls make for paths with several relays
				if s.random.IntN(4) == 0 {
					s.blocked[[2]int{id, other.ID}], s.blocked[[2]int{other.ID, id}] = true, true
				}
			}
			s.hosts = append(s.hosts, h)
		}
	}
	return s
}

func (s *simulation) passes(a, b *simHost) bool {
	return !a.dead && !b.dead && !s.blocked[[2]int{a.ID, b.ID}]
}

// source returns the endpoint from which b sees a's packet for endpoint, or zero if it does not arrive.
func (s *simulation) source(a, b *simHost, endpoint netip.AddrPort, established bool) netip.AddrPort {
	nat := func(h *simHost) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 51, 100, 1}), uint16(h.ID))
	}
	switch {
	case !s.passes(a, b):
	case a.site == b.site && endpoint.Addr() == b.private:
		return a.Endpoints[0]
	case endpoint.Addr() == b.public || established && endpoint == nat(b):
		if a.public.IsValid() {
			return a.Endpoints[1]
		}
		return nat(a)
	}
	return netip.AddrPort{}
}

func (s *simulation) handshake(a *simHost, p *Peer) {
	b := s.hosts[slices.IndexFunc(s.hosts, func(h *simHost) bool { return h.Key == p.Key })]
	from, q := s.source(a, b, p.Endpoint, false), b.peers[a.Key]
	if !from.IsValid() || q == nil {
		return
	}
	q.Endpoint, q.Received = from, q.Received+initiationSize
	if s.passes(b, a) {
		s.sessions++
		a.sessions[b.Key], b.sessions[a.Key] = s.sessions, s.sessions
		p.Established, q.Established, p.Received, q.Received = true, true, p.Received+92, q.Received+32
	}
}

// send follows a packet with WireGuard's cryptokey routing. It returns the number of hops, or 0 if the packet is dropped.
func (s *simulation) send(from, to *simHost) (hops int) { return s.sendSized(from, to, probeSize) }

func (s *simulation) sendSized(from, to *simHost, size int) (hops int) {
	for at := from; at != to; hops++ {
		i := slices.IndexFunc(s.hosts, func(h *simHost) bool {
			return at.peers[h.Key] != nil && slices.Contains(at.peers[h.Key].Subnets, to.Subnet)
		})
		if i < 0 || hops > len(s.hosts) {
			return 0
		}
		next := s.hosts[i]
		p, q := at.peers[next.Key], next.peers[at.Key]
		source := s.source(at, next, p.Endpoint, true)
		if p.Sent += 64; !p.Established || q == nil || !q.Established || at.sessions[next.Key] != next.sessions[at.Key] || !source.IsValid() {
			return 0
		}
		if s.impair != nil {
			i := s.impair(at, next, p.Endpoint.Addr())
			if s.delay += i.delay; s.random.Float64() < i.loss || i.mtu != 0 && size > i.mtu {
				return 0
			}
		}
		if q.Endpoint = source; !slices.Contains(q.Subnets, from.Subnet) {
			return 0
		}
		at, q.Received = next, q.Received+64
	}
	return hops
}

// step runs h's Router once, and returns the number of changes.
func (s *simulation) step(h *simHost) int {
	var others []Host
	var peers []Peer
	for _, other := range s.hosts {
		if other != h {
			others = append(others, other.Host)
		}
		if p := h.peers[other.Key]; p != nil {
			peers, p.Replies = append(peers, *p), nil
		}
	}
	plan := h.router.Step(s.now, h.Host, others, peers)
	for _, c := range plan.Changes {
		p := h.peers[c.Key]
		if c.Remove {
			delete(h.peers, c.Key)
			continue
		}
		created := p == nil
		if created {
			p = &Peer{Key: c.Key}
			h.peers[c.Key] = p
		}
		for _, other := range h.peers {
			other.Subnets = slices.DeleteFunc(slices.Clone(other.Subnets), func(n netip.Prefix) bool { return slices.Contains(c.Subnets, n) || other == p && c.Replace })
		}
		if p.Subnets = append(p.Subnets, c.Subnets...); c.Endpoint.IsValid() {
			p.Endpoint = c.Endpoint
		}
		if created {
			s.handshake(h, p)
		}
	}
	for _, probe := range plan.Probes {
		to := s.hosts[probe.To.As4()[2]]
		if s.delay = 0; s.sendSized(h, to, probe.Size) > 0 && s.send(to, h) > 0 {
			h.peers[to.Key].Replies = append(h.peers[to.Key].Replies, Reply{probe, s.now, s.delay})
		}
	}
	h.Links, h.Measured, h.plan = plan.Links, plan.Measured, plan
	return len(plan.Changes)
}

func (s *simulation) run(d time.Duration) {
	for range d / StepInterval {
		s.now = s.now.Add(StepInterval)
		for _, i := range s.random.Perm(len(s.hosts)) {
			if h := s.hosts[i]; h.router != nil && !h.dead {
				s.step(h)
			}
		}
	}
}

// expect compares each path with the shortest that the topology allows, and returns the most hops.
func (s *simulation) expect(when string) (longest int) {
	s.t.Helper()
	for _, from := range s.hosts {
		want := map[*simHost]int{from: 0}
		for queue := []*simHost{from}; len(queue) > 0; queue = queue[1:] {
			for _, b := range s.hosts {
				a := queue[0]
				if _, seen := want[b]; !seen && s.passes(a, b) && s.passes(b, a) && (a.site == b.site || a.public.IsValid() || b.public.IsValid()) {
					want[b], queue = want[a]+1, append(queue, b)
				}
			}
		}
		for to, hops := range want {
			if got := s.send(from, to); got != hops {
				s.t.Fatalf("%s: a packet from %d to %d takes %d hops, want %d", when, from.ID, to.ID, got, hops)
			}
			if p := from.peers[to.Key]; hops == 1 && from.site == to.site && p.Endpoint.Addr() != to.private {
				s.t.Fatalf("%s: %d reaches its neighbor %d at %v", when, from.ID, to.ID, p.Endpoint)
			}
			longest = max(longest, hops)
		}
	}
	return longest
}

func TestRandomTopologies(t *testing.T) {
	longest, first := 0, tier.Seed(t)
	for i := range uint64(tier.Size(40, 1000)) {
		t.Run(fmt.Sprint(first+i), func(t *testing.T) {
			s := newSimulation(t, first+i)
			s.run(10 * time.Second)
			longest = max(longest, s.expect("after the start"))

			pick := s.random.Perm(len(s.hosts))
			a, b := s.hosts[pick[0]], s.hosts[pick[1]]
			a.router = nil
			s.run(time.Minute)
			s.expect("while a router is stopped")
			a.router = &Router{}
			s.step(a)
			s.expect("right after a restart")

			a.dead = true
			s.run(10 * time.Second)
			s.expect("after a host has died")
			s.run(time.Duration(s.random.IntN(20)) * StepInterval)
			a.dead = false
			s.run(20 * time.Second)
			s.expect("after a partition has healed")

			s.blocked[[2]int{a.ID, b.ID}] = true
			s.run(10 * time.Second)
			s.expect("with a link that works one way")

			s.hosts = s.hosts[:len(s.hosts)-1]
			s.run(time.Second)
			s.expect("after a host has left")
		})
	}
	if longest < 3 {
		t.Errorf("the longest path had %d hops, so no chain of relays was tested", longest)
	}
}

// A relay must not keep forwarding for a host that is gone, nor the host stay a peer.
func TestRemovedHostLosesItsSubnet(t *testing.T) {
	subnet := netip.MustParsePrefix
	relay := Host{ID: 1, Key: Key{1}, Subnet: subnet("10.42.1.0/24"), Endpoints: make([]netip.AddrPort, 1), Links: []int{0, 2}}
	plan := new(Router).Step(time.Unix(1e9, 0), Host{}, []Host{relay}, []Peer{
		{Key: Key{1}, Established: true, Subnets: []netip.Prefix{relay.Subnet, subnet("10.42.2.0/24")}}, {Key: Key{2}},
	})
	want := []Change{{Key: Key{2}, Remove: true}, {Key: Key{1}, Replace: true, Subnets: []netip.Prefix{relay.Subnet}}}
	if fmt.Sprint(plan.Changes) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", plan.Changes, want)
	}
}

// newRelaySimulation returns two public hosts, and three hosts behind different NATs.
func newRelaySimulation(t *testing.T, seed uint64) (s *simulation, relays, homes []*simHost) {
	s = &simulation{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0)}
	for id := range 5 {
		h := &simHost{site: id, private: netip.AddrFrom4([4]byte{192, 168, 1, byte(id)}), router: &Router{}, peers: map[Key]*Peer{}, sessions: map[Key]int{}}
		h.Host = Host{ID: id, Subnet: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, byte(id), 0}), 24), MTU: 1420, Measures: true}
		binary.BigEndian.PutUint64(h.Key[:], s.random.Uint64())
		if h.Endpoints = []netip.AddrPort{netip.AddrPortFrom(h.private, 1)}; id < 2 {
			h.public = netip.AddrFrom4([4]byte{203, 0, 113, byte(id)})
			h.Endpoints = append(h.Endpoints, netip.AddrPortFrom(h.public, 1))
		}
		s.hosts = append(s.hosts, h)
	}
	return s, s.hosts[:2], s.hosts[2:]
}

// impairHost impairs all links of h.
func (s *simulation) impairHost(h *simHost, how func() impairment) {
	s.impair = func(from, to *simHost, _ netip.Addr) (i impairment) {
		if from == h || to == h {
			return how()
		}
		return i
	}
}

// relaysOf returns the relay of each ordered pair of hosts.
func relaysOf(hosts []*simHost) (relays []int) {
	for _, from := range hosts {
		for _, to := range hosts {
			if from != to {
				relays = append(relays, from.plan.Paths[to.ID])
			}
		}
	}
	return relays
}

func TestChoiceOfRelays(t *testing.T) {
	for name, spoil := range map[string]func(*simulation, *simHost){
		"far": func(s *simulation, h *simHost) {
			s.impairHost(h, func() impairment { return impairment{delay: 150 * time.Millisecond} })
		},
		"lossy":     func(s *simulation, h *simHost) { s.impairHost(h, func() impairment { return impairment{loss: 0.2} }) },
		"unwilling": func(_ *simulation, h *simHost) { h.NoRelay = true },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(6) {
				s, relays, homes := newRelaySimulation(t, seed)
				s.run(10 * time.Second)
				bad, good := relays[seed%2], relays[1-seed%2]
				spoil(s, bad)
				s.run(3 * time.Minute)
				for range 100 {
					if s.run(5 * time.Second); slices.Contains(relaysOf(homes), bad.ID) {
						t.Fatalf("seed %d: the pairs use the relays %v, want only %d", seed, relaysOf(homes), good.ID)
					}
				}
			}
		})
	}
}

func TestPathsStay(t *testing.T) {
	far := func(s *simulation, h *simHost) {
		s.impairHost(h, func() impairment { return impairment{delay: 150 * time.Millisecond} })
	}
	for name, change := range map[string]func(s *simulation, relay *simHost){
		"with jitter and rare losses": func(s *simulation, relay *simHost) {
			s.impairHost(relay, func() impairment {
				return impairment{delay: time.Duration(s.random.IntN(30)) * time.Millisecond, loss: 0.005}
			})
		},
		"while a host of version 0.4 would not follow": func(s *simulation, relay *simHost) {
			s.hosts[4].Measures = false
			far(s, relay)
		},
		"while an agent is down": func(s *simulation, relay *simHost) {
			for _, h := range s.hosts {
				h.router.Frozen = true
			}
			far(s, relay)
		},
		"when a router restarts": func(_ *simulation, relay *simHost) { relay.router = &Router{} },
	} {
		t.Run(name, func(t *testing.T) {
			s, _, homes := newRelaySimulation(t, 1)
			s.run(10 * time.Second)
			before := relaysOf(homes)
			change(s, s.hosts[before[0]])
			for range 10 * time.Minute / StepInterval {
				if s.run(StepInterval); !slices.Equal(relaysOf(homes), before) {
					t.Fatalf("the relays changed from %v to %v", before, relaysOf(homes))
				}
			}
		})
	}
}

func TestLinkLeavesAPoorEndpoint(t *testing.T) {
	for name, poor := range map[string]impairment{"slow": {delay: 100 * time.Millisecond}, "lossy": {loss: 0.2}} {
		s, relays, _ := newRelaySimulation(t, 1)
		a, b := relays[0], relays[1]
		s.hosts, b.site, a.Private, b.Private = relays, a.site, true, true
		s.run(10 * time.Second)
		s.impair = func(_, _ *simHost, at netip.Addr) (i impairment) {
			if at.IsPrivate() {
				return poor
			}
			return i
		}
		s.run(5 * time.Minute)
		for range 100 {
			if s.run(time.Second); a.peers[b.Key].Endpoint.Addr() != b.public {
				t.Fatalf("%s: the link uses %v", name, a.peers[b.Key].Endpoint)
			}
		}
	}
}

// A trial of an endpoint that does not work loses packets, so a link that is merely long stops trying.
func TestDistantLinkStaysAtItsEndpoint(t *testing.T) {
	for sameRange, want := range map[bool]int{false: 0, true: 2} { // one trial each by preferLAN and explore
		s, relays, _ := newRelaySimulation(t, 1)
		a, b := relays[0], relays[1]
		s.hosts, a.Private, b.Private = relays, sameRange, sameRange
		s.impairHost(a, func() impairment { return impairment{delay: 40 * time.Millisecond} })
		s.run(3 * time.Second)
		outages := 0
		for range (2*exploreAgain + time.Minute) / StepInterval {
			if s.run(StepInterval); a.peers[b.Key].Endpoint.Addr() != b.public || b.peers[a.Key].Endpoint.Addr() != a.public {
				outages++
			}
		}
		if outages > want {
			t.Errorf("with the same private range: %v, the link was interrupted %d times, want at most %d", sameRange, outages, want)
		}
	}
}

// Handshakes that cross each other both fail, so the next two must not start together.
func TestCrossedHandshakesDiverge(t *testing.T) {
	h, now := Host{Endpoints: make([]netip.AddrPort, 1)}, time.Unix(1e9, 0)
	var leader, follower link
	for _, p := range []Peer{{}, {Received: initiationSize}} {
		leader.dial(now, h, p, true, true)
		follower.dial(now, h, p, true, false)
		if now = now.Add(StepInterval); leader.nextDial.Equal(follower.nextDial) {
			t.Errorf("after receiving %d bytes, both ends dial at the same time", p.Received)
		}
	}
}

func TestMTUPerRoute(t *testing.T) {
	s, relays, homes := newRelaySimulation(t, 1)
	small, narrow, plain := homes[0], homes[1], homes[2]
	small.MTU = 1380
	s.impairHost(narrow, func() impairment { return impairment{mtu: 1290} }) // a black hole
	expect := func(want map[netip.Prefix]int) {
		t.Helper()
		for _, h := range []*simHost{relays[0], plain} {
			if !maps.Equal(h.plan.MTUs, want) {
				t.Errorf("host %d has the MTUs %v, want %v", h.ID, h.plan.MTUs, want)
			}
		}
	}
	s.run(20 * time.Second)
	expect(map[netip.Prefix]int{small.Subnet: 1380, narrow.Subnet: 1280})
	s.impair = nil
	s.run(2 * mtuInterval)
	expect(map[netip.Prefix]int{small.Subnet: 1380})
}

func TestEveryEndpointGetsAWholeHandshake(t *testing.T) {
	for count := range 4 {
		var h Host
		for port := range uint16(count + 1) {
			h.Endpoints = append(h.Endpoints, netip.AddrPortFrom(netip.IPv6Loopback(), port))
		}
		var l link
		var current netip.AddrPort
		now := time.Unix(1e9, 0)
		since, patient := now, map[netip.AddrPort]bool{}
		for end := now.Add(time.Minute); now.Before(end); now = now.Add(StepInterval) {
			if next := l.dial(now, h, Peer{}, true, false); next.IsValid() {
				if now.Sub(since) >= handshakeTimeout {
					patient[current] = true
				}
				current, since = next, now
			}
		}
		if len(patient) != len(h.Endpoints) {
			t.Errorf("of %v, only %v got %v", h.Endpoints, patient, handshakeTimeout)
		}
	}
}

func TestRivals(t *testing.T) {
	at := func(port uint16) netip.AddrPort { return netip.AddrPortFrom(netip.IPv6Loopback(), port) }
	for name, c := range map[string]struct {
		ports        []uint16
		losing, want bool
	}{
		"a clone":                 {[]uint16{1, 3, 1, 3, 1}, true, true},
		"roaming":                 {[]uint16{1, 3, 4, 5, 1}, true, false},
		"two uplinks":             {[]uint16{1, 3, 1, 3, 1}, false, false},
		"its announced addresses": {[]uint16{1, 2, 1, 2, 1}, true, false},
	} {
		var r rivalry
		now := time.Unix(1e9, 0)
		for _, port := range c.ports {
			r.observe(now, at(port), []netip.AddrPort{at(1), at(2)}, c.losing)
		}
		if got := r.endpoints(now); got != nil != c.want || r.endpoints(now.Add(rivalTimeout)) != nil {
			t.Errorf("%s: the rivals are %v, and later %v", name, got, r.rivals)
		}
	}
}

func TestLossyLinkYieldsToARelay(t *testing.T) {
	for seed := range uint64(6) {
		s, relays, homes := newRelaySimulation(t, seed)
		a, b, relay := homes[0], relays[0], relays[1]
		s.hosts = s.hosts[:3]
		s.run(10 * time.Second)
		s.impair = func(from, to *simHost, _ netip.Addr) (i impairment) {
			if from == a && to == b || seed%2 == 0 && from == b && to == a {
				i.loss = 0.3
			}
			return i
		}
		relayed := 0
		for range 60 {
			s.run(time.Minute)
			if s.send(a, b) == 2 && s.send(b, a) == 2 {
				relayed++
			}
		}
		if relayed < 48 {
			t.Errorf("seed %d: the relay carried the traffic in %d of 60 minutes", seed, relayed)
		}
		s.impair = nil
		if relay.dead = seed < 3; relay.dead {
			s.run(15 * time.Second)
		} else {
			s.run(maxDetour)
		}
		s.expect("after the detour")
	}
}
