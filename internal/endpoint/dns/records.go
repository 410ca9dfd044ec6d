package dns

import (
	"encoding/hex"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
)

// maxAliases bounds the CNAME records that the server follows for one query.
const maxAliases = 8

// An endpoint identifies the data of an SRV record or an address record.
type endpoint struct {
	host string
	srv  bool
	port int
}

// addInstances adds the selected instances in random order, and reports whether there
// are any.
func (b *builder) addInstances(instances []client.ServiceInstance, selects func(*client.ServiceInstance) bool) bool {
	selected := make([]*client.ServiceInstance, 0, 16)
	for i := range instances {
		if selects(&instances[i]) {
			selected = append(selected, &instances[i])
		}
	}
	selected = b.mergeCopies(selected)
	var hostname string
	seen := map[endpoint]bool{} // instances can share an address
	limit := b.limit
	if b.maxAddresses > 0 && b.q.Qtype != dns.TypeSRV {
		limit = b.aliases + min(limit, b.maxAddresses)
	}
	for n := 0; n < len(selected) && len(b.r.Answer) < limit; n++ {
		pick := n + rand.IntN(len(selected)-n)
		i := selected[pick]
		selected[pick] = selected[n]
		host := i.Host()
		ip, err := netip.ParseAddr(host)
		if err != nil && b.meansOwnNode(i) {
			host = i.Node.Address
			ip, err = netip.ParseAddr(host)
		}
		switch {
		case err != nil && !b.canAlias(host):
			// The registration logged a warning. The other instances are not affected.
		case b.q.Qtype == dns.TypeSRV:
			b.addSRV(i, host, ip.Unmap(), seen)
		case err != nil:
			hostname = host
		case !seen[endpoint{host: host}]:
			seen[endpoint{host: host}] = true
			b.addAddress(ip.Unmap())
		}
		if other, ok := otherFamily(i, ip); ok && b.q.Qtype != dns.TypeSRV && !seen[endpoint{host: other.String()}] {
			seen[endpoint{host: other.String()}] = true
			b.addAddress(other)
		}
	}
	if len(seen) == 0 && hostname != "" { // a CNAME cannot stand beside other records
		b.addHost(hostname)
	}
	return len(selected) > 0
}

// otherFamily returns the second address of a dual-stack instance whose first one is ip.
func otherFamily(i *client.ServiceInstance, ip netip.Addr) (netip.Addr, bool) {
	tag := "lan_ipv4"
	if ip.Unmap().Is4() {
		tag = "lan_ipv6"
	}
	tagged, ok := i.Service.TaggedAddresses[tag]
	if !ok || !ip.IsValid() {
		return netip.Addr{}, false
	}
	other, err := netip.ParseAddr(tagged.Address)
	return other.Unmap(), err == nil && other.Unmap().Is4() != ip.Unmap().Is4()
}

// mergeCopies keeps one of the instances that set the same address and port, as the
// registrations of an external service at several nodes do. Otherwise each copy would raise
// the chance that its address comes first. It reuses the slice.
func (b *builder) mergeCopies(instances []*client.ServiceInstance) []*client.ServiceInstance {
	merged := instances[:0]
	var index map[endpoint]int // into merged
	for _, i := range instances {
		key := endpoint{host: strings.ToLower(strings.TrimSuffix(i.Service.Address, ".")), port: i.Service.Port}
		at, isCopy := index[key]
		switch {
		case key.host == "", isCopy && b.meansOwnNode(i):
			merged = append(merged, i)
		case !isCopy:
			if index == nil {
				index = make(map[endpoint]int, len(instances))
			}
			index[key] = len(merged)
			merged = append(merged, i)
		case merged[at].Status != client.CheckPassing:
			merged[at] = i // the status selects the SRV weight
		}
	}
	return merged
}

// meansOwnNode reports whether the host name of an instance leads back to the query or to the
// instance's service. The node's address then replaces it.
func (b *builder) meansOwnNode(i *client.ServiceInstance) bool {
	return b.loops(i.Host()) || b.namesService(i.Host(), i.Service.Name)
}

// canAlias reports whether host can be the target of a CNAME or SRV record.
func (b *builder) canAlias(host string) bool {
	return host != "" && services.CheckHost(host) == nil && isHostname(host) && !b.loops(host)
}

// loops reports whether a CNAME for host would close a loop, or make the chain too long.
func (b *builder) loops(host string) bool {
	target := dns.Fqdn(host)
	return strings.EqualFold(target, b.q.Name) || b.aliases >= maxAliases ||
		slices.ContainsFunc(b.r.Answer[:b.aliases], func(rr dns.RR) bool { return strings.EqualFold(rr.Header().Name, target) })
}

// namesService reports whether host is the DNS name of the service.
func (b *builder) namesService(host, service string) bool {
	name, inZone := b.relative(dns.CanonicalName(host))
	return inZone && strings.TrimSuffix(name, "."+b.datacenter) == strings.ToLower(service)+".service"
}

// addNS adds the zone's NS record, and the address of the name server.
func (b *builder) addNS() error {
	node, ok, err := b.catalog.Node(b.node)
	if ip, ipErr := netip.ParseAddr(node.Address); ok && ipErr == nil {
		target := b.nameOf(node, ip.Unmap())
		b.r.Answer = append(b.r.Answer, &dns.NS{Hdr: b.header(b.q.Name, dns.TypeNS), Ns: target})
		b.r.Extra = append(b.r.Extra, b.address(target, ip.Unmap()))
	}
	return err
}

// addAddress adds ip if the question asks for its family.
func (b *builder) addAddress(ip netip.Addr) {
	if t := b.q.Qtype; t == dns.TypeANY || t == dns.TypeA && ip.Is4() || t == dns.TypeAAAA && ip.Is6() {
		b.r.Answer = append(b.r.Answer, b.address(b.q.Name, ip))
	}
}

// addHost adds an address, or a CNAME if host is a name.
func (b *builder) addHost(host string) {
	if ip, err := netip.ParseAddr(host); err == nil {
		b.addAddress(ip.Unmap())
		return
	}
	target := dns.Fqdn(host)
	b.r.Answer = append(b.r.Answer, &dns.CNAME{Hdr: b.header(b.q.Name, dns.TypeCNAME), Target: target})
	if b.q.Qtype != dns.TypeCNAME {
		b.alias = target
	}
}

// addSRV adds the SRV record of an instance at host, and its address unless ip is invalid.
// It skips the records that are in seen.
func (b *builder) addSRV(i *client.ServiceInstance, host string, ip netip.Addr, seen map[endpoint]bool) {
	target := dns.Fqdn(host)
	if ip.IsValid() && host == i.Node.Address {
		target = b.nameOf(i.Node, ip)
	} else if ip.IsValid() {
		target = b.addressName(ip)
	}
	record := endpoint{host: strings.ToLower(target), srv: true, port: i.Service.Port}
	if seen[record] {
		return
	}
	seen[record] = true
	weight := i.Service.Weights.Passing
	if i.Status == client.CheckWarning {
		weight = i.Service.Weights.Warning
	}
	b.r.Answer = append(b.r.Answer, &dns.SRV{
		Hdr: b.header(b.q.Name, dns.TypeSRV), Priority: 1, Weight: uint16(min(weight, math.MaxUint16)), Port: uint16(i.Service.Port), Target: target,
	})
	if glue := (endpoint{host: record.host}); ip.IsValid() && !seen[glue] {
		seen[glue] = true
		b.r.Extra = append(b.r.Extra, b.address(target, ip))
	}
}

// nameOf returns a name for a node that has the address ip.
func (z *zone) nameOf(node client.ServiceNode, ip netip.Addr) string {
	if name := z.nodeName(node.Name); isHostname(name) {
		return name
	}
	return z.addressName(ip)
}

func (z *zone) nodeName(node string) string { return node + ".node." + z.datacenter + "." + z.domain }

func (z *zone) addressName(ip netip.Addr) string {
	return hex.EncodeToString(ip.AsSlice()) + ".addr." + z.datacenter + "." + z.domain
}

// isHostname reports whether a name that contains the name of a node or service is valid.
func isHostname(name string) bool {
	_, ok := dns.IsDomainName(name)
	return ok && !strings.ContainsAny(name, `\ `)
}

// addMeta adds a TXT record KEY=VALUE for each pair of a node's metadata, if the question asks for them.
func (b *builder) addMeta(meta map[string]string) {
	if b.q.Qtype != dns.TypeTXT && b.q.Qtype != dns.TypeANY {
		return
	}
	for key, value := range meta {
		txt := &dns.TXT{Hdr: b.header(b.q.Name, dns.TypeTXT)}
		for part := range slices.Chunk([]byte(key+"="+value), 255) { // the limit of one string in a record
			txt.Txt = append(txt.Txt, strings.ReplaceAll(string(part), `\`, `\\`))
		}
		b.r.Answer = append(b.r.Answer, txt)
	}
}
