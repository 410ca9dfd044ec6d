package sim

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

// Link timeouts and redial backoff, as in package mesh.
const (
	silenceMin, silenceMax = 5 * time.Second, 6 * time.Second // time until an end detects a silent connection
	backoffMin, backoffMax = 100 * time.Millisecond, 2 * time.Second
)

// A link is the state between two nodes, across successive connections. End 0 is the
// node with the lower ID.
type link struct {
	ends     [2]*node
	gen      uint32 // generation of the current connection; events from older ones are ignored
	up       bool
	relay    *node // forwards the traffic if both ends are behind NAT; otherwise nil
	dialing  bool
	backoff  time.Duration
	want     [2]bool
	role     [2]gossip.Role
	attached [2]bool // that end's Replicator considers the link up
	peer     [2]gossip.PeerID
	dirs     [2]direction // dirs[i] carries the frames that end i sends
	ghosts   []event      // frames from broken connections, to deliver on the next one; see Cables.Ghosts
}

// A direction is one half of a connection.
type direction struct {
	freeAt   int64 // time until which the sender is transmitting a frame
	last     int64 // arrival time of the latest frame, which keeps frames in order
	inFlight int   // bytes sent but not yet processed by the receiver
	armed    bool  // an event that resumes the writer is scheduled
	stalled  bool  // the writer is blocked until the receiver processes a frame
	held     [][]byte
}

// end returns the index of n in l.ends.
func (l *link) end(n *node) int {
	if l.ends[0] == n {
		return 0
	}
	return 1
}

// across reports whether l connects two different zones.
func (l *link) across() bool { return l.ends[0].zone != l.ends[1].zone }

func (l *link) idle() bool {
	return !l.up && !l.dialing && !l.want[0] && !l.want[1] && !l.attached[0] && !l.attached[1]
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// want records that n needs a link with the given role to the node id, and dials it if
// necessary.
func (f *Fleet) want(n *node, id int32, role gossip.Role) {
	l := n.links[id]
	if l == nil {
		m := f.nodes[id]
		l = &link{ends: [2]*node{n, m}}
		if id < n.id {
			l.ends = [2]*node{m, n}
		}
		l.role = [2]gossip.Role{gossip.RoleQuiet, gossip.RoleQuiet}
		n.links[id], m.links[n.id] = l, l
	}
	i := l.end(n)
	l.want[i] = true
	f.setRole(l, i, role)
	if !l.up {
		f.dial(l, f.redial(0))
	}
}

func (f *Fleet) setRole(l *link, i int, role gossip.Role) {
	if l.role[i] == role {
		return
	}
	l.role[i] = role
	if n := l.ends[i]; l.attached[i] {
		n.rep.SetRole(l.peer[i], role)
		f.afterCall(n)
	}
}

// unwant records that n no longer needs l. If the other end does not need it either,
// the link is closed after unusedLinkTTL.
func (f *Fleet) unwant(n *node, l *link) {
	if l == nil {
		return
	}
	i := l.end(n)
	l.want[i] = false
	f.setRole(l, i, gossip.RoleQuiet)
	if l.want[1-i] {
		return
	}
	gen := l.gen
	f.do(unusedLinkTTL, func() {
		if l.gen != gen || l.want[0] || l.want[1] {
			return
		}
		l.up = false
		for i := range l.ends {
			f.linkDown(l, i)
		}
		f.forget(l)
	})
}

// forget removes l from both nodes if it is idle.
func (f *Fleet) forget(l *link) {
	if l.idle() && l.ends[0].links[l.ends[1].id] == l { // a newer link between the same nodes may have replaced l
		delete(l.ends[0].links, l.ends[1].id)
		delete(l.ends[1].links, l.ends[0].id)
	}
}

// cut reports whether a partition or a one-way cut blocks traffic from n to m.
func (f *Fleet) cut(n, m int32) bool {
	for _, p := range f.splits {
		if p.to == 0 && p.separates(n, m) {
			return true
		}
	}
	return len(f.oneWay) > 0 && f.oneWay[[2]int32{n, m}]
}

// dial connects l after the delay d plus the TCP and TLS handshakes. It retries with
// backoff as long as either end needs the link.
func (f *Fleet) dial(l *link, d time.Duration) {
	if l.dialing {
		return
	}
	l.dialing = true
	took := time.Duration(0)
	for range 3 {
		took += time.Duration(f.lan.latency(f.rng) + f.lan.latency(f.rng))
	}
	f.do(d+took, func() {
		l.dialing = false
		a, b := l.ends[0], l.ends[1]
		relay, open := f.route(a, b)
		switch {
		case l.up || !l.want[0] && !l.want[1]:
			f.forget(l)
		case a.rep == nil || b.rep == nil || !open || f.cut(a.id, b.id) || f.cut(b.id, a.id):
			l.backoff = backoff.Next(l.backoff, backoffMin, backoffMax)
			f.dial(l, f.redial(l.backoff+f.between(0, l.backoff)))
		default:
			l.relay = relay
			f.connect(l)
		}
	})
}

// redial returns the delay before a dial: usually, or a random delay if Config.Cables
// is set.
func (f *Fleet) redial(usually time.Duration) time.Duration {
	if c := f.cfg.Cables; c != nil {
		return f.between(0, c.Redial)
	}
	return usually
}

func (f *Fleet) connect(l *link) {
	l.gen++
	l.up, l.backoff = true, 0
	l.dirs = [2]direction{}
	f.record('u', uint64(l.ends[0].id), uint64(l.ends[1].id))
	f.chargeConnect(l.ends[0], l.ends[1])
	for i, n := range l.ends {
		peer := l.ends[1-i].self
		if l.attached[i] {
			f.linkDown(l, i)
		}
		l.attached[i], l.peer[i] = true, peer
		n.peers[peer] = l
		n.rep.LinkUp(f.clock(n), peer, l.role[i])
		n.rep.SetRTT(peer, 2*f.lan.Latency+f.lan.Jitter)
	}
	for _, e := range l.ghosts { // deliver stale frames at random times among the new connection's frames
		e.gen = l.gen
		f.do(f.between(0, 500*time.Millisecond), func() {
			if l.gen == e.gen && l.attached[e.end] {
				f.step(arrival{link: l, end: e.end, gen: e.gen, data: e.data})
			}
		})
	}
	l.ghosts = nil
	for _, n := range l.ends {
		f.afterCall(n)
	}
}

// linkDown notifies the Replicator at end i that the connection is gone.
func (f *Fleet) linkDown(l *link, i int) {
	if !l.attached[i] {
		return
	}
	n := l.ends[i]
	l.attached[i] = false
	n.rep.LinkDown(l.peer[i])
	delete(n.peers, l.peer[i])
	f.afterCall(n)
}

// disconnectAfter makes end i of l notice after d that the connection is gone, unless
// spared reports by then that it has recovered.
func (f *Fleet) disconnectAfter(l *link, i int, d time.Duration, spared func() bool) {
	gen := l.gen
	f.do(d, func() {
		if l.gen != gen || !l.attached[i] || spared() {
			return
		}
		l.up = false
		f.linkDown(l, i)
		if l.want[0] || l.want[1] {
			f.dial(l, f.redial(backoffMin))
		} else {
			f.forget(l)
		}
	})
}

// processStopped closes n's end of l after n's process has stopped, and schedules the
// other end to notice.
func (f *Fleet) processStopped(l *link, n *node, how End) {
	i := l.end(n)
	l.want[i], l.role[i] = false, gossip.RoleQuiet
	if l.attached[i] {
		l.attached[i] = false
		l.up = false
	}
	late := f.between(f.lan.Latency, f.lan.Latency+f.lan.Jitter)
	if how == Power || f.cut(n.id, l.ends[1-i].id) {
		late = f.between(silenceMin, silenceMax)
	}
	if f.cfg.Cables != nil {
		late = f.between(0, noticeMax)
	}
	f.disconnectAfter(l, 1-i, late, func() bool { return false })
	f.forget(l)
}

// Partition isolates the given groups of nodes from one another. All unlisted nodes
// form one more group.
func (f *Fleet) Partition(groups ...[]int) {
	p := &split{serial: f.rng.Uint64(), group: make([]uint8, len(f.nodes)), from: f.now, rejoin: int64(f.between(0, rejoinMax))}
	for i, g := range groups {
		for _, id := range g {
			p.group[id] = uint8(i + 1)
		}
	}
	for _, g := range p.group {
		p.size[g]++
	}
	f.record('p', p.serial)
	f.splits = append(f.splits, p)
	f.timeOutCutLinks()
	f.viewsChanging(failureMax)
}

// timeOutCutLinks schedules both ends of every blocked connection to time out.
func (f *Fleet) timeOutCutLinks() {
	for _, n := range f.nodes {
		for _, id := range sortedKeys(n.links) {
			l := n.links[id]
			if !l.up || n.id > id {
				continue
			}
			a, b := l.ends[0].id, l.ends[1].id
			cut := func() bool { return f.cut(a, b) || f.cut(b, a) }
			if !cut() {
				continue
			}
			if f.cfg.Cables != nil {
				f.Break(int(a), int(b))
				continue
			}
			for i := range l.ends {
				f.disconnectAfter(l, i, f.between(silenceMin, silenceMax), func() bool { return !cut() })
			}
		}
	}
}

// noticeMax is the longest that an end takes to notice a broken connection, with Break
// or Cables.
const noticeMax = 2 * time.Second

// Break breaks the connection between nodes a and b, if there is one. Frames in flight
// are lost, and each end notices after its own random delay.
func (f *Fleet) Break(a, b int) {
	l := f.nodes[a].links[int32(b)]
	if l == nil || !l.up {
		return
	}
	f.Breaks++
	f.record('b', uint64(a), uint64(b))
	l.up = false
	for i := range l.ends {
		f.disconnectAfter(l, i, f.between(0, noticeMax), func() bool { return false })
	}
}

// cablesIdle reports whether every pair of nodes is connected and has no frames in
// flight. It is always true without Config.Cables.
func (f *Fleet) cablesIdle() bool {
	if f.cfg.Cables == nil {
		return true
	}
	links := 0
	for _, n := range f.nodes {
		for _, l := range n.links {
			if links++; !l.up || !l.want[0] || !l.want[1] || l.dirs[0].inFlight+l.dirs[1].inFlight > 0 {
				return false
			}
		}
	}
	return links == len(f.nodes)*(len(f.nodes)-1)
}

// CutOneWay blocks all traffic from node a to node b.
func (f *Fleet) CutOneWay(a, b int) {
	f.oneWay[[2]int32{int32(a), int32(b)}] = true
	f.record('o', uint64(a), uint64(b))
	f.timeOutCutLinks()
}

// Heal removes all partitions and cuts. Connections that have not timed out resume, and
// TCP retransmits their buffered frames.
func (f *Fleet) Heal() {
	f.record('h')
	window := time.Duration(0)
	for _, p := range f.splits {
		if p.to == 0 {
			p.to = f.now
			window = max(window, time.Duration(p.rejoin)+2*time.Second+time.Duration(len(p.group))*time.Second/rediscoveryRate)
		}
	}
	f.splits = slices.DeleteFunc(f.splits, func(p *split) bool { return f.now-p.to > int64(10*time.Minute) })
	clear(f.oneWay)
	for _, n := range f.nodes {
		for _, id := range sortedKeys(n.links) {
			l := n.links[id]
			d := &l.dirs[l.end(n)]
			if !l.up || len(d.held) == 0 {
				continue
			}
			late := int64(f.between(tailRTO, 3*time.Second))
			for _, data := range d.held {
				f.scheduleArrival(l, l.end(n), f.now+late, data)
			}
			d.held = nil
		}
	}
	f.viewsChanging(window)
}
