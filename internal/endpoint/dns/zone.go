package dns

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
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
	Below(name string) (services, nodes []string)
}

// minRecordSize is the size of an A record with a compressed name, the smallest answer.
const minRecordSize = 16

var validName = regexp.MustCompile(`^([a-z0-9_-]{1,63}\.)+$`)

// A zone builds responses from the catalog. It performs no I/O.
type zone struct {
	catalog      Catalog
	node         string // the name server
	domain       string // in lower case, with a trailing dot
	datacenter   string // in lower case
	ttl          uint32
	shortNames   bool
	maxAddresses int
	onlyPassing  bool
	aliased      func(name string, from netip.Addr) []client.ServiceInstance // may be nil
	forwardFirst func(name string, from netip.Addr) bool                     // may be nil
	exclusive    func(name string, from netip.Addr) bool                     // may be nil
	forwardOnly  func(name string, from netip.Addr) bool                     // may be nil
}

func newZone(o Options) (zone, error) {
	z := zone{
		catalog: o.Catalog, node: o.Node, shortNames: o.ShortNames, maxAddresses: o.MaxAddresses, aliased: o.Aliases, forwardFirst: o.ForwardFirst, exclusive: o.Exclusive,
		forwardOnly: o.ForwardOnly,
		onlyPassing: o.OnlyPassing,
		ttl:         uint32(o.TTL / time.Second),
		domain:      dns.CanonicalName(strings.TrimPrefix(cmp.Or(o.Domain, DefaultDomain), ".")),
		datacenter:  strings.ToLower(cmp.Or(o.Datacenter, DefaultDatacenter)),
	}
	switch {
	case !validName.MatchString(z.domain) || len(z.domain) > 128:
		return z, fmt.Errorf("%q is not a DNS domain; use a name such as consul or example.internal", o.Domain)
	case !validName.MatchString(z.datacenter+".") || strings.Contains(z.datacenter, "."):
		return z, fmt.Errorf("the datacenter %q is not a DNS label; use letters, digits and hyphens", o.Datacenter)
	case o.TTL < 0 || o.TTL > 24*time.Hour || o.TTL%time.Second != 0:
		return z, fmt.Errorf("the TTL must be a whole number of seconds from 0s to 24h, not %v", o.TTL)
	case o.MaxAddresses < 0:
		return z, fmt.Errorf("the limit on addresses must be positive, or 0 for no limit, not %d", o.MaxAddresses)
	}
	return z, nil
}

// answer fills in r, which holds one question and may take size bytes. It returns a name
// if a forwarder could improve the response by resolving that name. If fallback is true,
// the forwarder's response is to replace r, but only if the name exists there.
func (z *zone) answer(r *dns.Msg, size int, from netip.Addr) (upstream string, fallback bool) {
	q := r.Question[0]
	name := strings.ToLower(q.Name)
	b := builder{zone: z, r: r, q: q, limit: size / minRecordSize}
	var exists bool
	var err error
	relative, inZone := z.relative(name)
	var instances []client.ServiceInstance
	if !inZone && z.aliased != nil {
		instances = z.aliased(strings.TrimSuffix(name, "."), from)
	}
	exclusive := !inZone && z.exclusive != nil && z.exclusive(strings.TrimSuffix(name, "."), from)
	if len(instances) > 0 {
		exists = b.addContainers(instances)
		if exists && !exclusive && z.forwardFirst != nil && z.forwardFirst(strings.TrimSuffix(name, "."), from) {
			r.Authoritative = true
			return q.Name, true
		}
	} else if exclusive {
		_, err = z.catalog.Instances(name) // until the catalog has synced, the name may exist
	} else if z.forwardOnly != nil && z.forwardOnly(strings.TrimSuffix(name, "."), from) {
		r.Rcode = dns.RcodeRefused
		return q.Name, false
	} else if inZone {
		exists, err = b.lookup(relative)
	} else if ip, ok := parseReverse(name); ok {
		exists, err = b.pointers(ip)
	} else if label := strings.TrimSuffix(name, "."); z.shortNames && label != "" && !strings.Contains(label, ".") {
		instances, err = z.catalog.Instances(label)
		exists = b.addContainers(instances)
	} else {
		r.Rcode = dns.RcodeRefused
		return q.Name, false
	}
	// Stub resolvers do not follow a CNAME, so the server does (RFC 1034, section 4.3.2).
	for err == nil && b.alias != "" && dns.IsSubDomain(z.domain, b.alias) {
		b.q.Name, b.alias = b.alias, ""
		b.aliases++
		relative, inZone = z.relative(strings.ToLower(b.q.Name))
		exists, err = b.lookup(relative)
	}
	switch {
	case errors.Is(err, client.ErrDenied):
		r.Rcode, r.Answer = dns.RcodeRefused, nil
	case err != nil: // an empty answer would make clients drop all instances
		r.Rcode, r.Answer = dns.RcodeServerFailure, nil
		return "", false
	case !exists:
		r.Rcode = dns.RcodeNameError
	}
	if !exists && !inZone && !exclusive {
		return q.Name, false
	}
	r.Authoritative = err == nil
	if inZone && err == nil && len(r.Answer) == b.aliases {
		r.Ns = []dns.RR{z.soa()}
	}
	return b.alias, false
}

// relative returns a lower-case name without the domain, and whether it is in the zone.
func (z *zone) relative(name string) (_ string, inZone bool) {
	prefix, ok := strings.CutSuffix(name, z.domain)
	return strings.TrimSuffix(prefix, "."), ok && (prefix == "" || strings.HasSuffix(prefix, "."))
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

// A builder adds the records for one question to a response.
type builder struct {
	*zone
	r       *dns.Msg
	q       dns.Question // its name changes when the builder follows a CNAME
	limit   int          // number of answers that certainly overflows the response
	alias   string       // target of the last CNAME, if that has not been followed
	aliases int          // number of CNAME records that have been followed; they lead the answer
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
		b.r.Answer = append(b.r.Answer, b.soa())
	} else if name == "" && b.q.Qtype == dns.TypeNS {
		return true, b.addNS()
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
		if !ok {
			_, below := b.catalog.Below(rest)
			return len(below) > 0, err
		}
		if _, ipErr := netip.ParseAddr(node.Address); ipErr == nil {
			b.addHost(node.Address)
			b.addMeta(node.Meta)
		} else if b.canAlias(node.Address) {
			b.addHost(node.Address)
		}
		return true, err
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

// service answers for NAME, TAG.NAME or _NAME._TAG. A name without instances exists if
// there are names below it (RFC 8020).
func (b *builder) service(name string) (exists bool, err error) {
	var tag string
	rest, last := cutLastLabel(name)
	rfc2782 := strings.HasPrefix(last, "_")
	if rfc2782 && rest != "" {
		name, tag = strings.TrimPrefix(rest, "_"), last[1:]
		if tag == "tcp" || tag == "udp" {
			tag = ""
		}
	}
	instances, err := b.catalog.Instances(name)
	if len(instances) == 0 && rest != "" && !rfc2782 { // names may contain dots, so the whole name took precedence
		tag = rest
		instances, err = b.catalog.Instances(last)
	}
	var tagsBelow bool
	exists = b.addInstances(instances, func(i *client.ServiceInstance) bool {
		healthy := i.Status != client.CheckCritical && (!b.onlyPassing || i.Status == client.CheckPassing)
		return healthy && (tag == "" || slices.ContainsFunc(i.Service.Tags, func(t string) bool {
			before, ok := strings.CutSuffix(strings.ToLower(t), tag)
			tagsBelow = tagsBelow || ok && strings.HasSuffix(before, ".")
			return ok && before == ""
		}))
	})
	if rfc2782 && rest == "" { // such as _tcp
		return true, nil
	} else if exists || tagsBelow {
		return true, err
	}
	below, _ := b.catalog.Below(name)
	return len(below) > 0, err
}

// addContainers answers for a short name or an alias. If no instance is healthy, it uses those
// whose only fault is a failed agent, because containers outlive their host's agent.
func (b *builder) addContainers(instances []client.ServiceInstance) (exists bool) {
	failing := func(c client.CheckResult) bool {
		return c.Status == client.CheckCritical && c.Type != client.CheckTypeMembership
	}
	return b.addInstances(instances, func(i *client.ServiceInstance) bool { return i.Status != client.CheckCritical }) ||
		b.addInstances(instances, func(i *client.ServiceInstance) bool {
			return !slices.ContainsFunc(i.Checks, failing) && !slices.ContainsFunc(i.Node.Checks, failing)
		})
}

// pointers answers for the reverse name of ip.
func (b *builder) pointers(ip netip.Addr) (exists bool, err error) {
	nodes, instances, err := b.catalog.ByAddress(ip)
	if err != nil {
		return false, err
	}
	var names []string
	for _, n := range nodes {
		if name := b.nodeName(n.Name); isHostname(name) {
			names = append(names, name)
		}
	}
	for _, i := range instances {
		if name := strings.ToLower(i.Service.Name) + ".service." + b.domain; len(nodes) == 0 && isHostname(name) {
			names = append(names, name)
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
