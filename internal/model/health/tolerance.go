package health

import "slices"

// Tolerance returns how many more servers can fail before the group loses its quorum:
// the number of healthy voters minus the size of a majority, or less if the voters need
// other servers as relays.
//
// The result is negative only if so many voters are known to be missing that the quorum
// is lost. If a majority remains but is still catching up, was not queried or has no
// leader, the result is 0: the group has its quorum, but is not known to survive a
// failure.
func (g *Group) Tolerance() int {
	if left := g.countVoters(func(r Replica) bool { return !r.State.Missing() }); left < g.quorum() {
		return left - g.quorum()
	}
	if g.Leader == "" {
		return 0
	}
	if cut := g.pathCut(g.spareVoters()); cut != nil {
		return len(cut) - 1
	}
	return g.spareVoters()
}

// spareVoters returns the number of healthy voters beyond a majority.
func (g *Group) spareVoters() int {
	return max(0, g.countVoters(func(r Replica) bool { return r.State == Healthy })-g.quorum())
}

// QuorumLost reports whether the voters that remain are not a majority.
func (g *Group) QuorumLost() bool { return g.Tolerance() < 0 }

// SurvivesZoneLoss reports whether a majority of healthy voters remains after the
// loss of any one zone.
func (g *Group) SurvivesZoneLoss() bool {
	critical := slices.ContainsFunc(g.Voters(), func(lost Replica) bool {
		var down []string
		for _, r := range g.Replicas {
			if r.Zone == lost.Zone {
				down = append(down, r.Server)
			}
		}
		return !g.survives(down)
	})
	return g.Leader != "" && len(g.Voters()) > 0 && !critical
}

// criticalZone returns a zone whose loss would leave the group without a majority, even if all
// other voters were healthy.
func (g *Group) criticalZone() (zone string, found bool) {
	for _, v := range g.Voters() {
		if g.countVoters(func(r Replica) bool { return r.Zone != v.Zone }) < g.quorum() {
			return v.Zone, true
		}
	}
	return "", false
}

// Changing reports whether the group's membership is changing, or is about to change
// because a voter has lost its disk.
func (g *Group) Changing() bool {
	return g.Change != "" || slices.ContainsFunc(g.Replicas, func(r Replica) bool { return !r.Voter || r.State == Wiped })
}

// Tolerance returns the cluster's failure tolerance, which is the minimum over its Raft
// groups. The result known is false unless f includes the [SystemGroup] group, which lists
// all the other groups.
func (f *Facts) Tolerance() (servers int, known bool) {
	for i := range f.Groups {
		if t := f.Groups[i].Tolerance(); i == 0 || t < servers {
			servers = t
		}
		known = known || f.Groups[i].Name == SystemGroup
	}
	return servers, known
}

// SurvivesZoneLoss reports whether every group survives the loss of any one zone.
func (f *Facts) SurvivesZoneLoss() bool {
	_, known := f.Tolerance()
	return known && !slices.ContainsFunc(f.Groups, func(g Group) bool { return !g.SurvivesZoneLoss() })
}

// SafeToStop reports whether any one server can be taken down: the tolerance is at
// least 1 and no group is changing its membership.
func (f *Facts) SafeToStop() bool {
	tolerance, known := f.Tolerance()
	return known && tolerance >= 1 && !slices.ContainsFunc(f.Groups, func(g Group) bool { return g.Changing() })
}
