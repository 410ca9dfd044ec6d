package dns

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/client"
)

// A Catalog is an in-memory view of the service catalog. Its methods ignore the case of
// names, must not block, and fail with client.ErrDenied or client.ErrJoining.
type Catalog interface {
	Instances(service string) ([]client.ServiceInstance, error)
	Node(name string) (client.ServiceNode, bool, error)
	ByAddress(netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error)
}

// minRecordSize is the size of an A record with a compressed name, the smallest answer.
const minRecordSize = 16

var validName = regexp.MustCompile(`^([a-z0-9_-]{1,63}\.)+$`)

// A zone builds responses from the catalog. It performs no I/O.
type zone struct {
	catalog    Catalog
	domain     string // in lower case, with a trailing dot
	datacenter string // in lower case
	ttl        uint32
	shortNames bool
}

func newZone(o Options) (zone, error) {
	z := zone{
		catalog: o.Catalog, shortNames: o.ShortNames, ttl: uint32(o.TTL / time.Second),
		domain:     dns.CanonicalName(strings.TrimPrefix(cmp.Or(o.Domain, DefaultDomain), ".")),
		datacenter: strings.ToLower(cmp.Or(o.Datacenter, DefaultDatacenter)),
	}
	switch {
	case !validName.MatchString(z.domain) || len(z.domain) > 128:
		return z, fmt.Errorf("%q is not a DNS domain; use a name such as consul or example.internal", o.Domain)
	case !validName.MatchString(z.datacenter+".") || strings.Contains(z.datacenter, "."):
		return z, fmt.Errorf("the datacenter %q is not a DNS label; use letters, digits and hyphens", o.Datacenter)
	case o.TTL < 0 || o.TTL > 24*time.Hour || o.TTL%time.Second != 0:
		return z, fmt.Errorf("the TTL must be a whole number of seconds from 0s to 24h, not %v", o.TTL)
	}
	return z, nil
}

// answer fills in r, which holds one question and may take size bytes. It returns a name
// if a forwarder could improve the response by resolving that name.
func (z *zone) answer(r *dns.Msg, size int) (upstream string) {
	q := r.Question[0]
	name := strings.ToLower(q.Name)
	b := builder{zone: z, r: r, q: q, limit: size / minRecordSize}
	var exists bool
	var err error
	prefix, inZone := strings.CutSuffix(name, z.domain)
	if inZone = inZone && (prefix == "" || strings.HasSuffix(prefix, ".")); inZone {
		exists, err = b.lookup(strings.TrimSuffix(prefix, "."))
	} else if ip, ok := parseReverse(name); ok {
		exists, err = b.pointers(ip)
	} else if label := strings.TrimSuffix(name, "."); z.shortNames && label != "" && !strings.Contains(label, ".") {
		exists, err = b.shortName(label)
	} else {
		r.Rcode = dns.RcodeRefused
		return q.Name
	}
	switch {
	case errors.Is(err, client.ErrDenied):
		r.Rcode = dns.RcodeRefused
	case err != nil: // an empty answer would make clients drop all instances
		r.Rcode = dns.RcodeServerFailure
		return ""
	case !exists:
		r.Rcode = dns.RcodeNameError
	}
	if !exists && !inZone {
		return q.Name
	}
	r.Authoritative = err == nil
	if inZone && err == nil && len(r.Answer) == 0 {
		r.Ns = []dns.RR{z.soa()}
	}
	return b.alias
}

// parseReverse returns the address that a name under in-addr.arpa or ip6.arpa stands for.
func parseReverse(name string) (netip.Addr, bool) {
	var raw []byte
	if digits, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		if ip, err := netip.ParseAddr(digits); err == nil && ip.Is4() {
			raw = ip.AsSlice()
			slices.Reverse(raw)
		}
	} else if digits, ok := strings.CutSuffix(name, ".ip6.arpa."); ok && len(digits) == 63 && strings.Count(digits, ".") == 31 {
		nibbles := []byte(strings.ReplaceAll(digits, ".", ""))
		slices.Reverse(nibbles)
		if decoded, err := hex.DecodeString(string(nibbles)); err == nil {
			raw = decoded
		}
	}
	return netip.AddrFromSlice(raw)
}

func (z *zone) header(name string, kind uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: z.ttl}
}

// soa returns the zone's SOA record. Nothing transfers the zone, so only the negative
// TTL matters.
func (z *zone) soa() dns.RR {
	return &dns.SOA{
		Hdr: z.header(z.domain, dns.TypeSOA), Ns: "ns." + z.domain, Mbox: "hostmaster." + z.domain,
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: z.ttl,
	}
}

// address returns the A or AAAA record for ip.
func (z *zone) address(name string, ip netip.Addr) dns.RR {
	if ip.Is4() {
		return &dns.A{Hdr: z.header(name, dns.TypeA), A: ip.AsSlice()}
	}
	return &dns.AAAA{Hdr: z.header(name, dns.TypeAAAA), AAAA: ip.AsSlice()}
}

func (z *zone) nodeName(node string) string { return node + ".node." + z.datacenter + "." + z.domain }

// A builder adds the records for one question to a response.
type builder struct {
	*zone
	r     *dns.Msg
	q     dns.Question
	limit int    // number of answers that certainly overflows the response
	alias string // target of the CNAME in the answer, if there is one
}

// cutLastLabel splits "a.b.c" into "a.b" and "c".
func cutLastLabel(name string) (rest, label string) {
	i := strings.LastIndexByte(name, '.')
	return name[:max(i, 0)], name[i+1:]
}

// lookup answers for a name in the zone, given without the domain, and reports whether
// that name exists.
func (b *builder) lookup(name string) (exists bool, err error) {
	if name == "" && b.q.Qtype == dns.TypeSOA {
		b.r.Answer = []dns.RR{b.soa()}
	}
	rest, kind := cutLastLabel(name)
	if kind == b.datacenter {
		name = rest
		rest, kind = cutLastLabel(name)
	}
	switch {
	case name == "", name == "service", name == "node", name == "addr":
		return true, nil // NXDOMAIN would deny all names below (RFC 8020)
	case kind == "service":
		return b.service(rest)
	case kind == "node":
		node, ok, err := b.catalog.Node(rest)
		if ok {
			b.addHost(node.Address)
		}
		return ok, err
	case kind == "addr":
		raw, err := hex.DecodeString(rest)
		ip, ok := netip.AddrFromSlice(raw)
		if ok = ok && err == nil; ok {
			b.addAddress(ip)
		}
		return ok, nil
	case strings.HasPrefix(kind, "_"): // Consul also accepts _NAME._tcp directly below the domain
		return b.service(name)
	}
	return false, nil
}

// service answers for NAME, TAG.NAME or _NAME._TAG.
func (b *builder) service(name string) (exists bool, err error) {
	var tag string
	rest, last := cutLastLabel(name)
	if strings.HasPrefix(last, "_") { // RFC 2782
		if rest == "" {
			return true, nil // _tcp has names below it
		}
		name, tag = strings.TrimPrefix(rest, "_"), last[1:]
		if tag == "tcp" || tag == "udp" {
			tag = ""
		}
		rest = ""
	}
	instances, err := b.catalog.Instances(name)
	if len(instances) == 0 && rest != "" { // names may contain dots, so the whole name took precedence
		tag = rest
		instances, err = b.catalog.Instances(last)
	}
	return b.addInstances(instances, func(i *client.ServiceInstance) bool {
		return i.Status != client.CheckCritical && (tag == "" || slices.ContainsFunc(i.Service.Tags, func(t string) bool { return strings.EqualFold(t, tag) }))
	}), err
}

// shortName answers for a bare service name. If no instance is healthy, it uses those
// whose only fault is a failed agent, because containers outlive their host's agent.
func (b *builder) shortName(name string) (exists bool, err error) {
	instances, err := b.catalog.Instances(name)
	failing := func(c client.CheckResult) bool {
		return c.Status == client.CheckCritical && c.Type != client.CheckTypeMembership
	}
	return b.addInstances(instances, func(i *client.ServiceInstance) bool { return i.Status != client.CheckCritical }) ||
		b.addInstances(instances, func(i *client.ServiceInstance) bool {
			return !slices.ContainsFunc(i.Checks, failing) && !slices.ContainsFunc(i.Node.Checks, failing)
		}), err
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
	var hostname string
	seen := map[netip.Addr]bool{} // instances on one host share an address
	for n := 0; n < len(selected) && len(b.r.Answer) < b.limit; n++ {
		pick := n + rand.IntN(len(selected)-n)
		i := selected[pick]
		selected[pick] = selected[n]
		ip, err := netip.ParseAddr(i.Host())
		ip = ip.Unmap()
		switch {
		case b.q.Qtype == dns.TypeSRV:
			b.addSRV(i, ip)
		case err != nil:
			hostname = i.Host()
		case !seen[ip]:
			seen[ip] = true
			b.addAddress(ip)
		}
	}
	if len(seen) == 0 && hostname != "" { // a CNAME cannot stand beside other records
		b.addHost(hostname)
	}
	return len(selected) > 0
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
	if b.q.Qtype != dns.TypeCNAME && !dns.IsSubDomain(b.domain, target) {
		b.alias = target
	}
}

// addSRV adds the SRV record of an instance, and its address unless ip is invalid.
func (b *builder) addSRV(i *client.ServiceInstance, ip netip.Addr) {
	var target string
	switch {
	case !ip.IsValid():
		target = dns.Fqdn(i.Host())
	case i.Host() == i.Node.Address && isHostname(i.Node.Name):
		target = b.nodeName(i.Node.Name)
	default:
		target = hex.EncodeToString(ip.AsSlice()) + ".addr." + b.datacenter + "." + b.domain
	}
	weight := i.Service.Weights.Passing
	if i.Status == client.CheckWarning {
		weight = i.Service.Weights.Warning
	}
	b.r.Answer = append(b.r.Answer, &dns.SRV{
		Hdr: b.header(b.q.Name, dns.TypeSRV), Priority: 1, Weight: uint16(min(weight, math.MaxUint16)), Port: uint16(i.Service.Port), Target: target,
	})
	if ip.IsValid() && !slices.ContainsFunc(b.r.Extra, func(rr dns.RR) bool { return rr.Header().Name == target }) {
		b.r.Extra = append(b.r.Extra, b.address(target, ip))
	}
}

// isHostname reports whether the name of a node or service can be part of a DNS name.
func isHostname(name string) bool {
	_, ok := dns.IsDomainName(name)
	return ok && len(name) <= 100 && !strings.HasSuffix(name, ".") && !strings.ContainsAny(name, `\ `)
}

// pointers answers for the reverse name of ip.
func (b *builder) pointers(ip netip.Addr) (exists bool, err error) {
	nodes, instances, err := b.catalog.ByAddress(ip)
	if err != nil {
		return false, err
	}
	var names []string
	for _, n := range nodes {
		if isHostname(n.Name) {
			names = append(names, b.nodeName(n.Name))
		}
	}
	for _, i := range instances {
		if len(nodes) == 0 && isHostname(i.Service.Name) {
			names = append(names, strings.ToLower(i.Service.Name)+".service."+b.domain)
		}
	}
	slices.Sort(names)
	if names = slices.Compact(names); b.q.Qtype == dns.TypePTR || b.q.Qtype == dns.TypeANY {
		for _, name := range names[:min(len(names), b.limit)] {
			b.r.Answer = append(b.r.Answer, &dns.PTR{Hdr: b.header(b.q.Name, dns.TypePTR), Ptr: name})
		}
	}
	return len(names) > 0, nil
}
