package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Reasons why a server cannot give up its replicas. Match with errors.Is.
var (
	// ErrNoLeader means that a group cannot change its membership at present.
	ErrNoLeader = errors.New("its replicas cannot be moved")
	// ErrNeeded means that a Raft group still needs the server, because no other server
	// can take over its replica.
	ErrNeeded = errors.New("no other server can take over")
)

// Holds reports whether any group has a replica under the server's name.
func (f *Facts) Holds(server string) bool {
	return slices.ContainsFunc(f.Groups, func(g Group) bool { return g.Holds(server) })
}

// CheckDeparture returns nil if the server can be removed safely. That is the case if
// each of its replicas can either move to a spare server, or be dropped while its group
// keeps a working majority. Otherwise the error gives the reason and a suggested
// action.
func (f *Facts) CheckDeparture(server string) error {
	if !f.Holds(server) {
		return nil
	}
	var leaderless, last, weak, full []*Group
	var fullSpare string // name of a server with a full disk that could take over a replica
	var awaited string   // name of a server that could take over a replica, but is down
	for i := range f.Groups {
		g := &f.Groups[i]
		stays := func(r Replica) bool { return r.Server != server && !f.Server(r.Server).Draining }
		stores := func(r Replica) bool { return r.State.Answers() && !r.DiskFull }
		learns := slices.ContainsFunc(g.Replicas, func(r Replica) bool { return !r.Voter && stays(r) && !r.State.Missing() && !r.DiskFull })
		spares := slices.DeleteFunc(f.spares(g), func(s Server) bool { return !s.Registered })
		fullIndex := slices.IndexFunc(spares, func(s Server) bool { return s.DiskFull })
		storing := g.countVoters(func(r Replica) bool { return stays(r) && stores(r) })
		mayLoseStorage := g.countVoters(stores) >= g.quorum() // a majority has free disk space now
		switch {
		// Skip groups without a replica on this server. The exception is the system group,
		// which stores the placement table: it coordinates every replica
		// move, so it must have a leader in any case.
		case !g.Holds(server) && g.Name != SystemGroup:
		case g.Leader == "" || g.QuorumLost():
			leaderless = append(leaderless, g)
		case !g.Holds(server), learns:
		// Placement ignores disks, so it may choose any of the spare servers.
		case fullIndex >= 0 && mayLoseStorage && 2*storing <= g.countVoters(stays)+1:
			fullSpare = spares[fullIndex].Name
		case len(spares) > 0:
		case g.countVoters(stays) == 0:
			last = append(last, g)
		case 2*g.countVoters(func(r Replica) bool { return stays(r) && r.State.Answers() }) <= g.countVoters(stays):
			weak = append(weak, g)
		case mayLoseStorage && 2*storing <= g.countVoters(stays):
			full = append(full, g)
		// The group would keep its quorum without this replica. Even so, the replica is
		// not dropped while a spare server that could take it over is down and may return.
		default:
			for _, s := range f.Servers {
				if !s.Up && !s.Left && !s.Draining && !g.Holds(s.Name) {
					awaited = s.Name
				}
			}
		}
	}
	switch {
	case len(leaderless) > 0:
		return fmt.Errorf("%w, because there is no leader with a quorum for %s; restore the quorum first ('meshkv doctor' says how)", ErrNoLeader, Describe(leaderless))
	case len(last) > 0 && len(last[0].Voters()) > 1:
		return fmt.Errorf("%w, and the other voters of %s are being decommissioned, too; start another server first", ErrNeeded, Describe(last))
	case len(last) > 0:
		return fmt.Errorf("%w, and %s is the last voter of %s; start another server first", ErrNeeded, server, Describe(last))
	case len(weak) > 0:
		return fmt.Errorf("%w, and without %s too few voters of %s would be running for a quorum; start or decommission the voters that are down, or start another server", ErrNeeded, server, Describe(weak))
	case len(full) > 0:
		return fmt.Errorf("%w, and without %s the quorum of %s would depend on a full disk; free disk space on %s, or start another server", ErrNeeded, server, Describe(full), List(full[0].fullVoters()))
	case fullSpare != "":
		return fmt.Errorf("%w safely, because a quorum could then depend on the full disk of the spare server %s; free disk space there, or exclude it with 'meshkv decommission %[2]s'", ErrNeeded, fullSpare)
	case awaited != "":
		return fmt.Errorf("%w, because the spare server %s is down; start it, or exclude it with 'meshkv decommission %s'", ErrNeeded, awaited, awaited)
	}
	return nil
}

// fullVoters returns the server names of the voters whose disks are full.
func (g *Group) fullVoters() (names []string) {
	for _, r := range g.Voters() {
		if r.DiskFull {
			names = append(names, r.Server)
		}
	}
	return names
}

// CheckRelay returns an error if the other voters of a group could not form a quorum without
// the server as their relay. A decommissioned server keeps relaying, but one that leaves does not.
func (f *Facts) CheckRelay(server string) error {
	var cut []*Group
	for i := range f.Groups {
		rest := f.Groups[i]
		rest.Replicas = slices.DeleteFunc(slices.Clone(rest.Replicas), func(r Replica) bool { return r.Server == server })
		if rest.survives(nil) && !rest.survives([]string{server}) {
			cut = append(cut, &f.Groups[i])
		}
	}
	if len(cut) == 0 {
		return nil
	}
	return fmt.Errorf("%w, and %s is the only relay between the other voters of %s; "+
		"let them reach each other, or start another server that they can dial, and try again after a minute", ErrNeeded, server, Describe(cut))
}

// Losses describes what the cluster would lose, such as data or a quorum, if the server
// and its replicas were destroyed. It returns "" if every group would keep its quorum.
func (f *Facts) Losses(server string) string {
	var data, quorum []*Group
	for i := range f.Groups {
		g := &f.Groups[i]
		if g.countVoters(func(r Replica) bool { return r.Server == server && r.State != Wiped }) == 0 {
			continue
		}
		switch {
		case g.countVoters(func(r Replica) bool { return r.Server != server && r.State != Wiped }) == 0:
			data = append(data, g)
		case g.countVoters(func(r Replica) bool { return r.Server != server && r.State.Answers() }) < g.quorum():
			quorum = append(quorum, g)
		}
	}
	var parts []string
	if len(data) > 0 {
		parts = append(parts, "the only copy of "+Describe(data))
	}
	if len(quorum) > 0 {
		parts = append(parts, fmt.Sprintf("the quorum of %s, with any writes that the other voters lack", Describe(quorum)))
	}
	return strings.Join(parts, ", and ")
}

// Server returns the named server, or the zero Server.
func (f *Facts) Server(name string) Server {
	if i := slices.IndexFunc(f.Servers, func(s Server) bool { return s.Name == name }); i >= 0 {
		return f.Servers[i]
	}
	return Server{}
}

// AwaitsRegistration reports whether the server's disk was replaced while it held a voting
// replica, and the new disk is not yet listed in the placement table.
func (f *Facts) AwaitsRegistration(server string) bool {
	return !f.Server(server).Registered && slices.ContainsFunc(f.Groups, func(g Group) bool {
		return g.countVoters(func(r Replica) bool { return r.Server == server && r.State == Wiped }) > 0
	})
}
