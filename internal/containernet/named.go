package containernet

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// The named networks share a second range. It has one block for each subnet of the first
// range, and the owner of a subnet owns the block at the same position. A host divides its
// block into slots by itself, so a new network needs no agreement.
const (
	blockBits = 21
	slotBits  = 26
	// MaxNamed is the number of named networks that fit on a host.
	MaxNamed = 1 << (slotBits - blockBits)
	// minNamedRangeBits limits the second range to 1,024 blocks.
	minNamedRangeBits = 11
	// maxEpoch keeps an announced epoch from overflowing that of another host.
	maxEpoch = 1 << 53

	// NamedBridgePrefix starts the name of the bridge of every named network.
	NamedBridgePrefix = "meshkv_"
)

// Named is one host's part of the named networks.
//
// A packet passes between two slots only if each of the two hosts believes that the other slot
// has the same network as its own. Both beliefs may be outdated, and both hosts may have reused
// their slots since. A host therefore counts its bindings in Epoch, which is a Lamport clock, and
// connects a binding only to hosts that have announced an Epoch of at least the binding's Since.
// If a packet crossed, each host's Since would have to exceed the other's.
type Named struct {
	Range    netip.Prefix `json:"range,omitzero"` // zero without Networks
	Epoch    uint64       `json:"epoch"`
	Networks []Binding    `json:"networks,omitempty"` // never modified
}

// A Binding assigns a slot of the host's block to a named network.
type Binding struct {
	Name  string `json:"name"`
	Slot  int    `json:"slot"`
	Since uint64 `json:"since"`           // the host's Epoch when it made the binding
	Ready bool   `json:"ready,omitempty"` // the runtime has the network
}

func (n Named) find(name string) (Binding, bool) {
	i := slices.IndexFunc(n.Networks, func(b Binding) bool { return b.Name == name })
	if i < 0 {
		return Binding{}, false
	}
	return n.Networks[i], true
}

// bind gives the network the lowest free slot, and reports whether there was one.
func (n *Named) bind(name string) bool {
	for slot := range MaxNamed {
		if !slices.ContainsFunc(n.Networks, func(b Binding) bool { return b.Slot == slot }) {
			n.Epoch++
			n.Networks = append(slices.Clip(n.Networks), Binding{Name: name, Slot: slot, Since: n.Epoch})
			return true
		}
	}
	return false
}

func (n *Named) unbind(name string) {
	if n.Networks = slices.DeleteFunc(slices.Clone(n.Networks), func(b Binding) bool { return b.Name == name }); len(n.Networks) == 0 {
		*n = Named{Epoch: n.Epoch}
	}
}

func (n *Named) setReady(name string, ready bool) {
	n.Networks = slices.Clone(n.Networks)
	for i, b := range n.Networks {
		if b.Name == name {
			n.Networks[i].Ready = ready
		}
	}
}

// catchUp raises the epoch to that of the other hosts, so that their newest bindings accept this host.
func (n *Named) catchUp(others []Host) {
	for _, h := range others {
		if len(n.Networks) > 0 {
			n.Epoch = max(n.Epoch, h.Named.Epoch)
		}
	}
}

// bindAll binds the networks that h lacks, and returns why it cannot have some of them. The range
// of the host's first network must pass checkRange.
func (h *Host) bindAll(definitions []Definition, checkRange func(netip.Prefix) error) (failed map[string]error) {
	failed = map[string]error{}
	for _, d := range definitions {
		if len(h.Named.Networks) == 0 {
			if err := h.checkBlock(d.Range); err != nil {
				failed[d.Name] = err
				continue
			}
			if err := checkRange(d.Range); err != nil {
				failed[d.Name] = err
				continue
			}
			h.Named.Range = d.Range
		}
		if d.Range != h.Named.Range {
			failed[d.Name] = fmt.Errorf("it has the range %v, but this host's named networks use %v; remove the networks of one range, and create them again", d.Range, h.Named.Range)
		} else if _, bound := h.Named.find(d.Name); !bound && !h.Named.bind(d.Name) {
			failed[d.Name] = fmt.Errorf("this host already has %d named networks; remove one with 'meshkv net rm'", MaxNamed)
		}
	}
	h.restrict(definitions)
	return failed
}

// restrict marks the bound networks that are defined as internal. Only unbind removes the mark,
// so that running containers stay restricted if the network is removed and created again.
func (h *Host) restrict(definitions []Definition) {
	for _, d := range definitions {
		if _, bound := h.Named.find(d.Name); bound && d.Internal && !slices.Contains(h.Policy.Internal, d.Name) {
			h.Policy.Internal = append(slices.Clip(h.Policy.Internal), d.Name)
		}
	}
}

func (h *Host) unbind(name string) {
	h.BlockHistory = BlockHistory{Former: h.Block(), Removed: time.Now()}
	h.Named.unbind(name)
	h.Policy.Internal = slices.DeleteFunc(slices.Clone(h.Policy.Internal), func(n string) bool { return n == name })
}

// validNamed reports whether h.Named describes distinct slots of a block that h owns.
func (h Host) validNamed() bool {
	n := h.Named
	if len(n.Networks) == 0 {
		return !n.Range.IsValid() && n.Epoch < maxEpoch
	}
	slots := map[int]bool{}
	for _, b := range n.Networks {
		if slots[b.Slot] || b.Slot < 0 || b.Slot >= MaxNamed || CheckName(b.Name) != nil {
			return false
		}
		slots[b.Slot] = true
	}
	return n.Epoch < maxEpoch && h.checkBlock(n.Range) == nil
}

// checkBlock returns an error unless r is a usable second range with a block for h.
func (h Host) checkBlock(r netip.Prefix) error {
	if err := h.Network.checkNamedRange(r); err != nil {
		return err
	}
	if blocks := 1 << (blockBits - r.Bits()); h.index() >= blocks {
		return fmt.Errorf("only the hosts with the first %d subnets of %v can have named networks", blocks, h.Network.Range)
	}
	return nil
}

// Block returns the addresses of all named networks on h. It is invalid if h has none.
func (h Host) Block() netip.Prefix {
	if !h.Named.Range.IsValid() {
		return netip.Prefix{}
	}
	return h.blockIn(h.Named.Range)
}

// blockIn returns the block that h has if the named networks use the range r.
func (h Host) blockIn(r netip.Prefix) netip.Prefix {
	return prefixAt(firstOf(r)+uint64(h.index())<<(32-blockBits), blockBits)
}

// Unallocated returns the parts of the second range in which h knows of no host's block. The host's
// own traffic may use them. Like NamedSegments, it needs a record that knows its peers.
func (h Host) Unallocated() []netip.Prefix {
	if !h.Named.Range.IsValid() {
		return nil
	}
	blocks := []netip.Prefix{h.Block()}
	for _, peer := range peersOf(h, h.admitted) {
		blocks = append(blocks, peer.Block())
	}
	return Subtract(h.Named.Range, blocks)
}

// Blocks returns the rest of the second range: the blocks of all hosts, with adjacent ones merged.
func (h Host) Blocks() []netip.Prefix {
	if !h.Named.Range.IsValid() {
		return nil
	}
	return Subtract(h.Named.Range, h.Unallocated())
}

func (h Host) subnetOf(b Binding) netip.Prefix {
	return prefixAt(firstOf(h.Block())+uint64(b.Slot)<<(32-slotBits), slotBits)
}

// namedRangeBits returns the prefix length of the second range. Because it is fixed, two such
// ranges are equal or disjoint, and hosts that disagree on the range still share no address.
func (n Network) namedRangeBits() int {
	return max(minNamedRangeBits, blockBits-(n.SubnetBits-n.Range.Bits()))
}

// privateRanges are those of RFC 1918 and RFC 6598.
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("100.64.0.0/10"),
}

func (n Network) checkNamedRange(r netip.Prefix) error {
	private := slices.ContainsFunc(privateRanges, func(p netip.Prefix) bool { return p.Bits() <= r.Bits() && p.Contains(r.Addr()) })
	if !private || r != r.Masked() || r.Bits() != n.namedRangeBits() {
		return fmt.Errorf("%w: the named networks need a private /%d, such as %v, and not %v", client.ErrBadRequest, n.namedRangeBits(), n.defaultNamedRange(), r)
	}
	if r.Overlaps(n.Range) {
		return fmt.Errorf("%w: the range %v overlaps %v, which the shared network uses", client.ErrBadRequest, r, n.Range)
	}
	return nil
}

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,31}$`)

// reservedNames are the shared network, and the built-in networks and modes of the engines.
var reservedNames = []string{NetworkName, "bridge", "container", "default", "host", "none", "ns", "pasta", "podman", "private", "slirp4netns"}

// CheckName returns an error that matches client.ErrBadRequest unless a named network can have that name.
func CheckName(name string) error {
	switch {
	case !validName.MatchString(name):
		return fmt.Errorf("%w: %.40q is not a network name; use up to 32 lower-case letters, digits, hyphens and underscores, and start with a letter or digit", client.ErrBadRequest, name)
	case slices.Contains(reservedNames, name):
		return fmt.Errorf("%w: the name %s is reserved, like %s", client.ErrBadRequest, name, strings.Join(slices.DeleteFunc(slices.Clone(reservedNames), func(s string) bool { return s == name }), ", "))
	}
	return nil
}

// A Segment is one host's part of a network: a bridge and its subnet.
type Segment struct {
	Name   string // of the runtime's network
	Bridge string
	Subnet netip.Prefix

	// The remaining fields apply only to named networks.

	Internal bool // see Policy
	Slot     int
	Peers    []netip.Prefix // the network's subnets on the other hosts, sorted
}

// Shared reports whether s belongs to the shared network.
func (s Segment) Shared() bool { return s.Name == NetworkName }

// Gateway returns the address of the bridge.
func (s Segment) Gateway() netip.Addr { return s.Subnet.Addr().Next() }

// SharedSegment returns the host's part of the shared network.
func (h Host) SharedSegment() Segment {
	return Segment{Name: NetworkName, Bridge: BridgeName, Subnet: h.Subnet}
}

// Segments returns the host's part of the shared network, followed by NamedSegments.
func (h Host) Segments() []Segment { return append([]Segment{h.SharedSegment()}, h.NamedSegments()...) }

// NamedSegments returns the host's part of each named network. Only the daemon's own record, and
// the result of [StoredHost], know their peers.
func (h Host) NamedSegments() (segments []Segment) {
	var peers []Host
	taken := map[netip.Prefix]bool{h.Subnet: true}
	for _, p := range peersOf(h, h.admitted) { // in order of precedence
		if !taken[p.Subnet] && p.Named.Range == h.Named.Range {
			peers = append(peers, p)
		}
		taken[p.Subnet] = true
	}
	for _, b := range h.Named.Networks {
		hash := sha256.Sum256([]byte(b.Name)) // a bridge that outlives its binding must not become that of another network
		s := Segment{Name: b.Name, Bridge: fmt.Sprintf("%s%x", NamedBridgePrefix, hash[:4]), Subnet: h.subnetOf(b), Slot: b.Slot}
		s.Internal = slices.Contains(h.Policy.Internal, b.Name)
		for _, p := range peers {
			if theirs, ok := p.Named.find(b.Name); ok && p.Named.Epoch >= b.Since {
				s.Peers = append(s.Peers, p.subnetOf(theirs))
			}
		}
		slices.SortFunc(s.Peers, netip.Prefix.Compare)
		segments = append(segments, s)
	}
	return segments
}
