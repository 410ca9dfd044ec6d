package overlay

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// Names of the overlay's eventual keyspaces.
const (
	NodesKeyspace     = "nodes"
	EndpointsKeyspace = "endpoints"
)

// ErrBadRecord reports a stored record that is malformed. Agents count such records and
// otherwise ignore them.
var ErrBadRecord = vxlan.ErrBadRecord

// A Node is one host's record, stored under its name.
type Node struct {
	Name   string       `json:"-"`
	VTEP   netip.Addr   `json:"vtep"` // underlay address of the host's VXLAN tunnel endpoint
	MAC    MAC          `json:"mac"`  // MAC address of the VTEP and of the gateway
	VNI    int          `json:"vni"`
	Subnet netip.Prefix `json:"subnet"` // the leased /24, from which the host's containers get addresses
	Token  uint64       `json:"token"`  // fencing token of the lease
}

// Gateway returns the host's own overlay address, which is the first in its subnet.
// That address cannot move to another host.
func (n Node) Gateway() netip.Addr { return n.Subnet.Masked().Addr().Next() }

// lease returns the claim that the record asserts.
func (n Node) lease() Claim { return Claim{n.Subnet, n.Name, n.Token} }

// Encode returns the record's key and value.
func (n Node) Encode() (key string, value []byte, err error) {
	value, err = json.Marshal(n)
	return n.Name, value, err
}

// DecodeNode is the inverse of Node.Encode.
func DecodeNode(e client.Entry) (Node, error) {
	var n Node
	if err := json.Unmarshal(e.Value, &n); err != nil {
		return Node{}, fmt.Errorf("%w: node: %w", ErrBadRecord, err)
	}
	n.Name = e.Key
	ok := n.VTEP.Is4() && n.MAC.Unicast() && n.VNI > 0 && n.VNI < 1<<24 &&
		n.Subnet.Addr().Is4() && n.Subnet.Bits() <= 30 && n.Subnet == n.Subnet.Masked()
	if !ok {
		return Node{}, fmt.Errorf("%w: node", ErrBadRecord)
	}
	return n, nil
}

// An Endpoint is the record of one container's address on one host. Its key contains
// IP, MAC and host, so two records for the same IP or MAC can coexist, and deleting one
// leaves the other in effect (calico #9576).
type Endpoint struct {
	IP   netip.Addr `json:"-"`
	MAC  MAC        `json:"-"`
	Node string     `json:"-"` // name of the host that runs the container
	// Name is the container's name, for display only.
	Name string `json:"name"`
	// Token is the fencing token of the claim through which the host owns IP.
	Token uint64 `json:"token"`
	// Modified is when the record was written; it breaks ties. Not stored in
	// the value.
	Modified time.Time `json:"-"`
}

// Key returns the key under which p is stored: "IP/MAC/node".
func (p Endpoint) Key() string { return p.IP.String() + "/" + p.MAC.String() + "/" + p.Node }

// Encode returns the record's key and value.
func (p Endpoint) Encode() (key string, value []byte, err error) {
	value, err = json.Marshal(p)
	return p.Key(), value, err
}

// DecodeEndpoint is the inverse of Endpoint.Encode.
func DecodeEndpoint(e client.Entry) (Endpoint, error) {
	var p Endpoint
	if err := json.Unmarshal(e.Value, &p); err != nil {
		return Endpoint{}, fmt.Errorf("%w: endpoint: %w", ErrBadRecord, err)
	}
	part := strings.SplitN(e.Key, "/", 3)
	if len(part) != 3 || part[2] == "" {
		return Endpoint{}, fmt.Errorf("%w: endpoint key", ErrBadRecord)
	}
	ip, err := netip.ParseAddr(part[0])
	if err != nil || !ip.Is4() {
		return Endpoint{}, fmt.Errorf("%w: endpoint address", ErrBadRecord)
	}
	if err := p.MAC.UnmarshalText([]byte(part[1])); err != nil {
		return Endpoint{}, err
	}
	p.IP, p.Node, p.Modified = ip, part[2], e.Modified
	if !p.MAC.Unicast() || p.Key() != e.Key {
		return Endpoint{}, fmt.Errorf("%w: endpoint key", ErrBadRecord)
	}
	return p, nil
}
