package remote

import (
	"net"
	"net/netip"
	"net/url"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// Default ports, used when an address has none.
const (
	MeshPort = "7950"
	APIPort  = "7951"
)

// UnixScheme is the prefix of an API address that names a Unix socket.
const UnixScheme = "unix://"

// WithPort appends port to a host name or IP address that has none. It returns anything
// else unchanged.
func WithPort(addr, port string) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		// The address has a port. Check this first, because for "[fe80::1%eth0]:7950",
		// ParseAddr would take "eth0]:7950" as the IPv6 zone.
		return addr
	}
	host := strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")
	if _, err := netip.ParseAddr(host); err == nil || host != "" && !strings.Contains(addr, ":") {
		return net.JoinHostPort(host, port)
	}
	return addr
}

// ParseAddrs parses a comma-separated list of API addresses with [ParseAddr].
func ParseAddrs(addrs string) (hosts []string, err error) {
	for addr := range strings.SplitSeq(addrs, ",") {
		host, err := ParseAddr(strings.TrimSpace(addr))
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, host)
	}
	return hosts, nil
}

// ParseAddr normalizes an API address for client.Dial. The result is host:port,
// https://host:port or unix:///path.
func ParseAddr(addr string) (string, error) {
	wrong := usererr.Usagef("--addr %q is not an API address: use http://HOST:PORT, https://HOST:PORT or unix:///PATH", display.Printable(addr))
	if path, ok := strings.CutPrefix(addr, UnixScheme); ok {
		if !strings.HasPrefix(path, "/") {
			return "", wrong
		}
		return addr, nil
	}
	host, secure := WithPort(addr, APIPort), ""
	if strings.Contains(addr, "://") {
		u, err := url.Parse(addr)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
			return "", wrong
		}
		if host = u.Host; u.Scheme == "https" {
			host, secure = WithPort(u.Host, APIPort), "https://"
		}
	}
	if _, port, err := net.SplitHostPort(host); err != nil || port == "" {
		return "", wrong
	}
	return secure + host, nil
}

// memberAPI returns the address at which to dial a member's API, or "" if the member
// advertises none. If the API listens on all interfaces, it uses the host of the
// member's mesh address.
func memberAPI(m client.Member) string {
	host, port, err := net.SplitHostPort(m.APIAddr)
	if err != nil || port == "0" {
		return ""
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		if host, _, err = net.SplitHostPort(m.Addr); err != nil {
			return ""
		}
	}
	return net.JoinHostPort(host, port)
}
