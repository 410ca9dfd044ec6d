package peers

import (
	"cmp"
	"net"
	"net/netip"
	"strings"
	"time"
)

// Default ports.
const (
	MeshPort = "7950" // node-to-node traffic, TCP and UDP
	APIPort  = "7951" // HTTP and the native client protocol
)

// DialTimeout is the limit for callers of the mesh's dials. It exceeds the mesh's own limits, which
// are short for a direct path, and longer for a detour through a relay or gateway.
const DialTimeout = 30 * time.Second

// WithPort appends port to host, unless host already has a port.
func WithPort(host, port string) string {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), port)
}

// IPWithPort appends port to addr if addr is a bare IP address, and otherwise returns
// addr unchanged. It adds no port to a bare host name, because that is often a typo,
// which validation should reject.
func IPWithPort(addr, port string) string {
	if _, err := netip.ParseAddr(addr); err != nil {
		return addr
	}
	return WithPort(addr, port)
}

// Port returns the port of a mesh address, or MeshPort if it has none.
func Port(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return cmp.Or(port, MeshPort)
}
