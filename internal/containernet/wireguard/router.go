package wireguard

import (
	"bytes"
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

	// The first fastDials handshakes with a peer are quick, because the peer may learn this
	// host's key a moment later. WireGuard itself retries only every 5 s.
	fastDials        = 6
	fastDialInterval = time.Second
	slowDialInterval = 4 * time.Second

	// initiationSize is the size of a handshake initiation, which the device counts as
	// received even if the response never arrives.
	initiationSize = 148
)

// A Router monitors the links of one host, and routes each subnet over them. It reads no
// clock, and is not safe for concurrent use. The zero value is ready to use, and adopts the
// established peers of a device, so a restart interrupts no traffic.
type Router struct {
	links map[Key]*link
}

// A link is the state of the connection to one peer.
type link struct {
	endpoints      []netip.AddrPort // as announced
	learned        netip.AddrPort   // where the peer last was, such as a port of its NAT
	received, sent int64            // the peer's counters at the previous step

	// While the link is down:
	dials    int
	nextDial time.Time

	// While the link is up:
	heard, spoke, probed time.Time
	unanswered           int
	tryLAN               bool
	trial                time.Time      // when the trial of the LAN starts, or ends once fallback is set
	fallback             netip.AddrPort // the working endpoint, during that trial
}

// Step compares the device's peers with the other hosts. It ignores self.Links.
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
		}
		links[h.Key] = l
		leads := bytes.Compare(self.Key[:], h.Key[:]) < 0 // breaks the symmetry between the two ends
		changes[i].Key = h.Key
		if p.Established && l.unanswered <= maxProbes {
			plan.Links = append(plan.Links, h.ID)
			changes[i].Endpoint = l.preferLAN(now, h, p)
			if l.monitor(now, p) || changes[i].Endpoint.IsValid() {
				plan.Probes = append(plan.Probes, h.Subnet.Addr())
			}
		} else if changes[i].Endpoint = l.dial(now, h, p, exists, leads); exists && changes[i].Endpoint.IsValid() {
			// Only a new peer starts a handshake at once.
			plan.Changes = append(plan.Changes, Change{Key: h.Key, Remove: true})
			delete(device, h.Key)
		}
	}
	r.links = links
	for _, p := range peers {
		if links[p.Key] == nil {
			plan.Changes = append(plan.Changes, Change{Key: p.Key, Remove: true})
		}
	}

	slices.Sort(plan.Links)
	self.Links = plan.Links
	plan.Paths = nextHops(self, hosts)
	subnets, routed := map[int][]netip.Prefix{}, map[netip.Prefix]bool{}
	for _, h := range hosts {
		hop, ok := plan.Paths[h.ID]
		if !ok { // traffic then flows as soon as a handshake succeeds, even if no announcement arrives
			hop = h.ID
		}
		subnets[hop], routed[h.Subnet] = append(subnets[hop], h.Subnet), true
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

// preferLAN briefly tries to move a link from a public address to the LAN. It tries once
// when the link comes up, and once when it has left the LAN. It returns the endpoint to set, if any.
func (l *link) preferLAN(now time.Time, h Host, p Peer) (endpoint netip.AddrPort) {
	trying := l.fallback.IsValid()
	switch {
	case p.Endpoint == h.Endpoints[0] && (!trying || p.Received != l.received):
		l.tryLAN, l.trial, l.fallback = h.SameLAN, time.Time{}, netip.AddrPort{}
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
	if later := now.Add(StepInterval); !p.Established && p.Received != l.received && later.After(l.nextDial) {
		l.nextDial = later // the device is responding to the peer's handshake
	}
	if l.received = p.Received; exists && now.Before(l.nextDial) {
		return endpoint
	}
	candidates := l.endpoints
	if l.learned.IsValid() && !slices.Contains(candidates, l.learned) {
		candidates = append(slices.Clip(candidates), l.learned)
	}
	delay := fastDialInterval
	if l.dials >= fastDials && (l.dials+1)%len(candidates) == 0 {
		delay = slowDialInterval
	}
	if leads { // handshakes that cross each other both fail
		delay += StepInterval
	}
	endpoint = candidates[l.dials%len(candidates)]
	*l = link{endpoints: l.endpoints, learned: l.learned, dials: l.dials + 1, nextDial: now.Add(delay), heard: now, spoke: now, tryLAN: leads && h.SameLAN}
	return endpoint
}
