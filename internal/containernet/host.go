package containernet

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/services/subnets"
	"github.com/meshkv/meshkv/trust"
)

const hostPrefix = subnets.HostPrefix

// The range of a container's MTU.
const (
	MinMTU = 576
	MaxMTU = 65535 - vxlan.Overhead
)

// A Host is the record with which a host announces its subnet. Only that host writes
// it. The record is not ephemeral, because containers keep running while their host's
// agent is down.
type Host struct {
	Name     string       `json:"name"` // name of the host's node
	Network  Network      `json:"network"`
	Subnet   netip.Prefix `json:"subnet"`
	Token    uint64       `json:"token"`    // allocation token of Subnet
	Underlay netip.Addr   `json:"underlay"` // address at which other hosts reach the tunnel
	MTU      int          `json:"mtu"`      // of the tunnel and the containers
	Runtime  string       `json:"runtime"`
	Problems []string     `json:"problems,omitempty"` // what the host's daemon currently fails to do

	// Version 0.3 lacks the remaining fields.

	Local       netip.Prefix      `json:"local,omitzero"`       // address of Interface; not Underlay if NAT maps that to it
	Interface   string            `json:"interface,omitempty"`  // the interface that carries the tunnel
	Level       int               `json:"level,omitempty"`      // protocol level that both the daemon and its agent support
	WireGuard   *WireGuardInfo    `json:"wireguard,omitempty"`  // nil with VXLAN; never modified
	Attestation trust.Attestation `json:"attestation,omitzero"` // of the statement, with WireGuard in a secured cluster
	Removed     bool              `json:"removed,omitempty"`    // force-leave could not free the subnet; set by subnets.Release
	AnySource   bool              `json:"any_source,omitempty"` // the host accepts VXLAN from addresses that no host announces

	// Version 0.4 lacks the remaining fields.

	Reach              Reach  `json:"reach,omitzero"`
	Named              Named  `json:"named,omitzero"`
	ExtensionSignature []byte `json:"extension_signature,omitempty"` // of the extension, with the certificate of Attestation

	// Names is missing in version 0.5. It is never modified. It is not signed, because it can only withhold DNS answers.
	Names NetworkNames `json:"names,omitempty"`
	// Swarm is missing in version 0.5, and is not signed either.
	Swarm SwarmInfo `json:"swarm,omitzero"`

	// These are not announced, and State stores only BlockHistory and Policy.

	BlockHistory BlockHistory `json:"-"`
	Policy       Policy       `json:"-"`
	Containers   []Container  `json:"-"` // for Bridge.Attachments and Bridge.AddRoutes
	Quarantined  []netip.Addr `json:"-"` // accept no connections from other hosts; see quarantine

	// LeadsOutside reports whether an address on one of the engine's own networks can reach the outside. If
	// it is nil, Bridge.Attachments does not check for Attachment.WrongExit.
	LeadsOutside func(netip.Addr) bool `json:"-"`

	bindsPort53 bool   // see Bridge.AllowsOnlyPort53
	admitted    []Host // the hosts that the roster admits; never modified
}

// WireGuardInfo is the part of a record that only WireGuard needs.
type WireGuardInfo struct {
	Key   wireguard.Key `json:"key"` // public
	Port  int           `json:"port"`
	Links []int         `json:"links,omitempty"` // the index in the range of each subnet that the host reaches without a relay
}

// statement returns a hash of the fields that the host signs. Other versions verify it, so
// it must never change. h.WireGuard must not be nil.
func (h Host) statement() string {
	w := h.WireGuard
	return fmt.Sprintf("meshkv net host 1 %x", sha256.Sum256(fmt.Appendf(nil, "%q %v %v %d %v %v %x %d %v",
		h.Name, h.Network.Range, h.Subnet, h.Token, h.Underlay, h.Local, w.Key[:], w.Port, w.Links)))
}

// extension is like statement, for the fields that version 0.4 lacks. It is empty if h has none of them.
func (h Host) extension() string {
	fields, _ := json.Marshal(struct { // cannot fail for these types
		Named Named `json:"named,omitzero"`
		Reach Reach `json:"reach,omitzero"`
	}{h.Named, h.Reach})
	if string(fields) == "{}" {
		return ""
	}
	return fmt.Sprintf("meshkv net host 2 %x", sha256.Sum256(append([]byte(h.statement()), fields...)))
}

func (h Host) tunnel() Tunnel {
	if h.WireGuard == nil {
		return Tunnel{Kind: VXLAN}
	}
	return Tunnel{WireGuard, h.WireGuard.Port}
}

// Device returns the name of the host's tunnel device.
func (h Host) Device() string {
	if h.WireGuard == nil {
		return TunnelName
	}
	return WireGuardName
}

// index returns the position of the host's subnet in the range.
func (h Host) index() int {
	return int((firstOf(h.Subnet) - firstOf(h.Network.Range)) / h.Network.subnetSize())
}

// LocalAddr returns the address from which the host sends through the underlay.
func (h Host) LocalAddr() netip.Addr { return cmp.Or(h.Local.Addr(), h.Underlay) }

// TunnelAddr returns the address of the host's tunnel device, the first of its subnet.
func (h Host) TunnelAddr() netip.Addr { return h.Subnet.Addr() }

// Gateway returns the address of the host's bridge, which also serves DNS.
func (h Host) Gateway() netip.Addr { return h.Subnet.Addr().Next() }

// ResolverPort returns the port of the gateway on which the host's resolver listens.
func (h Host) ResolverPort() uint16 {
	if h.bindsPort53 {
		return 53
	}
	return DNSPort
}

// MAC returns the MAC address of the host's VXLAN device.
func (h Host) MAC() vxlan.MAC { return vxlan.DeriveMAC(h.Name) }

// valid reports whether h describes a usable subnet of a usable network.
func (h Host) valid() bool {
	addressed := h.Underlay.Is4() && h.LocalAddr().Is4() || h.Underlay.IsValid() && h.WireGuard != nil
	return h.Name != "" && h.Network.Validate() == nil && addressed && h.tunnel().Validate() == nil &&
		h.MTU >= MinMTU && h.MTU <= MaxMTU &&
		h.Subnet == h.Subnet.Masked() && h.Subnet.Bits() == h.Network.SubnetBits && h.Network.Range.Contains(h.Subnet.Addr()) && h.validNamed()
}

// decodeHost decodes a record, and reports whether it is valid.
func decodeHost(e client.Entry) (h Host, ok bool) {
	err := json.Unmarshal(e.Value, &h)
	return h, err == nil && e.Key == hostPrefix+h.Name && h.valid()
}

// Hosts returns the valid records, sorted by name. It needs no quorum, and does not
// create the keyspace.
func Hosts(ctx context.Context, c client.Cluster) ([]Host, error) {
	hosts, _, err := listRecords(ctx, c)
	return hosts, err
}

// listRecords is like Hosts, but also returns a key under hostPrefix that does not hold a
// valid record, if there is one.
func listRecords(ctx context.Context, c client.Cluster) (hosts []Host, foreign string, err error) {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return nil, "", fmt.Errorf("list hosts: %w", err)
	}
	for e, err := range ks.List(ctx, hostPrefix, nil) {
		if err != nil {
			return nil, "", fmt.Errorf("list hosts: %w", err)
		}
		if h, ok := decodeHost(e); ok {
			hosts = append(hosts, h)
		} else {
			foreign = e.Key
		}
	}
	return hosts, foreign, nil
}

// byPrecedence orders the host with the newer allocation first.
func byPrecedence(a, b Host) int {
	return cmp.Or(cmp.Compare(b.Token, a.Token), strings.Compare(a.Name, b.Name))
}

// Desired returns the tables with which self reaches the other hosts of its network.
// If several hosts announce one subnet, the newest allocation wins.
func Desired(self Host, hosts []Host) vxlan.Tables {
	all := append(slices.DeleteFunc(peersOf(self, hosts), func(h Host) bool { return !h.Underlay.Is4() }), self)
	slices.SortFunc(all, byPrecedence)
	targets := make([]vxlan.Target, len(all))
	for i, h := range all {
		targets[i] = vxlan.Target{Host: h.Name, VTEP: h.Underlay, IP: h.TunnelAddr(), MAC: h.MAC(), Subnet: h.Subnet}
		if h.MTU < self.MTU {
			targets[i].MTU = h.MTU
		}
	}
	tables, rejected := vxlan.Desired(self.Name, targets) // rejected hosts evict themselves
	for i, h := range all {
		if h.Name != self.Name && h.Block().IsValid() && h.Named.Range == self.Named.Range && !slices.Contains(rejected, targets[i]) {
			tables.Routes[vxlan.Route{Subnet: h.Block(), Via: h.TunnelAddr(), MTU: targets[i].MTU}] = true
		}
	}
	return tables
}

// peersOf returns the other hosts of self's network.
func peersOf(self Host, hosts []Host) []Host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool { return h.Name == self.Name || h.Network != self.Network })
}

// successor returns a host whose newer allocation supersedes that of self: another host
// with the same subnet, or a machine that took over the name with another subnet.
func successor(self Host, hosts []Host) (Host, bool) {
	for _, h := range hosts {
		sameName, sameSubnet := h.Name == self.Name, h.Subnet == self.Subnet
		if h.Network == self.Network && sameName != sameSubnet && byPrecedence(h, self) < 0 {
			return h, true
		}
	}
	return Host{}, false
}

// problemOf returns the problem that the host reports for a task, or "".
func (h Host) problemOf(task string) string {
	for _, p := range h.Problems {
		if text, ok := strings.CutPrefix(p, task+": "); ok {
			return text
		}
	}
	return ""
}

// AllowedRoutes returns Policy.AllowedRoutes without the subnets of the hosts, whose packets must stay in the tunnel.
func (h Host) AllowedRoutes() (allowed []netip.Prefix) {
	taken := []netip.Prefix{h.Subnet}
	for _, peer := range h.admitted {
		taken = append(taken, peer.Subnet)
	}
	for _, r := range h.Policy.AllowedRoutes {
		allowed = append(allowed, Subtract(r, taken)...)
	}
	return allowed
}
