// Package wireguard connects the hosts of the container network through a WireGuard device.
//
// Every host tries to establish a link, which is a WireGuard session, with every other
// host, and announces the links that work. All hosts compute the same shortest paths from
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

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// Overhead is the number of bytes by which the tunnel's MTU is below that of the underlay.
// WireGuard over IPv4 adds 60; the customary 80 leave room for PPPoE.
const Overhead = 80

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
	Endpoints []netip.AddrPort // at least one, in order of preference
	SameLAN   bool             // the first endpoint is in the subnet of the local host's interface
	Links     []int            // sorted IDs of the hosts with which it has a link
}

// A Peer is the device's entry for another host.
type Peer struct {
	Key            Key
	Endpoint       netip.AddrPort // WireGuard replaces it with the source of each valid packet
	Subnets        []netip.Prefix // the device sends to them, and accepts packets from them, only through this peer
	Established    bool           // a handshake has completed since the entry was created
	Received, Sent int64          // bytes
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
	Changes []Change     // to apply in order
	Probes  []netip.Addr // to send an ICMP echo request to, after the changes
	Links   []int        // to announce
	Paths   map[int]int  // the ID of the next hop, for each host that has a path
}
