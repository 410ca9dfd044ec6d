// Package containernet implements "meshkv net", a container network across hosts.
//
// Each host owns one subnet of the network's range, and the container runtime assigns
// addresses within that subnet by itself. Hosts route to each other's subnets over
// a [Tunnel], which is VXLAN or WireGuard.
//
// A host allocates its subnet once, from a pool in a strong keyspace, and stores it on
// disk ([State]). It announces the subnet as a [Host] record in an eventual keyspace,
// from which every other host derives its routes. Only allocating and freeing a subnet
// therefore need a quorum. Neither the allocation nor the record expires: only [Leave]
// and subnets.Release delete them.
//
// If two hosts claim one subnet, the higher allocation token wins everywhere, and the
// other host stops with [ErrEvicted].
//
// Beside this shared network, a host has a bridge and a subnet for each named network, which it
// isolates from all others. A [Definition] in the eventual keyspace creates such a network, and
// each host announces the subnet that it has chosen for it ([Named]).
//
// [Run] is the daemon, and [Examine] diagnoses the network. They reach the machine
// through the interfaces [Kernel], [Runtime] and [Prober], which the packages kernel and
// engine implement.
package containernet

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services/subnets"
)

// The keyspaces of the network.
const (
	HostsKeyspace   = subnets.HostsKeyspace // eventual: one Host record per host
	SubnetsKeyspace = subnets.PoolKeyspace  // strong: the Network, and the pool of subnets
)

// Names of the objects that each host creates.
const (
	NetworkName   = "meshkv"    // the runtime's network
	BridgeName    = "meshkv0"   // the bridge that the runtime attaches containers to
	TunnelName    = "meshkv-vx" // the VXLAN device
	WireGuardName = "meshkv-wg" // the WireGuard device
)

// Defaults and limits of a [Network].
const (
	DefaultSubnetBits = 24
	DefaultVNI        = 42
	DefaultPort       = 4789

	maxSubnetBits = 29 // leaves five addresses for containers
	minRangeBits  = 8
)

// A Network holds the settings that all hosts share.
type Network struct {
	Range      netip.Prefix `json:"range"`
	SubnetBits int          `json:"subnet_bits"` // prefix length of each host's subnet
	VNI        int          `json:"vni"`         // VXLAN network identifier
	Port       int          `json:"port"`        // UDP port of VXLAN
}

// reservedRanges cannot hold container addresses.
var reservedRanges = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("127.0.0.0/8"),
	netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("224.0.0.0/3"),
}

// Validate returns an error that matches client.ErrBadRequest if n is unusable.
func (n Network) Validate() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", client.ErrBadRequest, fmt.Sprintf(format, args...))
	}
	switch r := n.Range; {
	case !r.IsValid() || !r.Addr().Is4():
		return invalid("the range %v is not IPv4; the container network does not support IPv6", r)
	case r != r.Masked():
		return invalid("the range %v has host bits set; use %v", r, r.Masked())
	case r.Bits() < minRangeBits:
		return invalid("the range %v is too large; use at most a /%d", r, minRangeBits)
	case n.SubnetBits > maxSubnetBits:
		return invalid("a /%d subnet is too small for containers; use at least a /%d", n.SubnetBits, maxSubnetBits)
	case n.SubnetBits <= r.Bits():
		return invalid("the range %v does not hold several /%d subnets; use a larger range or smaller subnets", r, n.SubnetBits)
	case n.VNI < 1 || n.VNI >= 1<<24:
		return invalid("the VNI must be between 1 and %d, not %d", 1<<24-1, n.VNI)
	case n.Port < 1 || n.Port > 65535:
		return invalid("the port must be between 1 and 65535, not %d", n.Port)
	}
	for _, reserved := range reservedRanges {
		if n.Range.Overlaps(reserved) {
			return invalid("the range %v overlaps the reserved addresses %v; use a private range such as 10.42.0.0/16", n.Range, reserved)
		}
	}
	return nil
}

// Capacity returns the number of subnets in the range.
func (n Network) Capacity() int { return 1 << (n.SubnetBits - n.Range.Bits()) }

// subnetSize returns the number of addresses in a subnet.
func (n Network) subnetSize() uint64 { return 1 << (32 - n.SubnetBits) }

// subnetAt returns the subnet that starts at the given integer of the pool.
func (n Network) subnetAt(first uint64) netip.Prefix { return prefixAt(first, n.SubnetBits) }

// prefixAt is the inverse of firstOf.
func prefixAt(first uint64, bits int) netip.Prefix {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], uint32(first))
	return netip.PrefixFrom(netip.AddrFrom4(b), bits)
}

// firstOf returns the first address of an IPv4 prefix as an integer of the pool.
func firstOf(p netip.Prefix) uint64 {
	b := p.Addr().As4()
	return uint64(binary.BigEndian.Uint32(b[:]))
}

// Subtract returns the fewest prefixes that cover the addresses of p outside the holes.
func Subtract(p netip.Prefix, holes []netip.Prefix) []netip.Prefix {
	holes = slices.DeleteFunc(slices.Clone(holes), func(hole netip.Prefix) bool { return !hole.Overlaps(p) })
	if len(holes) == 0 {
		return []netip.Prefix{p}
	} else if slices.ContainsFunc(holes, func(hole netip.Prefix) bool { return hole.Bits() <= p.Bits() }) {
		return nil
	}
	upper := p.Addr().As4()
	upper[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	return append(Subtract(netip.PrefixFrom(p.Addr(), p.Bits()+1), holes), Subtract(netip.PrefixFrom(netip.AddrFrom4(upper), p.Bits()+1), holes)...)
}
