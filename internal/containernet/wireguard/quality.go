package wireguard

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

const (
	// measureInterval is the longest time between two probes of a link, even of a busy one.
	measureInterval = 3 * time.Second
	// replyTimeout is the age at which an unanswered probe counts as lost.
	replyTimeout = 3 * time.Second
	// window is the number of probes from which the cost is computed.
	window = 32

	// A link's cost is its shortest round trip in milliseconds, plus lossCost for each lost probe
	// of the window beyond toleratedLosses. Costs below minCost count as 0.
	lossCost        = 30
	toleratedLosses = 2
	minCost         = 20
	maxCost         = 10_000
	// unmeasuredCost keeps a new link from attracting relayed traffic that it may then lose again.
	unmeasuredCost = 2000

	// Each change of an announced cost may move traffic, which loses packets until all hosts
	// know of it. The measured cost must therefore stay clearly higher for raiseAfter, or clearly
	// lower for lowerAfter.
	raiseAfter = 15 * time.Second
	lowerAfter = 2 * time.Minute
)

// A gauge measures the round trip and the loss of a link, and decides which cost to announce.
type gauge struct {
	probes []sample // the last window, oldest first; empty while the link is down

	cost   int  // to announce
	known  bool // cost is the result of a measurement
	drift  int  // 1 or -1 while the measured cost is clearly higher or lower
	drifts time.Time
}

type sample struct {
	sent time.Time
	rtt  time.Duration // 0 until the reply arrives
}

// due reports whether the link needs a probe for the sake of the measurement.
func (g *gauge) due(now time.Time) bool {
	interval := measureInterval
	if _, _, replies := g.measure(now); replies < 2 && len(g.probes) < window/4 {
		interval = StepInterval
	}
	return len(g.probes) == 0 || now.Sub(g.probes[len(g.probes)-1].sent) >= interval
}

func (g *gauge) sent(now time.Time) {
	g.probes = append(g.probes[max(0, len(g.probes)-window+1):], sample{sent: now})
}

// answered matches a reply with the last probe that was planned before its request left.
func (g *gauge) answered(r Reply) {
	for i, s := range slices.Backward(g.probes) {
		if !s.sent.After(r.Sent) {
			g.probes[i].rtt = max(r.RTT, 1)
			return
		}
	}
}

// measure evaluates the window. The shortest round trip is the distance without queueing, so
// moving traffic to a link does not raise its cost. Probes before the first reply are not lost:
// the peer may not have routed this host over the link yet. Only the start of a run of losses
// counts, so that one short outage moves no traffic.
func (g *gauge) measure(now time.Time) (rtt time.Duration, lost, replies int) {
	run := 0
	for _, s := range g.probes {
		if s.rtt != 0 {
			replies, run, rtt = replies+1, 0, min(cmp.Or(rtt, s.rtt), s.rtt)
		} else if run++; replies > 0 && run <= toleratedLosses && now.Sub(s.sent) >= replyTimeout {
			lost++
		}
	}
	return rtt, lost, replies
}

// measuredCost returns the current cost, once two probes have been answered.
func (g *gauge) measuredCost(now time.Time) (cost int, ok bool) {
	rtt, lost, replies := g.measure(now)
	if cost = min(int(rtt.Milliseconds())+lossCost*max(0, lost-toleratedLosses), maxCost); cost < minCost {
		cost = 0
	}
	return cost, replies >= 2
}

// announce returns the cost to announce. If frozen is true, a known cost does not change.
func (g *gauge) announce(now time.Time, frozen bool) int {
	cost, ok := g.measuredCost(now)
	if !g.known && !ok {
		return unmeasuredCost
	}
	drift, delay := 0, raiseAfter
	switch {
	case !g.known:
		g.cost, g.known = cost, true
	case !ok:
	case clearlyAbove(cost, g.cost):
		drift = 1
	case clearlyAbove(g.cost, cost):
		drift, delay = -1, lowerAfter
	}
	if drift != g.drift {
		g.drift, g.drifts = drift, now
	}
	if drift != 0 && !frozen && now.Sub(g.drifts) >= delay {
		g.cost, g.drift = cost, 0
	}
	return g.cost
}

func clearlyAbove(a, b int) bool { return a > b+b/2+2*minCost }

const (
	// mtuInterval is how often a link's MTU is tested.
	mtuInterval = time.Minute
	// A size fails if it gets no reply in mtuRounds rounds, which are mtuRound apart.
	mtuRounds = 5
	mtuRound  = time.Second
)

// mtuSteps are the sizes that are tried if the full size fails.
var mtuSteps = []int{8000, 4000, 1420, 1400, 1380, 1360, 1340, 1320, 1280, 1200, 1100, 1000, 800, MinMTU}

// An mtuSearch finds the largest packet that a link carries. It relies on no ICMP error, so it
// also finds a black hole (packetization layer path MTU discovery, RFC 8899).
type mtuSearch struct {
	mtu     int // 0 if the full size passes, or nothing is known
	round   int // 0 between searches
	largest int // that was answered in this search
	next    time.Time
}

// step returns the sizes to probe now. The first round tries only the full size.
func (s *mtuSearch) step(now time.Time, full int) (sizes []int) {
	if s.round > 0 && s.largest >= full {
		*s = mtuSearch{next: now.Add(mtuInterval)}
	}
	if now.Before(s.next) {
		return nil
	}
	if s.round == mtuRounds {
		if s.largest >= MinMTU { // otherwise the link is failing altogether
			s.mtu = s.largest
		}
		s.round, s.next = 0, now.Add(mtuInterval)
		return nil
	}
	if s.round++; s.round == 1 {
		s.largest = 0
	} else {
		sizes = slices.DeleteFunc(slices.Clone(mtuSteps), func(size int) bool { return size >= full || size <= s.largest })
	}
	s.next = now.Add(mtuRound)
	return append(sizes, full)
}

const (
	// A key is contested after minReturns returns to the previous endpoint, with less than
	// rivalTimeout between them.
	minReturns   = 3
	rivalTimeout = time.Minute
)

// A rivalry detects that two machines use one key, as a cloned machine and its original do.
// Each one's packets move the peer's endpoint, and each one's handshake ends the other's
// session. A host that roams does not keep returning, and one with two uplinks loses nothing.
type rivalry struct {
	current, previous netip.AddrPort
	returns           int
	returned, lost    time.Time // when each last happened
	rivals            []netip.AddrPort
}

// observe records the source of the peer's latest packet, and whether probes are being lost.
func (r *rivalry) observe(now time.Time, from netip.AddrPort, announced []netip.AddrPort, losing bool) {
	if losing {
		r.lost = now
	}
	if from == r.current {
		return
	}
	ownAddresses := slices.Contains(announced, from) && slices.Contains(announced, r.current)
	if from == r.previous && !ownAddresses {
		r.returns, r.returned = r.returns+1, now
	}
	r.current, r.previous = from, r.current
	if r.returns >= minReturns && r.rivals == nil && now.Sub(r.lost) < rivalTimeout {
		r.rivals = []netip.AddrPort{r.previous, r.current}
	}
}

// endpoints returns the two endpoints that contest the key, or nil.
func (r *rivalry) endpoints(now time.Time) []netip.AddrPort {
	if now.Sub(r.returned) >= rivalTimeout {
		r.returns, r.rivals = 0, nil
	}
	return r.rivals
}
