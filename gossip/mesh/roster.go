package mesh

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
)

const (
	dialBackoff            = 100 * time.Millisecond // first retry delay for a live member; doubles up to Redial
	higherNameDelay        = time.Second            // one of two nodes waits this long for the other to dial first; see firstDial
	joinBackoff            = time.Second            // first retry delay for a push/pull with a linked peer
	maxJoinBackoff         = 8 * time.Second        // maximum delay between push/pulls with a peer that has a link but is unknown to serf
	maxPulls               = 8                      // maximum push/pulls started in one joinBackoff interval, across all peers
	maxPulledMembers       = 64 * maxPulls          // maximum of those push/pulls times the cluster's size, which determines their cost
	maxFailedJoinBackoff   = time.Minute            // maximum delay between push/pulls with a peer that has a link but that serf reports as failed
	stableAfter            = time.Minute            // a member that stays alive this long no longer counts as flapping
	simultaneousDialWindow = 2 * time.Second        // two links to one peer within this time count as simultaneous dials
	maxUnknown             = 256                    // limit on records of peers that serf does not know yet

	// maxAhead is how far in the future, by the local clock, the start time in a peer's
	// incarnation ID may be. The limit is needed because a node's newer incarnation
	// supersedes its older ones. An incarnation dated far in the future, whether forged
	// or due to a wrong clock, would lock out all other processes with the same node
	// name until that date.
	maxAhead = 10 * time.Minute
)

// A roster is the state machine behind a Mesh. It combines serf's member events with
// the state of the links, and decides whom to dial, whom to push/pull with, and which
// of two links to keep. It takes the time as an argument, opens no sockets and starts
// no goroutines. It is not safe for concurrent use.
type roster struct {
	wallClock func() time.Time // Config.Now; if nil, each method uses the time that is passed to it

	self    hello
	timing  Timings
	rand    *rand.Rand
	records map[string]*record
	order   []*record                  // all records, sorted by name
	ids     map[uint64]*record         // all records, keyed by relays.ID
	addrs   map[netip.AddrPort]*record // the records by the address that serf last reported
	active  activeRecords
	version uint64              // incremented when the result of members may have changed
	links   int                 // number of records with a link
	alive   int                 // number of members that serf reports as alive, as of the last tick
	failed  int                 // number of members that serf reports as failed, as of the last tick
	want    map[string]struct{} // peers to which this node wants links; nil means all
	limit   int                 // maximum number of links
	// notBefore is a lower bound for the true time, taken from the node's certificate.
	// It may be zero. See referenceTime.
	notBefore   time.Time
	healLimiter *rate.Limiter // limits the rate of dials to failed members
	pullLimiter *rate.Limiter // limits push/pulls with linked peers
	monitor     liveness.Monitor
	inbound     paths.Inbound // whether peers can dial this node
	udp         paths.UDP
	former      []formerMember // members that are redialed although serf no longer knows them; at most maxFormer
	formerDials int            // how many more of the saved members may be dialed at once; see addFormer
	seeds       []*seed
	changed     []string // queue of member names with a pending event, without duplicates
	left        bool     // this node has left or is shutting down, so no new links are made
	cluster     clusterState
	relays      *relays.Selector
	search      *gateways.Search
	lists       listSync

	clockConflict ClockConflict // the most recent connection refused because of a clock difference
	reapAfter     time.Duration // when to reap members that serf does not know (orphans); serf reaps the others
}

// A record is the roster's state for one peer. member.Status is StatusUnknown while
// serf does not know the peer.
type record struct {
	member  Member
	id      uint64 // relays.ID of the peer's name
	link    *linkState
	bye     uint64 // ID of the process (incarnation) that announced that it is leaving, or 0
	stopped uint64 // ID of the process that announced that it has stopped, or 0
	linked  uint64 // the newest process that has had a link, which serf may not know yet
	path    paths.Peer

	forceRemoved bool // an operator removed the process removedInc; takes effect once that process has failed
	removedInc   uint64

	linklessSince time.Time // since when a live member has lacked a wanted link; zero otherwise
	unlinked      bool      // see liveness.Evidence.Unlinked
	full          bool      // the peer refused the last dial because it is at its link limit

	dialing  bool
	nextDial time.Time
	fails    int
	nextJoin time.Time
	joins    int // consecutive push/pulls that did not make serf report the peer as alive
	// joinOnce requests a single exchange of member lists with a plain serf node (one
	// that does not run meshkv) that has come back, because that node may know no other
	// members.
	joinOnce bool

	aliveSince time.Time // when serf last changed the member's status to alive
	// suspectUntil, if set, delays a failure report: until this time at the latest, a
	// member that SWIM has declared failed is reported as only suspect. See
	// liveness.Local.DelaysFailures.
	suspectUntil time.Time

	goneSince    time.Time // when the member failed or left
	orphaned     time.Time // when serf stopped knowing the member; zero if serf knows it. See orphans.go
	secondhand   bool      // this node knows the member only from other nodes' records (AddFailed)
	levelUnknown bool      // those records do not show the member's protocol level

	// futureInc holds the member's incarnation while its timestamp is too far in the
	// future to be accepted. member.Inc is 0 in the meantime.
	futureInc uint64

	claim          claim // reported address of a newer process with this name; see noteClaim
	claimDialsLeft int
	nextClaimDial  time.Time

	lastEvent Member
	pending   bool // the name is in roster.changed
}

// linkState is the roster's view of the link to a peer.
type linkState struct {
	peer   hello
	dialed bool // this node initiated the link
	since  time.Time

	wanted        bool      // the peer wants the link, according to its last frameWant
	unwantedSince time.Time // when both sides stopped wanting the link; zero if either side wants it
	live          bool      // recent traffic on the link shows that the peer is running; see checkLinkLiveness
}

type actionKind uint8

const (
	actDial    actionKind = iota + 1 // open a link to the named member at addr; report the result with roster.dialed
	actProbe                         // probe a stock serf member at addr and join it; report with roster.dialed
	actSeed                          // resolve and dial a seed address; report the result with roster.seedDialed
	actFormer                        // dial a member that serf no longer knows; report the result with roster.formerDialed
	actJoin                          // push/pull with addr
	actSuspect                       // make memberlist suspect the old process of a member that has restarted as inc
	actDrop                          // close the link to the named member, because a newer process has the same name
	actSurplus                       // close the link to the named member, because neither side wants it
	actSearch                        // test whether the named member at addr needs a gateway; report the result with roster.searched
)

// An action is I/O that the roster asks its driver to perform.
type action struct {
	kind actionKind
	name string
	addr string
	inc  uint64
	seed *seed

	candidates []gateways.Gateway // for actSearch
	verify     bool               // for actDial: open the link only if the member has this cluster's ID
}

func newRoster(self hello, seeds []string, t Timings, r *rand.Rand) *roster {
	ro := &roster{self: self, timing: t, rand: r, records: make(map[string]*record), ids: make(map[uint64]*record), addrs: make(map[netip.AddrPort]*record), limit: defaultMaxLinks, active: activeRecords{stale: true}}
	ro.relays, ro.search = relays.NewSelector(self.name), gateways.NewSearch(r)
	ro.healLimiter = newRateLimiter(healers, t.Redial)
	ro.pullLimiter = newRateLimiter(maxPulls, joinBackoff)
	for _, a := range seeds {
		ro.seeds = append(ro.seeds, &seed{addr: a, answered: make(map[string]string), processes: make(map[string]uint64)})
	}
	return ro
}

func (r *roster) record(name string) *record {
	rec := r.records[name]
	if rec == nil {
		rec = &record{id: relays.ID(name)}
		rec.member.Name = name
		r.records[name], r.ids[rec.id] = rec, rec
		at, _ := r.find(name)
		r.order = slices.Insert(r.order, at, rec)
		r.active.stale = true
	}
	return rec
}

func (r *roster) find(name string) (int, bool) {
	return slices.BinarySearchFunc(r.order, name, compareName)
}

func compareName(rec *record, name string) int { return cmp.Compare(rec.member.Name, name) }

func (r *roster) delete(rec *record) {
	delete(r.records, rec.member.Name)
	delete(r.ids, rec.id)
	r.search.Unblock(rec.member.Name)
	r.indexAddr(rec, Member{})
	r.active.stale = true
	if at, ok := r.find(rec.member.Name); ok {
		r.order = slices.Delete(r.order, at, at+1)
	}
}

// indexAddr moves rec in r.addrs from the member's current address to that of its new state m.
func (r *roster) indexAddr(rec *record, m Member) {
	if old, _ := netip.ParseAddrPort(rec.member.Addr); r.addrs[old] == rec {
		delete(r.addrs, old)
	}
	// A failed member must not take the address from the node that has replaced it.
	if at, err := netip.ParseAddrPort(m.Addr); err == nil && (r.addrs[at] == nil || m.Status == StatusAlive) {
		r.addrs[at] = rec
	}
}

// local returns this node's own condition.
func (r *roster) local(now time.Time) liveness.Local {
	return r.monitor.Local(now, r.uptime(now))
}

func (r *roster) uptime(now time.Time) time.Duration {
	return r.wall(now).Sub(time.UnixMilli(crdt.Inc(r.self.inc).BirthMs()))
}

// jitter returns a random duration between 3/4 of d and d.
func (r *roster) jitter(d time.Duration) time.Duration {
	return d - time.Duration(r.rand.Int64N(int64(d/4)+1))
}

// updateMember applies a member state reported by serf.
func (r *roster) updateMember(now time.Time, m Member) {
	if m.Name == r.self.name {
		return
	}
	if m.Status == StatusReaped {
		r.reaped(now, m)
		return
	}
	r.noteChange()
	rec := r.record(m.Name)
	before := rec.member
	if m.Inc > before.Inc && (rec.link == nil || rec.link.peer.inc < m.Inc) {
		rec.path.LinkedAddr = ""
	}
	rec.futureInc = 0
	// Do not accept an incarnation that is dated in the future. It would count as newer
	// than every later process with this node name, and lock them out.
	if isFutureDated(r.referenceTime(now), m.Inc) {
		rec.futureInc, m.Inc = m.Inc, 0
	}
	if refuted := !rec.suspectUntil.IsZero() && m.Status == StatusAlive && m.Inc == before.Inc; refuted {
		r.monitor.NoteOverload(r.uptime(now))
	}
	r.indexAddr(rec, m)
	rec.member, rec.suspectUntil = m, time.Time{}
	rec.path.SetProcess(rec.inc())
	rec.orphaned, rec.secondhand, rec.levelUnknown = time.Time{}, false, false
	if m.Status != before.Status {
		rec.goneSince = now
	}
	if m.Status == StatusFailed && r.local(now).DelaysFailures() && !rec.restarted() {
		rec.suspectUntil = now.Add(liveness.MaxFailureDelay)
	}
	stillAlive := m.Status == StatusAlive && before.Status == StatusAlive
	if !stillAlive || m.Inc != before.Inc || m.reportsIsolation != before.reportsIsolation {
		rec.fails, rec.unlinked = 0, false
		rec.linklessSince, rec.full = time.Time{}, false
		if m.reportsIsolation {
			rec.nextDial = r.firstHeal(now)
		} else if m.Status == StatusAlive && rec.link == nil && r.wants(m.Name) {
			rec.linklessSince = now
			rec.nextDial = r.firstDial(now, rec)
		}
		rec.joinOnce = m.Status == StatusAlive && m.Inc == 0 && before.Status == StatusFailed
		switch m.Status {
		case StatusFailed:
			rec.nextDial = r.firstHeal(now)
			if now.Sub(rec.aliveSince) > stableAfter {
				rec.joins = 0
			}
			switch l := rec.link; {
			case l == nil:
			case l.peer.inc > m.Inc: // the old process is now dead, so serf will accept the new one
				rec.joins, rec.nextJoin = 0, now
			// In a large cluster, delay the join by a random time. Otherwise all peers
			// of a failed seed would join it at once.
			case r.alive > healers:
				rec.nextJoin = r.firstHeal(now)
			}
		case StatusAlive:
			if before.Status != StatusAlive {
				rec.aliveSince = now
			}
			rec.forceRemoved = rec.forceRemoved && !before.needsHealing() // a member that comes back is no longer removed
		}
	}
	r.former = slices.DeleteFunc(r.former, func(f formerMember) bool { return f.name == m.Name })
	r.queueEvent(rec)
}

// firstDial returns when to dial a member whose link is missing. One of the two nodes waits, so
// that they do not open two connections. In a full mesh, that is the one with the higher name.
// In a large cluster it is the older process, because gossip takes seconds to tell it of a new one.
func (r *roster) firstDial(now time.Time, rec *record) time.Time {
	first := r.self.name < rec.member.Name
	if r.local(now).Large {
		first = r.self.inc > rec.member.Inc
	}
	if first {
		return now
	}
	return now.Add(r.jitter(higherNameDelay))
}

func (r *roster) reaped(now time.Time, m Member) {
	rec := r.records[m.Name]
	if rec == nil {
		return
	}
	saved := slices.ContainsFunc(r.former, func(f formerMember) bool { return f.name == m.Name && f.addr == rec.member.Addr })
	if rec.member.Status == StatusFailed && rec.member.Inc != 0 && !rec.left() && !saved {
		if len(r.former) == maxFormer {
			r.former = slices.Delete(r.former, 0, 1)
		}
		r.former = append(r.former, formerMember{name: m.Name, addr: rec.member.Addr, fails: 10, next: now.Add(r.jitter(maxFormerBackoff))})
	}
	rec.member.Status = StatusReaped
	r.queueEvent(rec)
}
