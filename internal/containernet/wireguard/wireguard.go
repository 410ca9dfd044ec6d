// Package wireguard connects the hosts of the container network through a WireGuard device.
//
// Every host tries to establish a link, which is a WireGuard session, with every other
// host, and announces the links that work, with their measured cost. All hosts compute the same shortest paths from
// these announcements, as in a link-state routing protocol. A host on the path between
// two others is their relay: it decrypts their packets, and encrypts them again.
//
// [Router] makes all decisions, and performs no I/O. [Device] applies them to the kernel's
// WireGuard or, if the kernel has none, to a process that runs [Serve].
package wireguard

import (
	"encoding/base64"
	"errors"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// Overhead is the number of bytes by which the tunnel's MTU is below that of the underlay.
// WireGuard adds 80 over IPv6, and 60 over IPv4, which leaves room for PPPoE.
const Overhead = 80

// MinMTU is the smallest MTU of a route.
const MinMTU = 576

// ErrFrozen means that the process of a userspace device exists, but does not respond.
var ErrFrozen = errors.New("the process 'meshkv net wireguard' does not respond")

// A Key is a public or private Curve25519 key.
type Key [32]byte

// Public returns the public key of the private key k.
func (k Key) Public() Key { return Key(wgtypes.Key(k).PublicKey()) }

// MarshalText implements encoding.TextMarshaler, in the format of wg(8).
func (k Key) MarshalText() ([]byte, error) { return base64.StdEncoding.AppendEncode(nil, k[:]), nil }

// UnmarshalText is the inverse of MarshalText.
func (k *Key) UnmarshalText(text []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	if err != nil || len(b) != len(k) {
		return errors.New("not a WireGuard key")
	}
	*k = Key(b)
	return nil
}

// A Host is what a host has announced. No two hosts have the same ID, Key or Subnet.
type Host struct {
	ID        int
	Key       Key
	Subnet    netip.Prefix     // the host answers ICMP at its first address
	More      []netip.Prefix   // further addresses of the host, which are routed like Subnet
	Endpoints []netip.AddrPort // at least one, in order of preference
	Private   bool             // the first endpoint is a private address, which the local host may be able to reach
	Links     []int            // sorted IDs of the hosts with which it has a link
	MTU       int              // of its device

	Measures bool // the host announces the fields below
	Measured Measurements
	NoRelay  bool // it forwards no packets between other hosts
}

// A Measurement is what a host has found out about one of its links.
type Measurement struct {
	ID   int `json:"id"`             // of the peer
	Cost int `json:"cost,omitempty"` // the round trip in milliseconds, plus a penalty for loss
	MTU  int `json:"mtu,omitempty"`  // 0 if the link carries all that both devices do
	// Rivals are two endpoints that use the peer's key at the same time.
	Rivals []netip.AddrPort `json:"rivals,omitempty"`
}

// Measurements are sorted by ID, and omit the links about which there is nothing to say.
type Measurements []Measurement

// To returns the measurement of the link to the host id.
func (ms Measurements) To(id int) Measurement {
	if i, ok := slices.BinarySearchFunc(ms, id, func(m Measurement, id int) int { return m.ID - id }); ok {
		return ms[i]
	}
	return Measurement{}
}

// A Peer is the device's entry for another host.
type Peer struct {
	Key            Key
	Endpoint       netip.AddrPort // WireGuard replaces it with the source of each valid packet
	Subnets        []netip.Prefix // the device sends to them, and accepts packets from them, only through this peer
	Established    bool           // a handshake has completed since the entry was created
	Received, Sent int64          // bytes
	Replies        []Reply        // from addresses in Subnets, since the peers were last read
}

// A Probe is an ICMP echo request.
type Probe struct {
	To   netip.Addr
	Size int // of the IP packet
}

// A Reply is the answer to a [Probe].
type Reply struct {
	Probe
	Sent time.Time
	RTT  time.Duration
}

// A Change creates, modifies or removes a peer. Creating a peer starts a handshake.
type Change struct {
	Key      Key
	Remove   bool
	Endpoint netip.AddrPort // unchanged if zero
	Subnets  []netip.Prefix // are moved to this peer
	Replace  bool           // the peer loses its other subnets
}

// A Plan is the output of one [Router.Step].
type Plan struct {
	Changes  []Change             // to apply in order
	Probes   []Probe              // to send after the changes
	Links    []int                // to announce
	Measured Measurements         // to announce
	MTUs     map[netip.Prefix]int // of the routes that need a lower one than the device has
	Paths    map[int]int          // the ID of the next hop, for each host that has a path
}
