package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// Next returns the next action for the keyspace k, given the state of its Raft group
// and all servers in the placement table.
//
// A voter is replaced if its server has been dead for ReplaceAfter, has left, is
// draining, is no longer in the placement table, or has returned with another disk (see
// NewDiskAfter). A voter whose disk answers is never considered dead or lost. The new
// replica is a learner until it has caught up, and the old one is removed after the new
// one votes. If no server can replace a voter, the group may shrink instead. A healthy
// voter is moved or dropped only to spread the group over zones.
//
// One Change is in progress at a time, and is recorded before its first step. Nothing
// changes without a working majority of voters, and no step leaves the group without one.
func (p Policy) Next(now time.Time, k Keyspace, observed Observation, servers []Server, alive Alive) Action {
	pl := newPlanner(p.withDefaults(), now, k, observed, servers, alive)
	switch {
	case k.Removed:
		return Action{Why: Gone}
	case observed.Leader == "" || len(pl.voters) == 0:
		return pl.wait(NoLeader, pollInterval)
	case observed.Index < k.Index:
		return pl.wait(Outdated, pollInterval)
	}
	if recorded, changed := pl.updatedEntry(); changed {
		return Action{Do: Record, Keyspace: recorded}
	}
	if !pl.majorityAvailable(pl.voters) {
		return pl.wait(NoQuorum, pollInterval)
	}
	if k.Change != nil {
		return pl.proceed(*k.Change)
	}
	return pl.startChange()
}

// A planner holds the inputs of one call to Policy.Next.
type planner struct {
	Policy
	now      time.Time
	k        Keyspace
	observed Observation
	servers  map[string]Server
	names    []string // keys of the map servers, sorted
	alive    Alive
	voters   []Member // sorted by ID
}

func newPlanner(p Policy, now time.Time, k Keyspace, observed Observation, servers []Server, alive Alive) *planner {
	pl := &planner{Policy: p, now: now, k: k, observed: observed, servers: make(map[string]Server, len(servers)), alive: alive}
	for _, s := range servers {
		pl.servers[s.Name] = s
		pl.names = append(pl.names, s.Name)
	}
	slices.Sort(pl.names)
	pl.observed.Members = coldsort.SortedFunc(slices.Values(observed.Members), func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	for _, m := range pl.observed.Members {
		if m.Voter {
			pl.voters = append(pl.voters, m)
		}
	}
	return pl
}

func (pl *planner) wait(why Reason, d time.Duration) Action {
	return Action{Why: why, Wait: pl.now.Add(d)}
}

func (pl *planner) member(id string) (Member, bool) {
	for _, m := range pl.observed.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// updatedEntry returns the placement entry updated with the observed configuration and
// with a completed change cleared. It also reports whether anything changed.
func (pl *planner) updatedEntry() (k Keyspace, changed bool) {
	k = pl.k
	if !k.Started || pl.observed.Index != k.Index {
		changed = true
		k.Started, k.Index, k.Members = true, pl.observed.Index, nil
		for _, m := range pl.observed.Members {
			k.Members = append(k.Members, Replica{Server: m.Server, ID: m.ID, Learner: !m.Voter})
		}
	}
	if k.Change != nil && pl.complete(*k.Change) {
		changed = true
		k.Settle = time.Time{}
		if k.Change.Command && len(pl.voters) != k.Voters {
			k.Settle = pl.now.Add(pl.Settle)
		}
		k.Change = nil
	}
	return k, changed
}

func (pl *planner) complete(c Change) bool {
	for _, r := range c.Add {
		if m, ok := pl.member(r.ID); !ok || !m.Voter {
			return false
		}
	}
	return !slices.ContainsFunc(c.Remove, func(id string) bool { _, ok := pl.member(id); return ok })
}

// available reports whether m can take part in Raft: it answers, or its server is alive
// and still has m's disk.
func (pl *planner) available(m Member) bool {
	if m.Heard {
		return true
	}
	if s, ok := pl.servers[m.Server]; ok && s.Replica().ID != m.ID {
		return false
	}
	alive, _ := pl.alive(m.Server)
	return alive
}

// majorityAvailable reports whether more than half of voters are available.
func (pl *planner) majorityAvailable(voters []Member) bool {
	working := 0
	for _, m := range voters {
		if pl.available(m) {
			working++
		}
	}
	return 2*working > len(voters)
}

// proceed returns the next step of the change in progress.
func (pl *planner) proceed(c Change) Action {
	if revised, ok := pl.abandonAdditions(c); ok {
		return pl.record(&revised)
	}
	why := Fine
	for _, r := range c.Add {
		m, ok := pl.member(r.ID)
		switch {
		case !ok:
			return pl.step(AddLearner, r)
		case !m.Voter && (m.Lag > pl.CaughtUp || !pl.available(m)):
			why = CatchingUp
		}
	}
	if why != Fine {
		return pl.wait(why, pollInterval)
	}
	// Promoting a learner cannot cost the group its quorum, because a majority of the
	// voters and all learners are available.
	for _, r := range c.Add {
		if m, _ := pl.member(r.ID); !m.Voter {
			return pl.step(Promote, r)
		}
	}
	return pl.removeOne(c)
}

// removeOne returns the step for the last phase of a change. It removes the first
// replica in c.Remove whose removal leaves a majority available. If that replica is the
// leader, it first transfers leadership.
//
// There may be no such replica, because other voters are broken. The rest of the change
// is then dropped, so that the broken voters can be replaced first. Any removal that is
// still needed is planned again later, but an operator may have to repeat a command.
func (pl *planner) removeOne(c Change) Action {
	for _, id := range c.Remove {
		m, ok := pl.member(id)
		rest := slices.DeleteFunc(slices.Clone(pl.voters), func(o Member) bool { return o.ID == id })
		if !ok || !pl.majorityAvailable(rest) {
			continue
		}
		if id != pl.observed.Leader {
			return pl.step(Remove, Replica{Server: m.Server, ID: id})
		}
		if to, ok := pl.successor(c); ok {
			return pl.step(TransferLeader, to)
		}
	}
	broken, _ := pl.brokenVoters()
	if slices.ContainsFunc(broken, func(f brokenVoter) bool { return !slices.Contains(c.Remove, f.ID) }) {
		return pl.record(nil)
	}
	// A group that shrinks to its voter count is free to choose other voters for removal.
	keepsFailed := slices.ContainsFunc(pl.voters, func(m Member) bool { return !pl.available(m) && !slices.Contains(c.Remove, m.ID) })
	if again := pl.shrink(); keepsFailed && !c.Command && again.Do == Record {
		return again
	}
	return pl.wait(Unsafe, pollInterval)
}

// step returns an action for the group's leader to execute on r.
func (pl *planner) step(do Step, r Replica) Action {
	return Action{Do: do, Replica: Replica{Server: r.Server, ID: r.ID}, Index: pl.observed.Index}
}

// record returns an action that stores c as the change in progress. A nil c clears the
// change.
func (pl *planner) record(c *Change) Action {
	k := pl.k
	k.Change = c
	return Action{Do: Record, Keyspace: k}
}

// successor picks the target of a leadership transfer: the available voter with the
// least lag that c does not remove.
func (pl *planner) successor(c Change) (Replica, bool) {
	var best *Member
	for i, m := range pl.voters {
		if pl.available(m) && !slices.Contains(c.Remove, m.ID) && (best == nil || m.Lag < best.Lag) {
			best = &pl.voters[i]
		}
	}
	if best == nil {
		return Replica{}, false
	}
	return Replica{Server: best.Server, ID: best.ID}, true
}

// abandonAdditions revises the change c if any replica that it adds can no longer
// become a voter. Such a replica is moved from c.Add to c.Remove, in case it has
// already joined as a learner. To keep the number of voters the same, one voter that c
// would have removed stays in the group. The second result is false if c needs no
// revision.
func (pl *planner) abandonAdditions(c Change) (Change, bool) {
	revised := Change{Why: c.Why, Command: c.Command}
	for _, r := range c.Add {
		if m, ok := pl.member(r.ID); ok && m.Voter || !pl.shouldAbandon(r) {
			revised.Add = append(revised.Add, r)
		} else {
			revised.Remove = append(revised.Remove, r.ID)
		}
	}
	keep := len(revised.Remove)
	if keep == 0 {
		return Change{}, false
	}
	revised.Why += ", without " + strings.Join(revised.Remove, ", ")
	// For each abandoned replica, keep one voter that was to be removed. Learners are
	// still removed, because they cannot stand in for a voter.
	for _, id := range c.Remove {
		if m, ok := pl.member(id); ok && m.Voter && keep > 0 {
			keep--
			continue
		}
		revised.Remove = append(revised.Remove, id)
	}
	return revised, true
}

// shouldAbandon reports whether to stop waiting for r to become a voter: its server is
// gone, draining, has another disk or has been unreachable for too long.
func (pl *planner) shouldAbandon(r Replica) bool {
	s, ok := pl.servers[r.Server]
	if !ok || s.Draining || s.Replica().ID != r.ID {
		return true
	}
	if m, ok := pl.member(r.ID); ok && pl.GivesUp(m) {
		return true
	}
	alive, since := pl.alive(r.Server)
	return !alive && pl.now.Sub(since) >= pl.GiveUpAfter
}

// startChange checks whether a group with no change in progress needs one, and returns
// the action that records it.
func (pl *planner) startChange() Action {
	var strays []string
	for _, m := range pl.observed.Members {
		if !m.Voter {
			strays = append(strays, m.ID)
		}
	}
	if len(strays) > 0 {
		return pl.record(&Change{Why: "learners are left over from an earlier change", Remove: strays})
	}
	if a := pl.shrink(); a.Do == Record {
		return a
	}
	broken, later := pl.brokenVoters()
	for _, b := range broken {
		if s, ok := pl.replacement(b.Member); ok {
			return pl.record(&Change{Why: b.why, Add: []Replica{s.Replica()}, Remove: []string{b.ID}})
		}
	}
	// The group has more voters than it needs, so remove the broken one without a
	// replacement, even right after an operator's command.
	if len(broken) > 0 && len(pl.voters) > pl.k.Voters {
		return pl.record(&Change{Why: broken[0].why, Remove: []string{broken[0].ID}})
	}
	a := pl.grow()
	if a.Do != None {
		return a
	}
	var other Action
	if len(broken) > 0 {
		other = pl.dropUnreplaceable(broken)
	} else if a.Why != Settling {
		other = pl.rebalance()
	}
	if other.Do != None {
		return other
	}
	if a.Why == Fine && len(broken) > 0 {
		a.Why = NoSpare
	} else if a.Why == Fine && !later.IsZero() {
		a.Why = Dead
	}
	for _, t := range []time.Time{later, other.Wait} {
		if !t.IsZero() && (a.Wait.IsZero() || t.Before(a.Wait)) {
			a.Wait = t
		}
	}
	return a
}

// A brokenVoter is a voter that must be replaced, with the reason. A lower priority
// value is more urgent.
type brokenVoter struct {
	Member
	priority int
	why      string
}

// brokenVoters returns the voters to replace, most urgent first. The second result is
// the earliest time at which another voter may become due for replacement, or zero.
func (pl *planner) brokenVoters() (broken []brokenVoter, later time.Time) {
	for _, m := range pl.voters {
		s, listed := pl.servers[m.Server]
		alive, since := pl.alive(m.Server)
		due := since.Add(pl.ReplaceAfter)
		switch {
		case listed && s.Replica().ID != m.ID && pl.YieldsToNewDisk(m):
			broken = append(broken, brokenVoter{m, 0, "server " + m.Server + " has another disk"})
			continue
		case !listed && m.Heard:
			// The voter answers, but is not registered in the placement table yet. Do not
			// replace it: one of the bootstrap servers may simply register later than
			// the others.
			continue
		case !listed:
			broken = append(broken, brokenVoter{m, 1, "server " + m.Server + " was removed from the placement table"})
			continue
		case s.Replica().ID != m.ID:
			due = pl.now.Add(pollInterval) // the old disk may have been unreachable only briefly
		case !alive && !m.Heard && !pl.now.Before(due):
			broken = append(broken, brokenVoter{m, 2, "server " + m.Server + " is dead"})
			continue
		}
		if s.Draining {
			broken = append(broken, brokenVoter{m, 3, "server " + m.Server + " is draining"})
		} else if !pl.available(m) && (later.IsZero() || due.Before(later)) {
			later = due
		}
	}
	coldsort.SortStableFunc(broken, func(a, b brokenVoter) int { return cmp.Compare(a.priority, b.priority) })
	return broken, later
}

// spares returns the servers that are alive, are not draining and have no replica of
// the group.
func (pl *planner) spares() (spares []Server) {
	for _, name := range pl.names {
		if alive, _ := pl.alive(name); alive && !pl.holds(name) && !pl.servers[name].Draining {
			spares = append(spares, pl.servers[name])
		}
	}
	return spares
}

// holds reports whether server hosts a member of the group.
func (pl *planner) holds(server string) bool {
	return slices.ContainsFunc(pl.observed.Members, func(m Member) bool { return m.Server == server })
}

// replacement chooses the server that replaces voter m. If m's server is alive with a
// new disk, it chooses that same server.
func (pl *planner) replacement(m Member) (Server, bool) {
	if s, ok := pl.servers[m.Server]; ok && s.Replica().ID != m.ID && !s.Draining {
		if alive, _ := pl.alive(m.Server); alive {
			return s, true
		}
	}
	chosen := pl.choose(pl.spares(), 1, m.ID)
	if len(chosen) == 0 {
		return Server{}, false
	}
	return chosen[0], true
}

// choose picks n of the spare servers, so that the group's replicas are spread evenly
// over zones. The argument without is the ID of a member to ignore when counting
// replicas per zone.
func (pl *planner) choose(spares []Server, n int, without string) []Server {
	zones := map[string]int{}
	for _, m := range pl.observed.Members {
		if s, ok := pl.servers[m.Server]; ok && m.ID != without {
			zones[s.Zone]++
		}
	}
	return choose(pl.k.Name, spares, n, zones, pl.k.Avoid)
}

// settling reports whether the voter count is still being left alone after an
// operator's command, and for how much longer. If more than Policy.Settle is left, the
// clock was set back, and the wait counts as over.
func (pl *planner) settling() (left time.Duration, yes bool) {
	left = pl.k.Settle.Sub(pl.now)
	return left, left > 0 && left <= pl.Settle
}

// shrink removes the voters that exceed the desired count, starting with broken voters.
// Shrinking takes precedence over replacing broken voters.
func (pl *planner) shrink() Action {
	surplus := len(pl.voters) - pl.k.Voters
	if _, settling := pl.settling(); surplus <= 0 || settling {
		return Action{}
	}
	return pl.record(&Change{Why: fmt.Sprintf("adjusting to %d voters", pl.k.Voters), Remove: pl.surplus(surplus)})
}

// grow adds voters up to the desired count, as far as spare servers allow.
//
// If there are too few servers, the group may be left with an even number of voters.
// grow accepts that, because removing a voter to make the number odd would not improve
// fault tolerance.
func (pl *planner) grow() Action {
	have := len(pl.voters)
	if have == pl.k.Voters {
		return Action{}
	}
	if left, settling := pl.settling(); settling {
		return pl.wait(Settling, left)
	}
	spares := pl.spares()
	possible := min(pl.k.Voters, have+len(spares))
	target := roundDownToOdd(possible)
	if pl.Pairs && possible == 2 {
		target = possible
	}
	if target <= have {
		return Action{Why: NoSpare}
	}
	c := Change{Why: fmt.Sprintf("adjusting to %d voters", pl.k.Voters)}
	for _, s := range pl.choose(spares, target-have, "") {
		c.Add = append(c.Add, s.Replica())
	}
	return pl.record(&c)
}

// surplus returns the IDs of the n most dispensable voters: first those that are
// unavailable or draining, then those that Choose ranks last.
func (pl *planner) surplus(n int) []string {
	var good []Server
	for _, m := range pl.voters {
		if s, ok := pl.servers[m.Server]; ok && pl.available(m) && !s.Draining {
			good = append(good, s)
		}
	}
	kept := choose(pl.k.Name, good, len(pl.voters)-n, nil, pl.k.Avoid)
	var ids []string
	// The first pass takes unavailable voters, and the second takes available ones that
	// were not kept.
	for _, working := range []bool{false, true} {
		for _, m := range pl.voters {
			keep := slices.ContainsFunc(kept, func(s Server) bool { return s.Name == m.Server })
			if len(ids) < n && pl.available(m) == working && !(working && keep) {
				ids = append(ids, m.ID)
			}
		}
	}
	return ids
}
