package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/model/problem"
)

// A problemSet merges the problems that differ only in the group they affect.
type problemSet struct {
	problems []problem.Problem
	groups   [][]*Group // groups[i] lists the groups that problem i affects
}

// groupsPlaceholder marks where the text of a merged problem lists its groups.
const groupsPlaceholder = "\x00"

func (s *problemSet) add(g *Group, p problem.Problem) {
	i := slices.IndexFunc(s.problems, func(o problem.Problem) bool { return o.Cause == p.Cause && o.Fix == p.Fix })
	if i < 0 {
		i = len(s.problems)
		s.problems, s.groups = append(s.problems, p), append(s.groups, nil)
	}
	s.groups[i] = append(s.groups[i], g)
}

// list returns the problems. In the text of each, it replaces groupsPlaceholder with
// the result of calling describe on the affected groups.
func (s *problemSet) list(describe func([]*Group) string) []problem.Problem {
	for i := range s.problems {
		s.problems[i].Cause = strings.Replace(s.problems[i].Cause, groupsPlaceholder, describe(s.groups[i]), 1)
	}
	return s.problems
}

// Problems returns the problems of the Raft groups, the most serious first. Having too
// few servers to survive a failure does not count as a problem by itself.
func (f *Facts) Problems() []problem.Problem {
	var rest problemSet
	for i := range f.Groups {
		g := &f.Groups[i]
		if g.Leader == "" {
			continue // groups without a leader are reported by Outages
		}
		f.addVoterProblems(&rest, g)
		if !g.Changing() {
			f.addLayoutProblems(&rest, g)
			f.addDecommissionProblem(&rest, g)
		} else if g.countVoters(func(r Replica) bool { return r.State == Wiped }) == 0 {
			rest.add(g, problem.Problem{Code: problem.VoterChange, Cause: changeText(g), Fix: "wait until the change is complete; 'meshkv status' shows the progress"})
		}
	}
	all := slices.Concat(f.Outages(), rest.list(Describe))
	if _, known := f.Tolerance(); !known {
		all = append(all, problem.Problem{
			Code: problem.HealthUnknown, Cause: "the failure tolerance is unknown, because the placement table has not been found",
			Fix: "start the cluster's servers, and check that they reach each other and this node; a new cluster needs all its initial servers",
		})
	}
	return all
}

func changeText(g *Group) string {
	if g.Change == "" {
		return "the voters of " + groupsPlaceholder + " are changing"
	}
	return fmt.Sprintf("the voters of %s are changing (%s)", groupsPlaceholder, g.Change)
}

// Outages returns the problems of groups that have no leader, unless they have only just
// started. Groups whose outage has the same cause share one problem.
func (f *Facts) Outages() []problem.Problem {
	lastResort := "run 'meshkv recover', which continues from the surviving replicas and may lose the latest writes"
	if slices.ContainsFunc(f.Groups, func(g Group) bool { return g.countVoters(func(r Replica) bool { return !r.State.Missing() }) == 0 }) {
		lastResort = "run 'meshkv recover --force' at a server, which restarts the keyspaces that have no surviving replica as empty ones, and restore a backup"
	}
	var set problemSet
	for i := range f.Groups {
		if g := &f.Groups[i]; g.Leader == "" && !g.electing() {
			set.add(g, outage(g, lastResort))
		}
	}
	return set.list(func(groups []*Group) string {
		if keyspaces := keyspacesOf(groups); len(keyspaces) > 0 {
			return fmt.Sprintf("no writes to strong keyspaces (%s)", List(keyspaces))
		}
		return "strong keyspaces can be neither created nor changed"
	})
}

// outage explains why a group has no leader.
func outage(g *Group, lastResort string) problem.Problem {
	silent := g.servers(func(s State) bool { return s == Unreachable || s == Stopped })
	wiped := g.servers(func(s State) bool { return s == Wiped })
	left := g.servers(func(s State) bool { return !s.Missing() })
	missing := g.servers(State.Missing)
	p := problem.Problem{Code: problem.Majority, Subject: strings.Join(missing, " "), Nodes: missing}
	if !g.QuorumLost() {
		p.Cause = fmt.Sprintf("%s: this node knows of no leader, although a majority of the voters is running (%s)", groupsPlaceholder, List(left))
		p.Fix = "If this lasts longer than an election, check the disks of these servers and look for a firewall between them"
		return p
	}
	var causes []string
	if len(silent) > 0 {
		causes = append(causes, "there is no answer from "+List(silent))
	}
	if len(wiped) > 0 {
		causes = append(causes, "the Raft state of "+List(wiped)+" was lost")
	}
	verdict := "the quorum is lost"
	p.Fix = "Restart the servers with their old data directories if these still exist; otherwise " + lastResort
	if len(left)+len(silent) >= g.quorum() {
		verdict = "this node reaches no quorum"
		p.Fix = "Start what is down, or repair the network to it. Only if those servers are lost permanently, " + lastResort
	}
	if slices.ContainsFunc(g.Voters(), func(r Replica) bool { return r.State == Unreachable }) {
		p.Fix = "This node may be the one that is cut off, so " + problem.CheckOtherSide + ". " + p.Fix
	}
	p.Cause = fmt.Sprintf("%s: %s, because %s", groupsPlaceholder, verdict, strings.Join(causes, " and "))
	return p
}

// servers returns the sorted server names of the voters for whose state match returns
// true.
func (g *Group) servers(match func(State) bool) (names []string) {
	for _, r := range g.Voters() {
		if match(r.State) {
			names = append(names, r.Server)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// addVoterProblems reports each voter that is not healthy.
func (f *Facts) addVoterProblems(set *problemSet, g *Group) {
	for _, r := range g.Voters() {
		p := problem.Problem{Code: problem.Voter, Nodes: []string{r.Server}}
		switch r.State {
		case Healthy:
			continue
		case Wiped:
			p.Cause = "has lost its Raft state and does not vote yet in"
			p.Fix = "wait until it is ready, and do not stop another server before that; it rejoins by itself"
		case Behind:
			p.Cause = "is not caught up with the leader of"
			p.Fix = "wait; if it does not catch up, check its disk and its link to the leader"
			if r.DiskFull {
				p.Cause = "has a full disk, and may soon be unable to store the writes to"
				p.Fix = "free space on its disk, and do not stop another server before that"
			}
		case Stopped:
			p.Cause = "is not running its replica of"
			p.Fix = "if it is not starting or stopping right now, look for the cause in its log"
		default:
			p.Cause = "does not answer this node, and is a voter of"
			p.Fix = "start it, or repair the network to it; if it is lost permanently, " + f.lostServerAction(r.Server)
		}
		p.Cause = fmt.Sprintf("server %s %s %s", r.Server, p.Cause, groupsPlaceholder)
		set.add(g, p)
	}
}

// lostServerAction suggests how to remove a lost server from its groups. If "meshkv
// decommission" would be refused, the suggestion names what must happen first.
func (f *Facts) lostServerAction(server string) string {
	switch err := f.CheckDeparture(server); {
	case err == nil:
		return fmt.Sprintf("run 'meshkv decommission %s' to remove its votes", server)
	case errors.Is(err, ErrNoLeader):
		return "restore the quorum first, and then decommission it"
	default:
		return "it cannot be decommissioned yet: " + err.Error()
	}
}

// addLayoutProblems reports a group that has fewer voters than the available servers
// allow, or whose voters are spread badly across zones.
func (f *Facts) addLayoutProblems(set *problemSet, g *Group) {
	voters, spares := len(g.Voters()), f.spares(g)
	possible := min(g.Wanted, voters+len(spares))
	if possible -= 1 - possible%2; voters < possible { // round down to an odd count: 2k voters tolerate no more failures than 2k-1
		p := problem.Problem{
			Code:  problem.FewVoters,
			Cause: fmt.Sprintf("only %d of %d possible voters hold %s", voters, possible, groupsPlaceholder),
			Fix:   "wait until the cluster adds voters, which happens automatically",
		}
		// Also suggest the command that sets the voter count. If a manual change has
		// paused the automatic placement of voters, that command resumes it.
		if possible == g.Wanted {
			p.Fix += fmt.Sprintf(", or run 'meshkv voters %s %d'", g.commandName(), g.Wanted)
		}
		set.add(g, p)
		return
	}
	zone, critical := g.criticalZone()
	if !critical || voters < 3 || len(f.zones()) < 3 { // with fewer than three zones, no placement survives the loss of any one zone
		return
	}
	set.add(g, problem.Problem{
		Code:  problem.Zone,
		Cause: fmt.Sprintf("the loss of zone %q would stop %s", zone, groupsPlaceholder),
		Fix:   g.zoneAction(zone, spares),
	})
}

// zoneAction suggests how to make the group survive the loss of a zone. The argument
// crowded names the zone that holds too many of the voters.
func (g *Group) zoneAction(crowded string, spares []Server) string {
	voters := len(g.Voters())
	if to, ok := g.betterZone(crowded, spares); ok {
		return fmt.Sprintf("wait until the cluster spreads the voters, or run 'meshkv voters %s add %s' and then 'meshkv voters %s %d'", g.commandName(), to.Name, g.commandName(), min(g.Wanted, voters-1+voters%2))
	}
	const addServers = "start more servers in the other zones, so that no zone holds half of the voters or more"
	switch n := g.zoneSafeVoters(); {
	case n == 0:
		return addServers
	// The cluster will remove the one surplus voter automatically, so the user need not
	// lower the configured count.
	case n == voters-1 && voters < g.Wanted:
		return "wait until the cluster removes a voter in that zone, or " + addServers
	default:
		n = min(n, g.Wanted)
		return fmt.Sprintf("%s; or, if %d voters are enough, run 'meshkv voters %s %d'", addServers, n, g.commandName(), n)
	}
}

// zoneSafeVoters returns the size of the largest subset of the current voters that
// keeps a majority after the loss of any one zone. Only odd sizes count. The result is
// 0 if the voters are in fewer than three zones.
func (g *Group) zoneSafeVoters() int {
	voters := g.Voters()
	perZone := make(map[string]int)
	for _, r := range voters {
		perZone[r.Zone]++
	}
	for n := len(voters) - 1 + len(voters)%2; n >= 3; n -= 2 {
		usable := 0
		for _, count := range perZone {
			usable += min(count, n/2) // a zone may hold at most a minority
		}
		if usable >= n {
			return n
		}
	}
	return 0
}

// betterZone returns a spare server that would spread the voters more evenly across
// zones if it replaced a voter in the zone named crowded.
func (g *Group) betterZone(crowded string, spares []Server) (Server, bool) {
	in := func(zone string) int { return g.countVoters(func(r Replica) bool { return r.Zone == zone }) }
	if len(spares) == 0 {
		return Server{}, false
	}
	best := slices.MinFunc(spares, func(a, b Server) int { return in(a.Zone) - in(b.Zone) })
	return best, in(best.Zone)+1 < in(crowded)
}

// spares returns the servers that could take a replica of the group now.
func (f *Facts) spares(g *Group) []Server {
	return slices.DeleteFunc(slices.Clone(f.Servers), func(s Server) bool { return !s.Up || s.Draining || g.Holds(s.Name) })
}

// zones returns the zones that have a usable server.
func (f *Facts) zones() (zones []string) {
	for _, s := range f.Servers {
		if s.Up && !s.Draining && !slices.Contains(zones, s.Zone) {
			zones = append(zones, s.Zone)
		}
	}
	return zones
}

// UnsafeReasons explains why SafeToStop is false. It returns nil if SafeToStop is true.
func (f *Facts) UnsafeReasons() (reasons []string) {
	if f.SafeToStop() {
		return nil
	}
	for _, p := range f.Problems() {
		if p.Code != problem.Zone {
			reasons = append(reasons, p.Cause)
		}
	}
	var notes problemSet
	for i := range f.Groups {
		g := &f.Groups[i]
		if g.electing() {
			notes.add(g, problem.Problem{Cause: "the first election of " + groupsPlaceholder + " is in progress"})
		}
		if cut := g.pathCut(min(1, g.spareVoters())); cut != nil {
			notes.add(g, problem.Problem{Cause: fmt.Sprintf("%s is the only relay between voters of %s; add a member that accepts connections, or let the servers reach each other", cut[0], groupsPlaceholder)})
		}
		voters := len(g.Voters())
		if voters >= 3 || g.Changing() {
			continue
		}
		fix := "add servers until there are three"
		if g.Wanted < 3 && voters+len(f.spares(g)) >= 3 {
			fix = fmt.Sprintf("run 'meshkv voters %s 3'", g.commandName())
		}
		count := "a single voter"
		if voters == 2 {
			count = "two voters"
		}
		notes.add(g, problem.Problem{Cause: fmt.Sprintf("with %s, %s can never survive the loss of a server; %s", count, groupsPlaceholder, fix)})
	}
	for _, p := range notes.list(Describe) {
		reasons = append(reasons, p.Cause)
	}
	return reasons
}

// Describe names groups the way users know them, such as "the placement table and
// keyspace locks".
func Describe(groups []*Group) string {
	var parts []string
	if slices.ContainsFunc(groups, func(g *Group) bool { return g.Name == SystemGroup }) {
		parts = append(parts, "the placement table")
	}
	switch keyspaces := keyspacesOf(groups); {
	case len(keyspaces) == 1:
		parts = append(parts, "keyspace "+keyspaces[0])
	case len(keyspaces) > 1:
		parts = append(parts, "keyspaces "+List(keyspaces))
	case len(parts) == 0:
		parts = append(parts, "the shared log "+groups[0].Name) // a Raft log whose keyspaces were all removed has only its own name
	}
	return strings.Join(parts, " and ")
}

// commandName returns a name by which users know the group, for "meshkv voters". That command
// applies to all keyspaces of a group.
func (g *Group) commandName() string {
	if len(g.Keyspaces) == 0 || g.Name == SystemGroup {
		return g.Name
	}
	return g.Keyspaces[0]
}

func keyspacesOf(groups []*Group) (names []string) {
	for _, g := range groups {
		names = append(names, g.Keyspaces...)
	}
	slices.Sort(names)
	return names
}

// List joins names for a sentence, and abbreviates a long list.
func List(names []string) string {
	const most = 5
	switch n := len(names); {
	case n <= 1:
		return strings.Join(names, "")
	case n <= most:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	default:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), n-most)
	}
}
