package sim

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// Timing of the SWIM membership model. Each node learns of each change after its own
// delay. The delay is derived from a hash, so the nodes' views need not be stored.
const (
	failureMin, failureMax = 3 * time.Second, 6 * time.Second // time to detect a failure, by probing and suspicion
	updateMin, updateMax   = 200 * time.Millisecond, 1500 * time.Millisecond
	rejoinMax              = 15 * time.Second       // longest delay before a former member is contacted after a partition
	rediscoveryRate        = 250                    // rate at which a node rediscovers members after a partition
	viewEvery              = 500 * time.Millisecond // interval between topology updates while membership is changing
	throttledViewEvery     = time.Second            // replaces viewEvery on a shared machine; see Config.Cores
	partnerEvery           = 30 * time.Second
	unusedLinkTTL          = 10 * time.Second
)

// A change records a start or a stop of a node's process.
type change struct {
	at    int64
	up    bool
	clean bool // the stop was announced, so no failure detection is needed
}

// A split is a current or past network partition.
type split struct {
	serial   uint64
	group    []uint8
	size     [256]int
	from, to int64 // start and end time; to is 0 until the partition heals
	rejoin   int64 // delay from the heal until the two sides make contact again
}

// separates reports whether a and b are on different sides of the partition. A node
// that joined after the heal is on no side.
func (p *split) separates(a, b int32) bool {
	return int(max(a, b)) < len(p.group) && p.group[a] != p.group[b]
}

// hashedDelay returns a pseudorandom delay in [from, to) that depends only on its
// arguments and the fleet's seed.
func (f *Fleet) hashedDelay(n, m int32, serial uint64, from, to time.Duration) int64 {
	h := mix(mix(f.cfg.Seed+uint64(n)<<32+uint64(m)) + serial)
	return int64(from) + int64(h%uint64(to-from))
}

func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// sees reports whether node n currently considers m a live member.
func (f *Fleet) sees(n, m int32) bool {
	known := false
	changes := f.nodes[m].changes
	for i := len(changes) - 1; i >= 0; i-- {
		c := &changes[i]
		from, to := updateMin, updateMax
		if !c.up && !c.clean {
			from, to = failureMin, failureMax
		}
		if c.at+f.hashedDelay(n, m, uint64(i), from, to) <= f.now {
			known = c.up
			break
		}
	}
	if !known {
		return false
	}
	for _, p := range f.splits {
		if !p.separates(n, m) {
			continue
		}
		lost := p.from + f.hashedDelay(n, m, p.serial, failureMin, failureMax)
		if f.now < lost || p.to != 0 && p.to < lost {
			continue
		}
		if p.to == 0 {
			return false
		}
		others := len(p.group) - p.size[p.group[n]]
		late := f.hashedDelay(n, m, p.serial+1, updateMin, time.Second+time.Duration(others)*time.Second/rediscoveryRate)
		if f.now < p.to+p.rejoin+late {
			return false
		}
	}
	return true
}

// viewsChanging makes every node poll its membership view for at least d.
func (f *Fleet) viewsChanging(d time.Duration) {
	f.unsettled = max(f.unsettled, f.now+int64(d))
	if f.viewing || f.cfg.Cables != nil {
		return
	}
	f.viewing = true
	for _, n := range f.nodes {
		f.do(f.between(0, viewEvery), func() { f.pollView(n) })
	}
}

// pollView updates n's links from its membership view, and repeats as long as views may
// change.
func (f *Fleet) pollView(n *node) {
	if n.rep != nil {
		f.runOnCPU(topologyCost*time.Duration(len(f.nodes)), func() {
			if n.rep != nil {
				f.refresh(n)
			}
		})
	}
	if f.now < f.unsettled {
		pause := viewEvery
		if f.cfg.Cores > 0 && !f.cfg.Released {
			pause = throttledViewEvery
		}
		f.do(pause, func() { f.pollView(n) })
	} else {
		f.viewing = false
	}
}

// refresh recomputes the links that n needs from its current membership view.
func (f *Fleet) refresh(n *node) {
	links := f.topology.Links(n.name, f.view(n))
	wanted, roles := n.spare[:0], make([]gossip.Role, 0, 2*overlay.MaxComplete)
	add := func(names []string, role gossip.Role) {
		for _, name := range names {
			wanted, roles = append(wanted, f.ids[name]), append(roles, role)
		}
	}
	add(links.Direct, gossip.RoleDirect)
	add(links.Tree, gossip.RoleTree)
	add(links.Bridge, gossip.RoleBridge)
	add(links.Reserve, gossip.RoleReserve)
	if p := n.partner; p >= 0 && !slices.Contains(wanted, p) && f.sees(n.id, p) {
		wanted, roles = append(wanted, p), append(roles, gossip.RoleQuiet)
	}
	for _, id := range f.relays(n) {
		if !slices.Contains(wanted, id) {
			wanted, roles = append(wanted, id), append(roles, gossip.RoleQuiet)
		}
	}
	for _, id := range n.wanted {
		if !slices.Contains(wanted, id) {
			f.unwant(n, n.links[id])
		}
	}
	for i, id := range wanted {
		f.want(n, id, roles[i])
	}
	n.wanted, n.spare = wanted, n.wanted
}

// view returns a function that reports whether n considers the named node a live
// member.
func (f *Fleet) view(n *node) func(name string) bool {
	return func(name string) bool { return f.sees(n.id, f.ids[name]) }
}

// rotatePartner picks a new random anti-entropy partner for n every 30 s, and refreshes
// its links. With Config.Cables, it connects n to all nodes instead.
func (f *Fleet) rotatePartner(n *node, run int) {
	if n.run != run {
		return
	}
	if f.cfg.Cables != nil {
		for _, m := range f.nodes {
			if m != n {
				f.want(n, m.id, gossip.RoleDirect)
			}
		}
		return
	}
	n.partner = -1
	if name := f.topology.Partner(n.name, f.rng.Uint64()); name != "" {
		n.partner = f.ids[name]
	}
	f.refresh(n)
	f.do(partnerEvery, func() { f.rotatePartner(n, run) })
}
