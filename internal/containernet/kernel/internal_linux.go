package kernel

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// egressPriority identifies the XFRM policies of the internal networks.
const egressPriority = 7950

// An egressBlock is an XFRM policy that keeps the host from forwarding packets, unless they have publishedMark.
//
// Like a routing rule, it survives a reload of the firewall. But a strict reverse path filter would apply a routing
// rule to the clients of published ports too: it checks a request by routing a reply, which lacks the mark.
type egressBlock struct{ from, to netip.Prefix }

func (b egressBlock) netlink() *netlink.XfrmPolicy {
	return &netlink.XfrmPolicy{
		Src: vxlan.IPNet(b.from), Dst: vxlan.IPNet(b.to), Mark: &netlink.XfrmMark{Mask: publishedMark},
		Dir: netlink.XFRM_DIR_FWD, Action: netlink.XFRM_POLICY_BLOCK, Priority: egressPriority,
	}
}

// egressBlocks confines the internal networks of h to the allocated blocks, in which the routing rules apply.
func egressBlocks(h containernet.Host) (blocks []egressBlock) {
	for _, s := range h.NamedSegments() {
		if !s.Internal {
			continue
		}
		for _, outside := range containernet.Subtract(netip.PrefixFrom(netip.IPv4Unspecified(), 0), h.Blocks()) {
			blocks = append(blocks, egressBlock{s.Subnet, outside})
		}
	}
	return blocks
}

// CloseInternal implements containernet.Bridge.
func (linux) CloseInternal(h containernet.Host) (changed bool, err error) {
	return installEgressBlocks(egressBlocks(h))
}

// CheckInternal implements containernet.Bridge.
func (linux) CheckInternal() error {
	_, err := listXFRMPolicies()
	return err
}

func listXFRMPolicies() ([]netlink.XfrmPolicy, error) {
	policies, err := dump(func() ([]netlink.XfrmPolicy, error) { return netlink.XfrmPolicyList(unix.AF_INET) })
	if err != nil {
		return nil, fmt.Errorf("list XFRM policies: %w; load the module xfrm_user", err)
	}
	return policies, nil
}

// installEgressBlocks adds the missing blocks, and deletes the obsolete ones.
func installEgressBlocks(want []egressBlock) (changed bool, err error) {
	policies, err := listXFRMPolicies()
	if unavailable(err) && len(want) == 0 {
		return false, nil
	} else if err != nil {
		return false, err
	}
	var have []egressBlock
	for _, p := range policies {
		if p.Priority == egressPriority && p.Action == netlink.XFRM_POLICY_BLOCK && p.Mark != nil && p.Mark.Mask == publishedMark {
			have = append(have, egressBlock{vxlan.Prefix(p.Src), vxlan.Prefix(p.Dst)})
		}
	}
	for _, b := range without(want, have) {
		changed, err = true, errors.Join(err, netlink.XfrmPolicyUpdate(b.netlink()))
	}
	for _, b := range without(have, want) {
		changed, err = true, errors.Join(err, netlink.XfrmPolicyDel(b.netlink()))
	}
	return changed, err
}
