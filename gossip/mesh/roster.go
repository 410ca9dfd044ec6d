package mesh

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/meshkv/meshkv/crdt"
)

const (
	dialBackoff            = 100 * time.Millisecond // first retry delay for a live member; doubles up to Redial
	higherNameDelay        = time.Second            // the node with the higher name waits this long for the other to dial first
	suspectAfter           = time.Second            // a live member becomes suspect if a wanted link to it has been missing for this long, and a dial has failed
	joinBackoff            = time.Second            // first retry delay for a push/pull with a linked peer
	maxJoinBackoff         = 8 * time.Second        // maximum delay between push/pulls with a peer that has a link but is unknown to serf
	maxPulls               = 8                      // maximum push/pulls started in one joinBackoff interval, across all peers
	maxPulledMembers       = 64 * maxPulls          // maximum of those push/pulls times the cluster's size, which determines their cost
	maxFailedJoinBackoff   = time.Minute            // maximum delay between push/pulls with a peer that has a link but that serf reports as failed
	stableAfter            = time.Minute            // a member that stays alive this long no longer counts as flapping
	simultaneousDialWindow = 2 * time.Second        // two links to one peer within this time count as simultaneous dials
	maxFormerBackoff       = 15 * time.Second
	maxFormer              = 64
	maxUnknown             = 256 // limit on records of peers that serf does not know yet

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
	order   []*record          // all records, sorted by name
	ids     map[uint64]*record // all records, keyed by memberID
	active  activeRecords
	version uint64              // incremented when the result of members may have changed
	relays  []string            // nodes that should forward traffic to this node if it cannot be dialed; it keeps links to them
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
	overloaded  bool          // this node was short of CPU at the last tick, so it suspects no peer
	health      localHealth
	former      []formerMember // members that are redialed although serf no longer knows them; at most maxFormer
	seeds       []*seed
	changed     []string // queue of member names with a pending event, without duplicates
	left        bool     // this node has left or is shutting down, so no new links are made
	cluster     clusterState
	search      gatewaySearch

	clockConflict ClockConflict // the most recent connection refused because of a clock difference
	reapAfter     time.Duration // when to reap members that serf does not know (orphans); serf reaps the others
}

// A record is the roster's state for one peer. member.Status is StatusUnknown while
// serf does not know the peer.
type record struct {
	member Member
	id     uint64 // memberID of the peer's name
	link   *linkState
	bye    uint64 // ID of the process (incarnation) that announced that it is leaving, or 0

	// linkedAddr is the address of the peer of the most recent link, or "" if serf has
	// reported a newer process since. It may be more current than member.Addr, because
	// serf accepts a new address only after the old process has failed.
	linkedAddr string

	forceRemoved bool // an operator removed the process removedInc; takes effect once that process has failed
	removedInc   uint64

	linklessSince time.Time // since when a live member has lacked a wanted link; zero otherwise
	suspect       bool
	full          bool // the peer refused the last dial because it is at its link limit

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
	// distrustsFailures.
	suspectUntil time.Time

	goneSince    time.Time // when the member failed or left
	orphaned     time.Time // when serf stopped knowing the member; zero if serf knows it. See orphans.go
	secondhand   bool      // this node knows the member only from other nodes' records (AddFailed)
	levelUnknown bool      // those records do not show that the member supports this node's protocol level

	unreachableInc uint64 // incarnation that could not be reached at its address; see noteUnreachable
	reached        bool   // this process has had a link to the member that was not relayed
	verified       claim  // the process that last answered at the member's address; see connectMember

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

// A formerMember is a member that serf does not know but that is still redialed. It was
// either reaped after it failed, or saved by an earlier run.
type formerMember struct {
	name, addr string
	dialing    bool
	fails      int
	next       time.Time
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

	candidates []gateway // for actSearch
}

func newRoster(self hello, seeds []string, t Timings, r *rand.Rand) *roster {
	ro := &roster{self: self, timing: t, rand: r, records: make(map[string]*record), ids: make(map[uint64]*record), limit: defaultMaxLinks, active: activeRecords{stale: true}}
	ro.healLimiter = newRateLimiter(healers, t.Redial)
	ro.pullLimiter = newRateLimiter(maxPulls, joinBackoff)
	for _, a := range seeds {
		ro.seeds = append(ro.seeds, &seed{addr: a, answered: make(map[string]string)})
	}
	return ro
}

func (r *roster) record(name string) *record {
	rec := r.records[name]
	if rec == nil {
		rec = &record{id: memberID(name)}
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
	r.active.stale = true
	if at, ok := r.find(rec.member.Name); ok {
		r.order = slices.Delete(r.order, at, at+1)
	}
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
		rec.linkedAddr = ""
	}
	rec.futureInc = 0
	// Do not accept an incarnation that is dated in the future. It would count as newer
	// than every later process with this node name, and lock them out.
	if isFutureDated(r.referenceTime(now), m.Inc) {
		rec.futureInc, m.Inc = m.Inc, 0
	}
	rec.member, rec.suspectUntil = m, time.Time{}
	rec.orphaned, rec.secondhand, rec.levelUnknown = time.Time{}, false, false
	if m.Status != before.Status {
		rec.goneSince = now
	}
	if m.Status == StatusFailed && r.distrustsFailures(now) && (rec.link == nil || rec.link.peer.inc <= m.Inc) {
		rec.suspectUntil = now.Add(maxFailureDelay)
	}
	if m.Status != StatusAlive || m.Inc != before.Inc || before.Status != StatusAlive {
		rec.fails, rec.suspect = 0, false
		rec.linklessSince, rec.full = time.Time{}, false
		if m.Status == StatusAlive && rec.link == nil && r.wants(m.Name) {
			rec.linklessSince = now
			rec.nextDial = r.firstDial(now, m.Name)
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
				rec.forceRemoved = rec.forceRemoved && before.Status != StatusFailed // a member that comes back is no longer removed
			}
		}
	}
	r.former = slices.DeleteFunc(r.former, func(f formerMember) bool { return f.name == m.Name })
	r.queueEvent(rec)
}

func (r *roster) firstDial(now time.Time, name string) time.Time {
	if r.self.name < name {
		return now
	}
	return now.Add(r.jitter(higherNameDelay))
}

func (r *roster) reaped(now time.Time, m Member) {
	rec := r.records[m.Name]
	if rec == nil {
		return
	}
	if rec.member.Status == StatusFailed && rec.member.Inc != 0 && !rec.left() {
		if len(r.former) == maxFormer {
			r.former = slices.Delete(r.former, 0, 1)
		}
		r.former = append(r.former, formerMember{name: m.Name, addr: rec.member.Addr, fails: 10, next: now.Add(r.jitter(maxFormerBackoff))})
	}
	rec.member.Status = StatusReaped
	r.queueEvent(rec)
}

// view returns the member state that is exposed to callers. If the member's link leads
// to a newer process than the one that serf knows, view reports the newer process
// immediately. serf catches up once it has declared the old process dead.
func (r *roster) view(rec *record) Member {
	m := rec.member
	if l := rec.link; l != nil && m.Status != StatusUnknown && m.Status != StatusReaped && l.peer.inc > m.Inc {
		m.Inc, m.Addr, m.Level, m.Status = l.peer.inc, l.peer.addr, l.peer.level, StatusAlive
	}
	switch {
	case rec.left() && m.Inc == rec.member.Inc:
		m.Status = StatusLeft
	case m.Status == StatusAlive && rec.suspect, m.Status == StatusFailed && (rec.hasLiveLink() || !rec.suspectUntil.IsZero()):
		m.Status = StatusSuspect
	}
	return m
}

// left reports whether the member counts as having left, regardless of serf's status.
// That is the case if the member's current process announced its leave on a link, or if
// the member has failed and an operator removed it.
func (rec *record) left() bool {
	switch rec.member.Status {
	case StatusUnknown, StatusReaped:
		return false
	case StatusFailed:
		if rec.forceRemoved && rec.removedInc == rec.member.Inc && !rec.hasLiveLink() {
			return true
		}
	}
	return rec.bye != 0 && rec.bye == rec.member.Inc
}

// hasLiveLink reports whether the peer has a link that still carries traffic. SWIM may
// declare such a peer failed, because UDP is blocked or most other members cannot reach
// the peer. This node then reports the peer as suspect instead.
func (rec *record) hasLiveLink() bool { return rec.link != nil && rec.link.live }

// checkLinkLiveness decides whether a member's link still shows that the member is
// alive, although SWIM reports it as failed. The argument at is when the link last
// received data. If that was more than linkQuiet ago, the link does not count as
// evidence until data arrives again. (The link closes later, after LinkSilence.)
//
// With the default timings, this check does not delay the detection of a crash: the
// link has been quiet for long enough by the time SWIM declares the member failed.
func (r *roster) checkLinkLiveness(now time.Time, name string, at time.Time) {
	rec := r.records[name]
	if rec == nil || rec.link == nil {
		return
	}
	rec.link.live = now.Sub(at) <= r.timing.linkQuiet()
	r.queueEvent(rec)
}

// failedWithLink returns the peers that SWIM reports as failed but that have a link.
// The Mesh calls checkLinkLiveness for each of these peers.
func (r *roster) failedWithLink() (names []string) {
	for _, rec := range r.activeRecords() {
		if rec.member.Status == StatusFailed && rec.link != nil {
			names = append(names, rec.member.Name)
		}
	}
	return names
}

// noteBye records that incarnation inc of the named member announced that it is
// leaving.
func (r *roster) noteBye(name string, inc uint64) {
	if rec := r.records[name]; rec != nil && inc > rec.bye {
		rec.bye = inc
		r.queueEvent(rec)
	}
}

// queueEvent queues an event for the member if the member's current state (see view)
// differs from the state that was last delivered.
func (r *roster) queueEvent(rec *record) {
	v := r.view(rec)
	if v.Status == StatusUnknown || !rec.pending && v.equal(rec.lastEvent) {
		return
	}
	r.noteChange()
	if !rec.pending {
		rec.pending = true
		r.changed = append(r.changed, rec.member.Name)
	}
}

// takeEvent dequeues the member that has been waiting longest in the event queue, and
// returns an event with that member's current state.
func (r *roster) takeEvent() (MemberEvent, bool) {
	for len(r.changed) > 0 {
		name := r.changed[0]
		r.changed = r.changed[1:]
		rec := r.records[name]
		if rec == nil || !rec.pending {
			continue
		}
		rec.pending = false
		v := r.view(rec)
		if v.equal(rec.lastEvent) {
			continue // the change was reverted before it was delivered
		}
		rec.lastEvent = v
		if v.Status == StatusReaped {
			r.forget(rec)
		}
		return MemberEvent{Member: v}, true
	}
	return MemberEvent{}, false
}

func (r *roster) forget(rec *record) {
	if rec.link != nil { // the peer still has a link, so keep its record; tickLink will add it to serf again
		rec.member.Status = StatusUnknown
		rec.lastEvent = Member{}
		return
	}
	r.delete(rec)
}

// members returns all known members that have not been reaped, sorted by name.
func (r *roster) members() []Member {
	ms := make([]Member, 0, len(r.order)+1)
	for _, rec := range r.order {
		if v := r.view(rec); v.Status != StatusUnknown && v.Status != StatusReaped {
			ms = append(ms, v)
		}
	}
	return ms
}

// level returns the lowest protocol level of this node and all members that have not
// left, ignoring stock serf nodes. It returns 0 if any of the given members is unknown.
func (r *roster) level(members ...string) int {
	for _, name := range members {
		rec := r.records[name]
		if name != r.self.name && (rec == nil || rec.link == nil && (rec.member.Inc == 0 || rec.levelUnknown)) {
			return 0
		}
	}
	active := r.activeRecords()
	level := min(r.self.level, r.active.dormantLevel)
	for _, rec := range active {
		if v := r.view(rec); v.Inc != 0 && v.Status != StatusLeft && v.Status != StatusReaped && v.Status != StatusUnknown {
			level = min(level, v.Level)
		}
		if rec.link != nil {
			level = min(level, rec.link.peer.level)
		}
	}
	return level
}

// admit applies the checks that every connection, link or not, must pass after the
// peer's hello.
func (r *roster) admit(now time.Time, peer hello) refusal {
	switch {
	case peer.cluster != r.self.cluster:
		return refusedCluster
	case peer.name == r.self.name && peer.inc == r.self.inc:
		return refusedSelf
	case peer.name == r.self.name:
		return refusedName
	case peer.expects != "" && peer.expects != r.self.name:
		return refusedWrongNode
	case r.left:
		return refusedClosing
	case isFutureDated(r.referenceTime(now), peer.inc):
		r.noteFuture(now, peer)
		return refusedFuture
	}
	if rec := r.records[peer.name]; rec != nil && rec.link != nil && peer.inc < rec.link.peer.inc {
		return refusedSuperseded
	}
	return accepted
}

// wall returns the wall-clock time from Config.Now. If Config.Now is not set, it
// returns its argument, the system time.
func (r *roster) wall(now time.Time) time.Time {
	if r.wallClock == nil {
		return now
	}
	return r.wallClock()
}

// referenceTime returns the time against which a peer's start time is checked for being
// in the future. Normally that is the wall-clock time.
//
// If the local clock is earlier than the issue date of this node's certificate, as on a
// machine that boots in 1970, the clock must be wrong. referenceTime then returns a
// time far in the future, so that all peers pass the check.
func (r *roster) referenceTime(now time.Time) time.Time {
	now = r.wall(now)
	if now.Add(maxAhead).Before(r.notBefore) {
		return now.AddDate(200, 0, 0)
	}
	return now
}

// isFutureDated reports whether incarnation inc was created more than maxAhead after
// now.
func isFutureDated(now time.Time, inc uint64) bool {
	return crdt.Inc(inc).BirthMs() > now.Add(maxAhead).UnixMilli()
}

// offer decides whether a connection may become the link to peer. If offer accepts the
// connection, the connection replaces any existing link.
func (r *roster) offer(now time.Time, peer hello, dialed bool) refusal {
	if v := r.admit(now, peer); v != accepted {
		return v
	}
	rec := r.records[peer.name]
	if rec == nil && len(r.records) >= maxUnknown && r.unknown() >= maxUnknown {
		return refusedClosing
	}
	if rec == nil || rec.link == nil {
		if r.links >= r.limit && r.evictionCandidate(now) == "" {
			return refusedFull
		}
		return accepted
	}
	have := rec.link
	if peer.inc > have.peer.inc {
		return accepted
	}
	// If both sides dial simultaneously, the dial by the node with the lower name wins.
	// A dial that arrives long after the link was established is not simultaneous: the
	// peer has lost the link, and this node has not noticed yet.
	lower := r.self.name < peer.name
	if have.dialed == lower && dialed != lower && now.Sub(have.since) < simultaneousDialWindow {
		return refusedDuplicate
	}
	return accepted
}

func (r *roster) unknown() (n int) {
	for _, rec := range r.records {
		if rec.member.Status == StatusUnknown {
			n++
		}
	}
	return n
}

// linkUp records a link that offer accepted.
func (r *roster) linkUp(now time.Time, peer hello, dialed bool) {
	rec := r.record(peer.name)
	if rec.link == nil {
		r.links++
		r.active.stale = true
	}
	rec.link = &linkState{peer: peer, dialed: dialed, since: now, wanted: true, live: true}
	rec.linkedAddr = peer.addr
	rec.linklessSince = time.Time{}
	rec.suspect, rec.full, rec.fails = false, false, 0
	if rec.member.Status != StatusFailed || rec.joins == 0 { // a flapping link must not reset the join backoff
		rec.nextJoin, rec.joins = r.firstJoin(now, rec), 0
	}
	r.queueEvent(rec)
}

// firstJoin returns when to exchange member lists (push/pull) with the peer of a new
// link. Normally the node waits, because gossip is likely to announce the peer and make
// the exchange unnecessary.
//
// The exchange happens at once if gossip cannot help: this node has no other peers, the
// peer was marked as failed, or the peer has a new address.
func (r *roster) firstJoin(now time.Time, rec *record) time.Time {
	m := rec.member
	if r.alive == 0 || m.Status == StatusFailed || m.Status == StatusAlive && m.Addr != rec.link.peer.addr {
		return now
	}
	return now.Add(r.timing.GossipInterval * time.Duration(bits.Len(uint(r.alive)))) // gossip needs about log2(n) rounds
}

// linkDown records that the current link to name ended.
func (r *roster) linkDown(now time.Time, name string) {
	rec := r.records[name]
	if rec == nil || rec.link == nil {
		return
	}
	rec.link = nil
	r.links--
	if rec.member.Status == StatusUnknown {
		r.delete(rec)
		return
	}
	rec.linklessSince = time.Time{}
	switch {
	case rec.member.Status == StatusFailed:
		rec.nextDial = r.firstHeal(now)
	case r.wants(name):
		rec.linklessSince = now
		rec.nextDial = r.firstDial(now, name)
	}
	r.queueEvent(rec)
}
