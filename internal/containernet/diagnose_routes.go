package containernet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/model/problem"
)

const moveAction = "to move the named networks, remove all of them, and create them again with another --range"

// checkRoutes names the routes of other programs into the ranges, which containers may not use.
// hasShared reports whether this host may have containers on the shared network.
func (r *Report) checkRoutes(self Host, routes []Use, hasShared bool) {
	var shared, named []Use
	for _, u := range routes {
		diverts := func(h HostStatus) bool {
			return h.Probe == string(problem.NetRoute) && (h.Subnet.Overlaps(u.Prefix) || h.Block().Overlaps(u.Prefix))
		}
		block := slices.IndexFunc(r.Hosts, func(h HostStatus) bool { return h.Block().Overlaps(u.Prefix) })
		switch {
		case slices.ContainsFunc(r.Hosts, diverts): // the probe of that host has reported it
		case u.Prefix.Overlaps(self.Named.Range) && block >= 0:
			r.Notes = append(r.Notes, fmt.Sprintf("%s has no effect in %v, which the named networks of %s use; "+moveAction,
				u.What, r.Hosts[block].Block(), r.Hosts[block].Name))
		case len(Subtract(u.Prefix, self.Policy.AllowedRoutes)) == 0:
		case u.Prefix.Overlaps(self.Named.Range):
			named = append(named, u)
		case self.WireGuard != nil && u.Prefix.Overlaps(self.Network.Range) && u.Prefix.Bits() > self.Network.Range.Bits():
			shared = append(shared, u)
		}
	}
	if hasShared && len(shared) > 0 {
		cause, fix := describeBarred(shared)
		r.add(problem.NetRoute, cause, fix)
		shared = nil
	}
	if rest := append(shared, named...); len(rest) > 0 {
		cause, fix := describeBarred(rest)
		r.Notes = append(r.Notes, cause+"; "+fix)
	}
}

func describeBarred(routes []Use) (cause, fix string) {
	var names, prefixes []string
	for _, u := range routes {
		names, prefixes = append(names, u.What), append(prefixes, u.Prefix.String())
	}
	return "the containers' packets are dropped if they would take " + joinSome(names, ", ") + ", because those addresses are in a range of the container network",
		"to let them leave in clear text, use 'meshkv net run --allow-route " + strings.Join(prefixes[:min(len(prefixes), maxNamedHosts)], ",") + "'"
}

// noteCutOff describes the signs of outside machines whose addresses are in the hosts' blocks. It
// skips the routes, which checkRoutes reports. These are no problems, because anyone can send such a packet.
func (r *Report) noteCutOff(ctx context.Context, p Prober, self Host, routes []Use) {
	var signs []string
	dropped, err := p.DroppedSources(ctx)
	for _, block := range slices.SortedFunc(maps.Keys(dropped), netip.Prefix.Compare) {
		signs = append(signs, fmt.Sprintf("dropped packets from %v (%d)", block, dropped[block]))
	}
	uses, usesErr := p.Uses()
	for _, u := range uses {
		taken := slices.ContainsFunc(r.Hosts, func(h HostStatus) bool { return h.Block().Overlaps(u.Prefix) })
		container := slices.ContainsFunc(self.NamedSegments(), func(s Segment) bool { return s.Subnet.Overlaps(u.Prefix) })
		if taken && !container && !self.BlockHistory.explains(u) && !slices.Contains(routes, u) && !slices.Contains(signs, u.What) {
			signs = append(signs, u.What)
		}
	}
	if len(signs) > 0 {
		r.Notes = append(r.Notes, "this host is cut off from outside machines that have addresses of the named networks: "+joinSome(signs, ", ")+"; "+moveAction)
	}
	if err := errors.Join(err, usesErr); err != nil {
		r.Notes = append(r.Notes, "cannot check whether outside machines have addresses of the named networks: "+err.Error())
	}
}
