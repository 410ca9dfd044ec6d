package wireguard

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"time"
)

const (
	// StepInterval is the longest time that should pass between two calls of [Router.Step].
	StepInterval = 500 * time.Millisecond

	// idleAfter is how long a link may be silent in either direction before it is probed.
	// Probes also keep the mapping of a NAT open, and show a peer this host's new address.
	idleAfter = 2 * time.Second
	// A link is down after maxProbes unanswered probes. Counting probes rather than time
	// keeps a stall of this process from taking all links down.
	probeInterval = time.Second
	maxProbes     = 5

	// probeSize is the size of all probes but those that test the MTU.
	probeSize = 64

	// handshakeTimeout is how long WireGuard gives a handshake (REKEY-TIMEOUT in its paper). The
	// first fastDials handshakes with a peer get less, because the peer may learn this host's key
	// a moment later. After them, the endpoints take turns at getting the whole time.
	handshakeTimeout = 5 * time.Second
	fastDials        = 6
	fastDialInterval = time.Second

	// A link that costs exploreCost or more tries the peer's other endpoints, one every
	// exploreInterval, because a failed trial loses packets. It starts over after exploreAgain, if
	// it is lossy or has become clearly slower.
	exploreCost     = 50
	exploreInterval = 20 * time.Second
	exploreAgain    = time.Hour

	// initiationSize is the size of a handshake initiation, which the device counts as
	// received even if the response never arrives.
	initiationSize = 148
)

// A Router monitors the links of one host, and routes each subnet over them. It reads no
// clock, and is not safe for concurrent use. The zero value is ready to use, and adopts the
// established peers of a device, so a restart interrupts no traffic.
type Router struct {
	// Frozen keeps the announced costs as they are. It is for times when some host may not
	// receive announcements, and so could not follow a change of paths.
	Frozen bool

	links map[Key]*link
}

// A link is the state of the connection to one peer.
type link struct {
	endpoints      []netip.AddrPort // as announced
	learned        netip.AddrPort   // where the peer last was, such as a port of its NAT
	received, sent int64            // the peer's counters at the previous step

	gauge   gauge
	search  mtuSearch
	rivalry rivalry
	detour  detour

	// While the link is down:
	responding bool // to a handshake of the peer
	dials      int
	nextDial   time.Time

	// While the link is up:
	heard, spoke, probed time.Time
	unanswered           int
	tryLAN               bool
	trial                time.Time      // when the trial of the LAN starts, or ends once fallback is set
	fallback             netip.AddrPort // the working endpoint, during that trial
	exploration          exploration
}

// An exploration is the state of a link's search for a better endpoint.
type exploration struct {
	tried    int // endpoints
	cost     int // of the link, at the last trial
	next     time.Time
	started  time.Time
	fallback netip.AddrPort // the previous endpoint; valid during a trial
	limit    time.Duration  // the round trip that the trial must beat
}

// Step compares the device's peers with the other hosts. It ignores self.Links.
// self.Measured must be what the other hosts have received.
func (r *Router) Step(now time.Time, self Host, hosts []Host, peers []Peer) (plan Plan) {
	device := make(map[Key]Peer, len(peers))
	for _, p := range peers {
		device[p.Key] = p
	}
	links, changes := make(map[Key]*link, len(hosts)), make([]Change, len(hosts))
	for i, h := range hosts {
		p, exists := device[h.Key]
		l := r.links[h.Key]
		if l == nil {
			l = &link{heard: now, spoke: now}
			if m := self.Measured.To(h.ID); self.Measures && p.Established && m.Cost != unmeasuredCost && m.Cost != detourCost { // from the previous run
				l.gauge.cost, l.gauge.known, l.search.mtu = m.Cost, true, m.MTU
			}
		}
		links[h.Key] = l
		leads := bytes.Compare(self.Key[:], h.Key[:]) < 0 // breaks the symmetry between the two ends
		changes[i].Key = h.Key
		m := Measurement{ID: h.ID}
		if p.Established && withdrawn(self, h) && !slices.Contains(p.Subnets, h.Subnet) { // no probe would take the link
			plan.Links = append(plan.Links, h.ID)
			l.heard, l.unanswered, l.gauge.probes, m.Cost = now, 0, nil, l.gauge.cost
		} else if p.Established && l.unanswered <= maxProbes {
			plan.Links = append(plan.Links, h.ID)
			l.observe(now, h, p)
			if changes[i].Endpoint = l.preferLAN(now, h, p); leads && !changes[i].Endpoint.IsValid() {
				changes[i].Endpoint = l.explore(now, h, p)
			}
			plan.Probes = append(plan.Probes, l.probes(now, h, p, min(self.MTU, h.MTU), changes[i].Endpoint.IsValid())...)
			m.Cost, m.MTU = l.gauge.announce(now, r.Frozen), l.search.mtu
		} else if changes[i].Endpoint = l.dial(now, h, p, exists, leads); exists && changes[i].Endpoint.IsValid() {
			// Only a new peer starts a handshake at once.
			plan.Changes = append(plan.Changes, Change{Key: h.Key, Remove: true})
			delete(device, h.Key)
		}
		if m.Rivals = l.rivalry.endpoints(now); m.Cost != 0 || m.MTU != 0 || m.Rivals != nil {
			plan.Measured = append(plan.Measured, m)
		}
	}
	r.links = links
	for _, p := range peers {
		if links[p.Key] == nil {
			plan.Changes = append(plan.Changes, Change{Key: p.Key, Remove: true})
		}
	}

	slices.Sort(plan.Links)
	self.Links = r.planDetours(now, self, hosts, &plan)
	slices.SortFunc(plan.Measured, func(a, b Measurement) int { return a.ID - b.ID })
	paths := shortestPaths(self, hosts)
	plan.Paths, plan.MTUs = make(map[int]int, len(paths)), map[netip.Prefix]int{}
	subnets, routed := map[int][]netip.Prefix{}, map[netip.Prefix]bool{}
	for _, h := range hosts {
		p, ok := paths[h.ID]
		if ok {
			plan.Paths[h.ID] = p.first
		} else { // traffic then flows as soon as a handshake succeeds, even if no announcement arrives
			p = path{first: h.ID, mtu: h.MTU}
		}
		mtu := min(p.mtu, cmp.Or(plan.Measured.To(p.first).MTU, p.mtu))
		for _, s := range append([]netip.Prefix{h.Subnet}, h.More...) {
			if subnets[p.first], routed[s] = append(subnets[p.first], s), true; mtu < self.MTU {
				plan.MTUs[s] = mtu
			}
		}
	}
	for i, c := range changes {
		have, want := device[c.Key].Subnets, subnets[hosts[i].ID]
		// Replacing subnets briefly drops their packets, so it is left for those that no peer takes over.
		c.Replace = slices.ContainsFunc(have, func(s netip.Prefix) bool { return !routed[s] })
		c.Subnets = slices.DeleteFunc(want, func(s netip.Prefix) bool { return !c.Replace && slices.Contains(have, s) })
		if c.Replace || len(c.Subnets) > 0 || c.Endpoint.IsValid() {
			plan.Changes = append(plan.Changes, c)
		}
	}
	return plan
}

// observe records the replies to the link's probes, and where the peer's packets come from.
func (l *link) observe(now time.Time, h Host, p Peer) {
	for _, r := range p.Replies {
		if r.To != h.Subnet.Addr() {
			continue
		} else if r.Size == probeSize {
			l.gauge.answered(r)
		} else {
			l.search.largest = max(l.search.largest, r.Size)
		}
	}
	if p.Received != l.received && !l.onTrial() {
		_, lost, _ := l.gauge.measure(now)
		l.rivalry.observe(now, p.Endpoint, h.Endpoints, lost > 0)
	}
}

// onTrial reports whether this host, and not the peer, has chosen the endpoint.
func (l *link) onTrial() bool {
	return l.fallback.IsValid() && l.tryLAN || l.exploration.fallback.IsValid()
}

// probes returns the probes that an established link needs now. full is the largest packet that
// both devices accept, and moved means that the endpoint is about to change.
func (l *link) probes(now time.Time, h Host, p Peer, full int, moved bool) (probes []Probe) {
	to := h.Subnet.Addr()
	direct := slices.Contains(p.Subnets, h.Subnet) // otherwise a probe measures a relay
	if l.monitor(now, p) || moved || direct && l.gauge.due(now) {
		if probes = append(probes, Probe{to, probeSize}); direct {
			l.gauge.sent(now)
		}
	}
	if _, works := l.gauge.measuredCost(now); works && direct {
		for _, size := range l.search.step(now, full) {
			probes = append(probes, Probe{to, size})
		}
	}
	return probes
}

// explore briefly moves a slow or lossy link to another endpoint of the peer, and leaves it there
// if a probe returns in two thirds of the link's cost. It returns the endpoint to set, if any.
func (l *link) explore(now time.Time, h Host, p Peer) (endpoint netip.AddrPort) {
	e := &l.exploration
	if e.fallback.IsValid() {
		better := slices.ContainsFunc(p.Replies, func(r Reply) bool { return !r.Sent.Before(e.started) && r.RTT <= e.limit })
		switch {
		case better && p.Endpoint != e.fallback:
			l.gauge.probes, l.search.next, l.tryLAN = nil, now, false
		case now.Sub(e.started) < StepInterval/2:
			return endpoint
		default:
			endpoint = e.fallback
		}
		e.fallback = netip.AddrPort{}
		return endpoint
	}
	cost, _ := l.gauge.measuredCost(now)
	_, lost, _ := l.gauge.measure(now)
	poor := cost >= exploreCost && len(l.gauge.probes) >= window/4
	merelyLong := e.tried == len(h.Endpoints) && lost <= toleratedLosses && !clearlyAbove(cost, e.cost)
	if !poor || merelyLong || now.Before(e.next) {
		return endpoint
	}
	i := e.tried % len(h.Endpoints)
	if e.tried, e.cost, e.next = i+1, cost, now.Add(exploreInterval); e.tried == len(h.Endpoints) {
		e.next = now.Add(exploreAgain)
	}
	// The peer's packets come from another address if it is behind NAT, and its own are then out of reach.
	reachable := slices.Contains(h.Endpoints, p.Endpoint) && (h.Private || !h.Endpoints[i].Addr().IsPrivate())
	if reachable && h.Endpoints[i] != p.Endpoint && !l.onTrial() {
		endpoint, e.fallback, e.started, e.limit = h.Endpoints[i], p.Endpoint, now, time.Duration(cost)*time.Millisecond*2/3
	}
	return endpoint
}

// monitor reports whether an established link needs a probe. The peer's kernel answers it,
// so the link stays up while the peer's Router is stopped.
func (l *link) monitor(now time.Time, p Peer) (probe bool) {
	if delta := p.Received - l.received; delta != 0 && delta != initiationSize {
		l.heard, l.unanswered = now, 0
	}
	if p.Sent != l.sent {
		l.spoke = now
	}
	l.received, l.sent, l.learned, l.dials, l.nextDial = p.Received, p.Sent, p.Endpoint, 0, time.Time{}
	silent := now.Sub(l.heard) >= idleAfter
	if now.Sub(l.probed) < probeInterval || !silent && now.Sub(l.spoke) < idleAfter {
		return false
	}
	if l.probed = now; silent {
		l.unanswered++
	}
	return true
}

// preferLAN briefly tries to move a link from a public address to a private one. It tries once
// when the link comes up, and once when it has left that address. It returns the endpoint to set, if any.
func (l *link) preferLAN(now time.Time, h Host, p Peer) (endpoint netip.AddrPort) {
	trying := l.fallback.IsValid()
	switch {
	case l.exploration.fallback.IsValid():
	case p.Endpoint == h.Endpoints[0] && (!trying || p.Received != l.received):
		cost, _ := l.gauge.measuredCost(now) // the peer may leave a poor private address on purpose
		l.tryLAN, l.trial, l.fallback = h.Private && (trying || cost < exploreCost), time.Time{}, netip.AddrPort{}
	case !l.tryLAN || !slices.Contains(p.Subnets, h.Subnet):
	case l.trial.IsZero(): // the peer must first accept the probe
		l.trial = now.Add(idleAfter)
	case now.Before(l.trial):
	case trying: // two sites use the same private addresses
		endpoint, l.tryLAN = l.fallback, false
	default:
		endpoint, l.fallback, l.trial = h.Endpoints[0], p.Endpoint, now.Add(StepInterval/2)
	}
	return endpoint
}

// dial returns the endpoint with which to start a handshake now, if any. It takes the
// peer's endpoints in turn.
func (l *link) dial(now time.Time, h Host, p Peer, exists, leads bool) (endpoint netip.AddrPort) {
	if !slices.Equal(l.endpoints, h.Endpoints) {
		l.endpoints, l.dials, l.nextDial = h.Endpoints, 0, time.Time{}
	}
	var stagger time.Duration // handshakes that cross each other both fail
	if leads {
		stagger = StepInterval
	}
	if !p.Established && p.Received != l.received && !l.responding {
		l.responding, l.nextDial = true, now.Add(handshakeTimeout+stagger)
	}
	if l.received = p.Received; exists && now.Before(l.nextDial) {
		return endpoint
	}
	candidates := l.endpoints
	if l.learned.IsValid() && !slices.Contains(candidates, l.learned) {
		candidates = append(slices.Clip(candidates), l.learned)
	}
	delay := fastDialInterval
	if l.dials >= fastDials && (l.dials-fastDials)%(len(candidates)+1) == 0 {
		delay = handshakeTimeout
	}
	endpoint = candidates[l.dials%len(candidates)]
	if l.unanswered > 0 {
		l.rivalry.lost = now
	}
	// Only a new peer forgets the time of the last handshake, which heals a step back of the peer's clock.
	*l = link{
		endpoints: l.endpoints, learned: l.learned, rivalry: l.rivalry, detour: l.detour,
		gauge: gauge{cost: l.gauge.cost, known: l.gauge.known}, search: mtuSearch{mtu: l.search.mtu},
		dials: l.dials + 1, nextDial: now.Add(delay + stagger), heard: now, spoke: now, tryLAN: leads && h.Private,
	}
	return endpoint
}
