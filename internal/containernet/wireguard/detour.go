package wireguard

import (
	"slices"
	"time"
)

const (
	// detourCost is the announced cost of a link that its host has withdrawn.
	detourCost = maxCost + 1
	// A link is withdrawn once it has lost detourLosses probes of its window for detourAfter, which
	// leaves time to try its other endpoints.
	detourLosses = 5
	detourAfter  = 30 * time.Second
	// A withdrawn link cannot be measured, because WireGuard routes the probes like all other
	// packets. It is used again after minDetour, which doubles while the link stays lossy.
	minDetour = 10 * time.Minute
	maxDetour = 80 * time.Minute
)

// A detour withdraws a lossy link from the host's announcement while a relay is clearly better.
// Hosts of every version then route around the link, as if it were down.
type detour struct {
	active bool
	cost   int           // of the link, when it was withdrawn
	lossy  time.Time     // since when the link in use is lossy; zero if it is not
	until  time.Time     // the end of the current or last detour
	length time.Duration // of that detour
}

// update starts or ends the detour. relay returns the cost of the best path over one relay.
func (d *detour) update(now time.Time, g *gauge, frozen bool, relay func() int) {
	if d.active {
		if d.active = relay() < d.cost && (frozen || now.Before(d.until)); !d.active {
			d.until = now
		}
		return
	}
	_, lost, _ := g.measure(now)
	if lost < detourLosses {
		d.lossy = time.Time{}
		return
	} else if d.lossy.IsZero() {
		d.lossy = now
	}
	cost, _ := g.measuredCost(now)
	if frozen || now.Sub(d.lossy) < detourAfter || !clearlyAbove(cost, relay()) {
		return
	}
	length := minDetour
	if now.Sub(d.until) < minDetour {
		length = min(2*d.length, maxDetour)
	}
	*d = detour{active: true, cost: cost, until: now.Add(length), length: length}
}

// relayCost returns the cost of the best path from self to peer over one relay, or detourCost if there is none.
func relayCost(self, peer Host, hosts []Host) int {
	best := detourCost
	for _, relay := range hosts {
		if !relay.Measures { // then no host chooses relays by cost
			return detourCost
		}
		if relay.ID != peer.ID && !relay.NoRelay && linked(self, relay) && linked(relay, peer) {
			best = min(best, path{to: self}.extend(relay, true).extend(peer, true).cost)
		}
	}
	return best
}

// withdrawn reports whether either host has announced a detour around their link.
func withdrawn(a, b Host) bool {
	return a.Measured.To(b.ID).Cost == detourCost || b.Measured.To(a.ID).Cost == detourCost
}

// planDetours withdraws links from the plan's announcement, and returns the links by which to route.
// Those follow what the other hosts have received, so a host whose agent is down does not move alone.
func (r *Router) planDetours(now time.Time, self Host, hosts []Host, plan *Plan) (usable []int) {
	self.Links = slices.DeleteFunc(slices.Clone(plan.Links), func(id int) bool { return self.Measured.To(id).Cost == detourCost })
	for _, h := range hosts {
		l := r.links[h.Key]
		l.detour.update(now, &l.gauge, r.Frozen, func() int { return relayCost(self, h, hosts) })
		if l.detour.active {
			plan.Links = slices.DeleteFunc(plan.Links, func(id int) bool { return id == h.ID })
			plan.Measured = slices.DeleteFunc(plan.Measured, func(m Measurement) bool { return m.ID == h.ID })
			plan.Measured = append(plan.Measured, Measurement{ID: h.ID, Cost: detourCost, Rivals: l.rivalry.endpoints(now)})
		}
	}
	return self.Links
}
