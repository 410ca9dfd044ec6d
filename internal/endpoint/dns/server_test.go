package dns

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/client"
)

type fakeCatalog struct {
	instances map[string][]client.ServiceInstance
	err       error
}

var testNode = client.ServiceNode{Name: "n1", Address: "10.0.0.1", Meta: map[string]string{"rack": `r\1`, "long": strings.Repeat("x", 251)}}

func (c fakeCatalog) Instances(name string) ([]client.ServiceInstance, error) {
	if name == "secret" {
		return nil, client.ErrDenied
	}
	return c.instances[name], c.err
}

func (c fakeCatalog) Node(name string) (client.ServiceNode, bool, error) {
	return testNode, name == testNode.Name && c.err == nil, c.err
}

func (c fakeCatalog) ByAddress(ip netip.Addr) (nodes []client.ServiceNode, found []client.ServiceInstance, err error) {
	if ip.String() == testNode.Address {
		nodes = append(nodes, testNode)
	}
	for _, instances := range c.instances {
		for _, i := range instances {
			if i.Service.Address == ip.String() {
				found = append(found, i)
			}
		}
	}
	return nodes, found, c.err
}

func (c fakeCatalog) Below(name string) (services, nodes []string) {
	for service := range c.instances {
		if strings.HasSuffix(service, "."+name) {
			services = append(services, service)
		}
	}
	if name == "example" {
		nodes = append(nodes, "n3.example")
	}
	return services, nodes
}

func testCatalog() fakeCatalog {
	c := fakeCatalog{instances: map[string][]client.ServiceInstance{}}
	add := func(name, addr string, port int, status client.CheckStatus, check client.CheckType, tags ...string) {
		c.instances[name] = append(c.instances[name], client.ServiceInstance{
			Service: client.Service{Name: name, Address: addr, Port: port, Tags: tags, Weights: client.ServiceWeights{Passing: 5, Warning: 2}},
			Node:    testNode, Status: status, Checks: []client.CheckResult{{Status: status, Type: check}},
		})
	}
	add("web", "", 80, client.CheckPassing, client.CheckTypeTTL, "V1.2")
	add("web", "", 81, client.CheckPassing, client.CheckTypeTTL)
	add("web", "10.0.0.2", 82, client.CheckWarning, client.CheckTypeTTL)
	add("web", "10.0.0.3", 83, client.CheckCritical, client.CheckTypeTTL)
	add("six", "fd00::1", 6, client.CheckPassing, client.CheckTypeTTL)
	c.instances["six"][0].Service.TaggedAddresses = map[string]client.ServiceAddress{"lan_ipv4": {Address: "10.0.0.66"}, "wan_ipv4": {Address: "192.0.2.1"}}
	add("a.b", "10.0.0.4", 1, client.CheckPassing, client.CheckTypeTTL)
	add("db", "db.example.test", 5432, client.CheckPassing, client.CheckTypeTTL)
	add("down", "10.0.0.5", 1, client.CheckCritical, client.CheckTypeTTL)
	add("orphan", "10.0.0.6", 1, client.CheckCritical, client.CheckTypeMembership)
	for _, addr := range []string{"10.0.0.7", "10.0.0.7", "db-2..example.com", "10.0.0.300"} {
		add("typo", addr, 1, client.CheckPassing, client.CheckTypeTTL)
	}
	for name, target := range map[string]string{"alias": "Web", "alias2": "alias", "self": "self", "ping": "pong", "pong": "ping", "dangling": "none", "outward": "db"} {
		add(name, target+".service.consul", 1, client.CheckPassing, client.CheckTypeTTL)
	}
	for i := range 200 {
		add("many", fmt.Sprint("10.1.0.", i), 1, client.CheckPassing, client.CheckTypeTTL)
	}
	return c
}

func newServer(t testing.TB, o Options) *Server {
	if o.Catalog == nil {
		o.Catalog = testCatalog()
	}
	s, err := NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// serve starts a server on a loopback port.
func serve(t *testing.T, o Options) netip.AddrPort {
	tcp, udp := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	s, done := newServer(t, o), make(chan struct{})
	go func() { s.Serve(ctx, udp, tcp); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	return netip.MustParseAddrPort(tcp.Addr().String())
}

// listen finds a port that is free for both protocols.
func listen(t *testing.T) (net.Listener, *net.UDPConn) {
	for range 100 {
		tcp, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(tcp.Addr().(*net.TCPAddr).AddrPort())); err == nil {
			return tcp, udp
		}
		tcp.Close()
	}
	t.Fatal("no free port")
	return nil, nil
}

func send(t *testing.T, network string, server netip.AddrPort, query *dns.Msg) *dns.Msg {
	t.Helper()
	r, _, err := (&dns.Client{Net: network, Timeout: time.Minute}).Exchange(query, server.String())
	if err != nil {
		t.Fatalf("%v: %v", query.Question, err)
	}
	return r
}

// query parses "TYPE NAME".
func query(text string) *dns.Msg {
	kind, name, _ := strings.Cut(text, " ")
	return new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.StringToType[kind])
}

// summary formats a response as its code and the data of each section, sorted.
func summary(r *dns.Msg) string {
	text := dns.RcodeToString[r.Rcode]
	for _, section := range [][]dns.RR{r.Answer, r.Ns, r.Extra} {
		var data []string
		for _, rr := range section {
			if rr.Header().Rrtype == dns.TypeSOA {
				data = append(data, "SOA")
			} else {
				data = append(data, strings.TrimPrefix(rr.String(), rr.Header().String()))
			}
		}
		if slices.Sort(data); len(data) > 0 {
			text += "; " + strings.Join(data, ", ")
		}
	}
	return text
}

func expect(t *testing.T, server netip.AddrPort, want map[string]string) {
	t.Helper()
	for text, want := range want {
		for _, network := range []string{"udp", "tcp"} {
			if got := summary(send(t, network, server, query(text))); got != want {
				t.Errorf("%s over %s:\n got %s\nwant %s", text, network, got, want)
			}
		}
	}
}

func TestNames(t *testing.T) {
	const srv = "NOERROR; 1 2 82 0a000002.addr.dc1.consul., 1 5 80 n1.node.dc1.consul., 1 5 81 n1.node.dc1.consul.; 10.0.0.1, 10.0.0.2"
	six, _ := dns.ReverseAddr("fd00::1")
	expect(t, serve(t, Options{}), map[string]string{
		"A web.service.consul":           "NOERROR; 10.0.0.1, 10.0.0.2",
		"A WEB.Service.DC1.Consul":       "NOERROR; 10.0.0.1, 10.0.0.2",
		"A v1.2.web.service.consul":      "NOERROR; 10.0.0.1",
		"A a.b.service.consul":           "NOERROR; 10.0.0.4",
		"AAAA web.service.consul":        "NOERROR; SOA",
		"AAAA six.service.consul":        "NOERROR; fd00::1",
		"A six.service.consul":           "NOERROR; 10.0.0.66",
		"SRV web.service.consul":         srv,
		"SRV _web._tcp.service.consul":   srv,
		"SRV _web._tcp.consul":           srv,
		"SRV _web._other.service.consul": "NXDOMAIN; SOA",
		"SRV db.service.consul":          "NOERROR; 1 5 5432 db.example.test.",
		"A db.service.consul":            "NOERROR; db.example.test.",
		"A down.service.consul":          "NXDOMAIN; SOA",
		"A none.service.consul":          "NXDOMAIN; SOA",
		"A web.service.dc2.consul":       "NXDOMAIN; SOA",
		"A secret.service.consul":        "REFUSED",
		"A n1.node.consul":               "NOERROR; 10.0.0.1",
		"TXT n1.node.consul":             `NOERROR; "long=` + strings.Repeat("x", 250) + `" "x", "rack=r\\1"`,
		"A n2.node.consul":               "NXDOMAIN; SOA",
		"A 0a000002.addr.dc1.consul":     "NOERROR; 10.0.0.2",
		"A 0a000002zz.addr.consul":       "NXDOMAIN; SOA",
		"A service.consul":               "NOERROR; SOA",
		"SOA consul":                     "NOERROR; SOA",
		"PTR 1.0.0.10.in-addr.arpa":      "NOERROR; n1.node.dc1.consul.",
		"PTR " + six:                     "NOERROR; six.service.consul.",
		"PTR 9.0.0.10.in-addr.arpa":      "NXDOMAIN",
		"A web":                          "REFUSED",
		"A web.service.notconsul":        "REFUSED",
		"AXFR consul":                    "REFUSED",
	})
	expect(t, serve(t, Options{Domain: "Corp.Test.", Datacenter: "east", ShortNames: true}), map[string]string{
		"A n1.node.east.corp.test": "NOERROR; 10.0.0.1",
		"A n1.node.consul":         "REFUSED",
		"A web":                    "NOERROR; 10.0.0.1, 10.0.0.2",
		"AAAA web":                 "NOERROR",
		"A orphan":                 "NOERROR; 10.0.0.6",
		"A down":                   "NXDOMAIN",
	})
}

func TestAliasesInZone(t *testing.T) {
	expect(t, serve(t, Options{}), map[string]string{
		"A alias2.service.consul":    "NOERROR; 10.0.0.1, 10.0.0.2, Web.service.consul., alias.service.consul.",
		"AAAA alias.service.consul":  "NOERROR; Web.service.consul.; SOA",
		"CNAME alias.service.consul": "NOERROR; Web.service.consul.",
		"A outward.service.consul":   "NOERROR; db.example.test., db.service.consul.",
		"A dangling.service.consul":  "NXDOMAIN; none.service.consul.; SOA",
		"A self.service.dc1.consul":  "NOERROR; 10.0.0.1",
		"SRV _self._tcp.consul":      "NOERROR; 1 5 1 n1.node.dc1.consul.; 10.0.0.1",
		"A ping.service.consul":      "NOERROR; 10.0.0.1, pong.service.consul.",
	})
}

func TestUnusableAndDuplicateInstances(t *testing.T) {
	expect(t, serve(t, Options{}), map[string]string{
		"SRV typo.service.consul": "NOERROR; 1 5 1 0a000007.addr.dc1.consul.; 10.0.0.7",
		"A typo.service.consul":   "NOERROR; 10.0.0.7",
	})
}

// copies returns n instances with one address and port, at the nodes n1, n2 and so on, whose addresses are 10.0.0.1, 10.0.0.2 and so on.
func copies(n int, service, addr string, status client.CheckStatus) (instances []client.ServiceInstance) {
	for i := 1; i <= n; i++ {
		instances = append(instances, client.ServiceInstance{
			Service: client.Service{Name: service, Address: addr, Port: 5432, Weights: client.ServiceWeights{Passing: 5, Warning: 2}},
			Node:    client.ServiceNode{Name: fmt.Sprint("n", i), Address: fmt.Sprint("10.0.0.", i)}, Status: status,
		})
	}
	return instances
}

// An endpoint that several nodes register counts once, with its best status.
func TestCopiesOfAnEndpoint(t *testing.T) {
	const passing, warning = client.CheckPassing, client.CheckWarning
	s := newServer(t, Options{Catalog: fakeCatalog{instances: map[string][]client.ServiceInstance{
		"names":  slices.Concat(copies(5, "names", "a.test", passing), copies(4, "names", "A.test.", passing), copies(1, "names", "b.test", passing)),
		"ips":    slices.Concat(copies(9, "ips", "192.0.2.1", passing), copies(1, "ips", "192.0.2.2", passing)),
		"mixed":  slices.Concat(copies(1, "mixed", "a.test", warning), copies(1, "mixed", "a.test", passing), copies(1, "mixed", "a.test", warning)),
		"member": copies(3, "member", "10.0.0.1", passing),
		"self":   copies(2, "self", "self.service.consul", passing),
	}}})
	const queries = 1000
	count := func(text string, matches func(*dns.Msg) bool) (n int) {
		packet, _ := query(text).Pack()
		for range queries {
			if matches(&s.start(packet, netip.IPv6Loopback(), false).response) {
				n++
			}
		}
		return n
	}
	for text, rare := range map[string]string{
		"A names.service.consul": "b.test.", "CNAME names.service.consul": "b.test.", "SRV names.service.consul": "b.test.", "A ips.service.consul": "192.0.2.2",
	} {
		// The bounds are 9 standard deviations from the mean.
		if n := count(text, func(r *dns.Msg) bool { return strings.HasSuffix(r.Answer[0].String(), rare) }); n < 350 || n > 650 {
			t.Errorf("%s: %d of %d answers start with %s, want half", text, n, queries, rare)
		}
	}
	for text, want := range map[string]string{
		"A ips.service.consul":      "NOERROR; 192.0.2.1, 192.0.2.2",
		"SRV mixed.service.consul":  "NOERROR; 1 5 5432 a.test.",
		"SRV member.service.consul": "NOERROR; 1 5 5432 n1.node.dc1.consul.; 10.0.0.1",
		"A self.service.consul":     "NOERROR; 10.0.0.1, 10.0.0.2", // each instance stands for its own node
	} {
		if n := count(text, func(r *dns.Msg) bool { return summary(r) == want }); n != queries {
			t.Errorf("%s: only %d of %d answers are %s", text, n, queries, want)
		}
	}
}

func TestOnlyPassing(t *testing.T) {
	catalog := testCatalog()
	catalog.instances["slow"] = copies(1, "slow", "10.0.0.8", client.CheckWarning)
	expect(t, serve(t, Options{Catalog: catalog, OnlyPassing: true}), map[string]string{
		"A web.service.consul":   "NOERROR; 10.0.0.1",
		"A alias.service.consul": "NOERROR; 10.0.0.1, Web.service.consul.",
		"SRV _web._tcp.consul":   "NOERROR; 1 5 80 n1.node.dc1.consul., 1 5 81 n1.node.dc1.consul.; 10.0.0.1",
		"A slow.service.consul":  "NXDOMAIN; SOA",
		"A down.service.consul":  "NXDOMAIN; SOA",
	})
}

func TestNamesWithChildrenExist(t *testing.T) {
	expect(t, serve(t, Options{Node: "n1"}), map[string]string{
		"NS consul":                 "NOERROR; n1.node.dc1.consul.; 10.0.0.1",
		"A b.service.consul":        "NOERROR; SOA",
		"SRV b._tcp.service.consul": "NOERROR; SOA",
		"A _tcp.service.consul":     "NOERROR; SOA",
		"A 2.web.service.consul":    "NOERROR; SOA",
		"A 1.2.web.service.consul":  "NXDOMAIN; SOA",
		"A example.node.consul":     "NOERROR; SOA",
	})
}

func TestUnsyncedCatalogFails(t *testing.T) {
	expect(t, serve(t, Options{Catalog: fakeCatalog{err: client.ErrJoining}, ShortNames: true}), map[string]string{
		"A web.service.consul": "SERVFAIL", "A v1.web.service.consul": "SERVFAIL", "A n1.node.consul": "SERVFAIL",
		"PTR 1.0.0.10.in-addr.arpa": "SERVFAIL", "A web": "SERVFAIL",
	})
}

func TestTruncationAndShuffling(t *testing.T) {
	server, first := serve(t, Options{}), map[string]bool{}
	for _, c := range []struct {
		network    string
		edns, size uint16
		truncated  bool
	}{{"udp", 0, 512, true}, {"udp", 100, 512, true}, {"udp", 800, 800, true}, {"udp", 3000, 3000, true}, {"udp", 4096, 4096, false}, {"tcp", 0, 3300, false}, {"tcp", 512, 3300, false}} {
		q := query("A many.service.consul")
		if c.edns > 0 {
			q.SetEdns0(c.edns, false)
		}
		r := send(t, c.network, server, q)
		r.Compress = true
		if r.Truncated != c.truncated || (r.IsEdns0() != nil) != (c.edns > 0) || c.truncated && (r.Len() > int(c.size) || r.Len() <= int(c.size)-minRecordSize) || !c.truncated && len(r.Answer) != 200 {
			t.Errorf("%+v: got %d bytes with %d answers, truncated %v", c, r.Len(), len(r.Answer), r.Truncated)
		}
		first[r.Answer[0].String()] = true
	}
	if len(first) == 1 {
		t.Error("all responses start with the same instance")
	}
}

func TestMaxAddresses(t *testing.T) {
	server := serve(t, Options{MaxAddresses: 3})
	if r := send(t, "udp", server, query("A many.service.consul")); len(r.Answer) != 3 || r.Truncated {
		t.Errorf("got %d addresses, truncated %v; want 3 and no truncation", len(r.Answer), r.Truncated)
	}
	if r := send(t, "tcp", server, query("SRV many.service.consul")); len(r.Answer) != 200 {
		t.Errorf("got %d of 200 SRV records", len(r.Answer))
	}
}

func TestLargeResponses(t *testing.T) {
	s := newServer(t, Options{})
	ask := func(size uint16, from string) (r dns.Msg, length int) {
		packet, _ := query("SRV many.service.consul").SetEdns0(size, false).Pack()
		packet = s.finish(s.start(packet, netip.MustParseAddr(from), false), nil)
		if err := r.Unpack(packet); err != nil {
			t.Fatal(err)
		}
		return r, len(packet)
	}
	if r, length := ask(dns.MaxMsgSize, "192.0.2.1"); length > maxUDPSize || !r.Truncated {
		t.Errorf("a public client got %d bytes, truncated %v", length, r.Truncated)
	}
	if r, _ := ask(10_000, "10.0.0.1"); len(r.Answer) != 200 || len(r.Extra) >= 200 || r.Truncated {
		t.Errorf("got %d answers and %d additional records, truncated %v; want all answers and no truncation", len(r.Answer), len(r.Extra), r.Truncated)
	}
}

func TestInvalidQueries(t *testing.T) {
	server := serve(t, Options{})
	for want, edit := range map[int]func(*dns.Msg){
		dns.RcodeFormatError:    func(q *dns.Msg) { q.Question = nil },
		dns.RcodeNotImplemented: func(q *dns.Msg) { q.Opcode = dns.OpcodeUpdate },
		dns.RcodeBadVers:        func(q *dns.Msg) { q.SetEdns0(512, false).IsEdns0().SetVersion(1) },
		dns.RcodeRefused:        func(q *dns.Msg) { q.Question[0].Qclass = dns.ClassCHAOS },
	} {
		q := query("A web.service.consul")
		edit(q)
		if r := send(t, "udp", server, q); r.Rcode != want {
			t.Errorf("got code %d, want %d", r.Rcode, want)
		}
	}
}

// Whether a query is forwarded depends on its sender and on the free permits. The test
// sends no packets.
func TestWhoMayQuery(t *testing.T) {
	try := func(s *Server, text, from string) string {
		packet, _ := query(text).Pack()
		if x := s.start(packet, netip.MustParseAddr(from), false); x.upstream == "" {
			return summary(&x.response)
		}
		return "forwarded"
	}
	open := newServer(t, Options{Forwarders: forwardTo()})
	restricted := newServer(t, Options{Forwarders: forwardTo(), Clients: netip.MustParsePrefix("192.0.2.0/24").Contains})
	full := newServer(t, Options{Forwarders: forwardTo()})
	for range maxForwards {
		try(full, "A a.example", "10.0.0.1")
	}
	for i, c := range []struct {
		s                 *Server
		query, from, want string
	}{
		{open, "A a.example", "::ffff:10.0.0.1", "forwarded"},
		{open, "A a.example", "192.0.2.1", "REFUSED"},
		{open, "A n1.node.consul", "192.0.2.1", "NOERROR; 10.0.0.1"},
		{restricted, "A a.example", "192.0.2.1", "forwarded"},
		{restricted, "A n1.node.consul", "10.0.0.1", "REFUSED"},
		{full, "A a.example", "10.0.0.1", "SERVFAIL"},
		{full, "A n1.node.consul", "10.0.0.1", "NOERROR; 10.0.0.1"},
	} {
		if got := try(c.s, c.query, c.from); got != c.want {
			t.Errorf("case %d: got %s, want %s", i, got, c.want)
		}
	}
}

func FuzzQuery(f *testing.F) {
	for _, text := range []string{"A web.service.consul", "SRV _many._tcp.consul", "PTR 1.0.0.10.in-addr.arpa", "A web"} {
		packet, _ := query(text).SetEdns0(1000, true).Pack()
		f.Add(packet)
		f.Add(packet[:len(packet)/2])
	}
	s := newServer(f, Options{ShortNames: true})
	f.Fuzz(func(t *testing.T, packet []byte) {
		x := s.start(packet, netip.IPv6Loopback(), false)
		if x == nil {
			return
		}
		response := s.finish(x, nil)
		if err := new(dns.Msg).Unpack(response); err != nil || len(response) > x.size || s.start(response, netip.IPv6Loopback(), false) != nil {
			t.Fatalf("the response %x is invalid, too large, or treated as a query: %v", response, err)
		}
	})
}

func BenchmarkAnswer(b *testing.B) {
	s, buf := newServer(b, Options{}), make([]byte, maxQuerySize)
	packet, _ := query("A web.service.consul").Pack()
	b.ReportAllocs()
	for b.Loop() {
		s.finish(s.start(packet, netip.IPv6Loopback(), false), buf)
	}
}
