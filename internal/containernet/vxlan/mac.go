package vxlan

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
)

// ErrBadRecord reports a stored record that is malformed.
var ErrBadRecord = errors.New("bad overlay record")

// A MAC is an Ethernet address.
type MAC [6]byte

// String formats m like 02:42:0a:63:01:02.
func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// MarshalText implements encoding.TextMarshaler, in the format of String.
func (m MAC) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText is the inverse of MarshalText.
func (m *MAC) UnmarshalText(text []byte) error {
	hw, err := net.ParseMAC(string(text))
	if err != nil || len(hw) != len(m) {
		return fmt.Errorf("%w: MAC", ErrBadRecord)
	}
	copy(m[:], hw)
	return nil
}

// DeriveMAC returns a stable MAC address for name, so that a reboot does not change it
// (flannel #533). The address is a hash of the name, marked as locally administered and
// unicast.
func DeriveMAC(name string) MAC {
	sum := sha256.Sum256([]byte(name))
	var m MAC
	copy(m[:], sum[:])
	m[0] = m[0]&^1 | 2
	return m
}

// Unicast reports whether m is a unicast address. It excludes the zero address, which
// VXLAN uses for flooding.
func (m MAC) Unicast() bool { return m[0]&1 == 0 && m != MAC{} }
