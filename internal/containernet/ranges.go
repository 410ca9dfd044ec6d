package containernet

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A Use is a set of addresses that a host needs for something other than the container network.
type Use struct {
	Prefix netip.Prefix `json:"prefix"`
	What   string       `json:"what"` // such as "the name server 10.50.3.7"
	// Firm means that the whole second range must avoid the addresses, and not only its allocated
	// blocks. That applies to members, the routes of the main table, and the connections of containers.
	Firm bool `json:"firm,omitempty"`
	// Closed marks a connection that may have ended.
	Closed bool `json:"-"`
}

// maxUses bounds the uses that one host reports.
const maxUses = 256

// summarize returns at most maxUses uses that cover the given ones, as far as they overlap the ranges.
func summarize(uses []Use, ranges []netip.Prefix) []Use {
	uses = slices.DeleteFunc(slices.Clone(uses), func(u Use) bool { return !slices.ContainsFunc(ranges, u.Prefix.Overlaps) })
	for bits := blockBits; ; bits-- {
		var wider []Use
		seen := map[Use]bool{}
		for _, u := range uses {
			u.Prefix = netip.PrefixFrom(u.Prefix.Addr(), min(bits, u.Prefix.Bits())).Masked()
			if key := (Use{Prefix: u.Prefix, Firm: u.Firm}); !seen[key] {
				seen[key] = true
				wider = append(wider, u)
			}
		}
		if len(wider) <= maxUses {
			return wider
		}
	}
}

// useIn returns the first use that overlaps p.
func useIn(p netip.Prefix, uses []Use) (Use, bool) {
	i := slices.IndexFunc(uses, func(u Use) bool { return u.Prefix.Overlaps(p) })
	if i < 0 {
		return Use{}, false
	}
	return uses[i], true
}

// relax returns the uses with those in AllowedRoutes no longer firm: the host accepts a range around them.
func (p Policy) relax(uses []Use) []Use {
	uses = slices.Clone(uses)
	for i, u := range uses {
		if u.Firm && slices.ContainsFunc(p.AllowedRoutes, u.Prefix.Overlaps) && len(Subtract(u.Prefix, p.AllowedRoutes)) == 0 {
			uses[i].Firm = false
		}
	}
	return uses
}

// memberUses returns the addresses of the members and of the tunnels. A host that reaches one through
// its default gateway has no overlapping route, and once it is cut off, it may not learn of a removal.
func memberUses(members []client.Member, hosts []Host) (uses []Use) {
	add := func(addr netip.Addr, name string) {
		uses = append(uses, Use{Prefix: netip.PrefixFrom(addr, addr.BitLen()), What: fmt.Sprintf("%v, the address of %s", addr, name), Firm: true})
	}
	for _, m := range members {
		if addr, err := netip.ParseAddrPort(m.Addr); err == nil && m.Status != client.MemberLeft {
			add(addr.Addr(), m.Name)
		}
	}
	for _, h := range hosts {
		for _, addr := range append(h.localAddrs(), h.Underlay) {
			add(addr, h.Name)
		}
	}
	return uses
}

// candidateStarts are where neither the common engines nor Kubernetes have their defaults.
var candidateStarts = [][4]byte{{10, 48}, {10, 64}, {10, 56}, {10, 72}, {10, 112}, {10, 176}, {10, 208}, {10, 232}, {100, 64}, {100, 80}, {100, 112}}

// candidateRanges returns the second ranges to choose from, in order of preference.
func (n Network) candidateRanges() (ranges []netip.Prefix) {
	for _, start := range candidateStarts {
		r := netip.PrefixFrom(netip.AddrFrom4(start), n.namedRangeBits()).Masked()
		if !r.Overlaps(n.Range) && !slices.Contains(ranges, r) {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

func (n Network) defaultNamedRange() netip.Prefix { return n.candidateRanges()[0] }

// chooseRange returns the first candidate that nothing uses, or else the first whose uses the hosts' blocks avoid.
func chooseRange(candidates []netip.Prefix, hosts []Host, uses []Use) (netip.Prefix, error) {
	for _, r := range candidates {
		if _, used := useIn(r, uses); !used {
			return r, nil
		}
	}
	takesAll := slices.ContainsFunc(hosts, func(h Host) bool { return h.Level < protocol.NetSurveys }) // version 0.5 routes the whole range
	firm := slices.DeleteFunc(slices.Clone(uses), func(u Use) bool { return !u.Firm && !takesAll })
	var first error
	for _, r := range candidates {
		err := checkBlocks(r, hosts, uses)
		if u, used := useIn(r, firm); used {
			err = rangeConflict(r, u)
		}
		if err == nil {
			return r, nil
		}
		first = cmp.Or(first, err)
	}
	return netip.Prefix{}, first
}

// checkBlocks returns an error if a use overlaps the block that one of the hosts would have in r.
func checkBlocks(r netip.Prefix, hosts []Host, uses []Use) error {
	for _, h := range hosts {
		if u, used := useIn(h.blockIn(r), uses); used && r.Overlaps(h.blockIn(r)) {
			return rangeConflict(r, u)
		}
	}
	return nil
}

// checkOwnUses decides whether h can join named networks that already have the range r.
func (h Host) checkOwnUses(r netip.Prefix, hosts []Host, uses []Use) error {
	for _, u := range h.Policy.relax(uses) {
		if u.Firm && u.Prefix.Overlaps(r) {
			return fmt.Errorf("%w, or pass --allow-route %v to 'meshkv net run' on this host", rangeConflict(r, u), u.Prefix)
		}
	}
	return checkBlocks(r, hosts, avoidable(r, uses))
}

// avoidable omits the routes around the whole range r, such as a VPN's 10.0.0.0/8, which no block can avoid. "net status" names them.
func avoidable(r netip.Prefix, uses []Use) []Use {
	return slices.DeleteFunc(slices.Clone(uses), func(u Use) bool { return u.Prefix.Bits() < r.Bits() })
}

func rangeConflict(r netip.Prefix, u Use) error {
	return fmt.Errorf("%w: the range %v overlaps %s; choose another range with 'meshkv net create NAME --range', after removing any named networks", client.ErrConflict, r, u.What)
}

// rangeInUse returns the range of the existing named networks. It is invalid if there are none.
func rangeInUse(hosts []Host, definitions []Definition) (r netip.Prefix) {
	for _, d := range definitions {
		r = cmp.Or(r, d.Range)
	}
	for _, h := range hosts {
		r = cmp.Or(r, h.Named.Range)
	}
	return r
}
