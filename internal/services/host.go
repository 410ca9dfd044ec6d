package services

import (
	"fmt"
	"net/netip"
	"regexp"
	"sync"
)

// dnsNamePattern matches a host name. Its last label is not a number, so a mistyped IPv4
// address is no host name (RFC 1123, section 2.1).
var dnsNamePattern = sync.OnceValue(func() *regexp.Regexp { // large, and most agents never need it
	return regexp.MustCompile(`^([A-Za-z0-9_-]{1,63}\.)*([A-Za-z0-9_-]{0,62}[A-Za-z_-][0-9]{0,62})\.?$`)
})

// CheckHost returns an error if DNS cannot answer with the address of a service. The
// catalog accepts such an address, as Consul does, so the error is only a warning.
func CheckHost(address string) error {
	if _, err := netip.ParseAddr(address); err == nil || address == "" || len(address) <= 253 && dnsNamePattern().MatchString(address) {
		return nil
	}
	return fmt.Errorf("the address %.60q is neither an IP address nor a host name, so DNS omits this instance; register it again with the correct address", address)
}
