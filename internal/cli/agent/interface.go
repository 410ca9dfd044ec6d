package agent

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/usererr"
)

// errNoInterfaceAddr means that an interface has no usable address yet.
var errNoInterfaceAddr = errors.New("the network interface has no IP address")

// ResolveInterface replaces the host of addr, which is HOST:PORT or HOST, with an IP address if it
// names a network interface, and does not resolve as a host name. Otherwise it returns addr unchanged.
func ResolveInterface(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	hasPort := err == nil
	if !hasPort {
		host = addr
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return addr, nil
	}
	device, err := net.InterfaceByName(host)
	if err != nil || isHostName(host) {
		return addr, nil
	}
	addrs, err := device.Addrs()
	if err != nil {
		return addr, err
	}
	ip := preferredIP(addrs)
	switch {
	case ip == nil:
		return addr, errNoInterfaceAddr
	case hasPort:
		return net.JoinHostPort(ip.String(), port), nil
	}
	return ip.String(), nil
}

func isHostName(name string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err := net.DefaultResolver.LookupHost(ctx, name)
	return err == nil
}

// preferredIP returns the first IPv4 address of an interface, or else its first IPv6 address, or
// nil. It skips link-local addresses.
func preferredIP(addrs []net.Addr) (ip net.IP) {
	for _, addr := range addrs {
		switch n, ok := addr.(*net.IPNet); {
		case !ok || n.IP.IsLinkLocalUnicast():
		case n.IP.To4() != nil:
			return n.IP
		case ip == nil:
			ip = n.IP
		}
	}
	return ip
}

// An addressSetting is a setting that holds comma-separated addresses of this machine.
type addressSetting struct {
	name  string
	value *string
}

func (s *Settings) listenAddrs() []addressSetting {
	return []addressSetting{
		{"bind", &s.Bind}, {"http", &s.HTTP}, {"etcd", &s.Etcd.Addr}, {"redis", &s.Redis.Addr},
		{"consul", &s.Consul.Addr}, {"consul-plain", &s.ConsulPlain}, {"dns", &s.DNS.Addr},
	}
}

// resolveInterfaces applies ResolveInterface to all addresses of this machine in s.
func (s *Settings) resolveInterfaces() (err error) {
	for _, setting := range append(s.listenAddrs(), addressSetting{"advertise", &s.Advertise}) {
		addrs := splitAddrs(*setting.value)
		for i := range addrs {
			if addrs[i], err = ResolveInterface(addrs[i]); err != nil {
				return usererr.Advised(usererr.Usagef("--%s %s: %w; bring the interface up, or name another", setting.name, addrs[i], err))
			}
		}
		*setting.value = strings.Join(addrs, ",")
	}
	return nil
}
