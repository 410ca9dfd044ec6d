// Package dns answers DNS queries from the service catalog, with the names that Consul
// uses. It serves both "meshkv agent --dns" and the containers of "meshkv net".
//
// A query for the catalog is answered from memory, on the goroutine that read it. Only
// forwarded queries block, and those that Options.Prepare delays.
package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// Defaults of [Options].
const (
	DefaultDomain     = "consul"
	DefaultDatacenter = "dc1"
)

const (
	// maxUDPSize is the largest UDP response that crosses the internet. It avoids IP
	// fragmentation (RFC 9715), and limits amplification.
	maxUDPSize = 1232
	// maxPrivateUDPSize is the largest UDP response to a private client, and the largest
	// UDP payload over IPv4. HAProxy needs large responses, because it does not use TCP.
	maxPrivateUDPSize = 65507
	// maxQuerySize bounds a query over UDP.
	maxQuerySize = 4096
	// maxPreparing bounds the queries that wait for Options.Prepare. Further ones get SERVFAIL.
	maxPreparing = 512
	// errorDelay is the pause after a failed read or accept.
	errorDelay = 50 * time.Millisecond
)

// Options configure a [Server].
type Options struct {
	Catalog Catalog
	// Node is the node that the NS record names. Default: the zone has no NS record.
	Node string
	// Domain is the zone for which the server is authoritative. Default DefaultDomain.
	Domain string
	// Datacenter is the optional label before Domain. Default DefaultDatacenter.
	Datacenter string
	// TTL is how long resolvers may cache answers, including negative ones.
	TTL time.Duration
	// MaxAddresses, if positive, limits the addresses in the answer for a service. Such an
	// answer is not marked as truncated.
	MaxAddresses int
	// OnlyPassing omits instances with the status warning from the answer for a service in Domain.
	OnlyPassing bool
	// ShortNames resolves a name with a single label as a service, if there is one.
	ShortNames bool
	// Aliases, if set, returns the instances that a name outside Domain means to the client
	// at from. If there are any, they answer like those of a short name. The name is in
	// lower case, without the final dot.
	Aliases func(name string, from netip.Addr) []client.ServiceInstance
	// ForwardFirst, if set, reports whether the forwarders take precedence over Aliases for a
	// name. The instances then answer only if the forwarders lack the name, or do not respond.
	ForwardFirst func(name string, from netip.Addr) bool
	// Exclusive, if set, reports whether only Aliases can answer a name for the client. Such a
	// name is neither a short name nor forwarded.
	Exclusive func(name string, from netip.Addr) bool
	// ForwardOnly, if set, reports whether Catalog is hidden from a query. Aliases and Exclusive take precedence.
	ForwardOnly func(name string, from netip.Addr) bool
	// Prepare, if set, returns a function if Aliases cannot answer yet. The server calls that
	// function, which may block briefly, before it answers. If the function returns false, the
	// response is SERVFAIL.
	Prepare func(name string, from netip.Addr) func(context.Context) bool
	// Forwarders returns the resolvers for names outside Domain, in order of preference.
	// If it is nil, the server refuses such names.
	Forwarders func() []netip.AddrPort
	// Clients, if set, restricts the server to the addresses that it accepts. Otherwise
	// the server answers everyone, but forwards only for private addresses.
	Clients func(netip.Addr) bool
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	_, err := newZone(o)
	return err
}

// A Server answers DNS queries. It is safe for concurrent use.
type Server struct {
	zone      zone
	clients   func(netip.Addr) bool                                         // may be nil
	prepare   func(name string, from netip.Addr) func(context.Context) bool // may be nil
	preparing chan struct{}                                                 // semaphore with maxPreparing permits
	forwarder *forwarder                                                    // nil if forwarding is disabled

	responses *prometheus.CounterVec
	forwarded prometheus.Counter
	byCode    map[int]prometheus.Counter // the children of responses
}

// NewServer returns a server, or the error of [Options.Validate].
func NewServer(o Options) (*Server, error) {
	z, err := newZone(o)
	if err != nil {
		return nil, err
	}
	s := &Server{
		zone: z, clients: o.Clients, prepare: o.Prepare, preparing: make(chan struct{}, maxPreparing), byCode: map[int]prometheus.Counter{},
		responses: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "meshkv_api_dns_responses_total", Help: "Responses to DNS queries, by code: noerror, nxdomain, servfail, refused or other."}, []string{"code"}),
		forwarded: prometheus.NewCounter(prometheus.CounterOpts{Name: "meshkv_api_dns_forwarded_total", Help: "DNS queries that needed a forwarder."}),
	}
	for code, label := range map[int]string{
		dns.RcodeSuccess: "noerror", dns.RcodeNameError: "nxdomain", dns.RcodeServerFailure: "servfail", dns.RcodeRefused: "refused", otherCode: "other",
	} {
		s.byCode[code] = s.responses.WithLabelValues(label)
	}
	if o.Forwarders != nil {
		s.forwarder = newForwarder(o.Forwarders)
	}
	return s, nil
}

// otherCode stands for the response codes that have no counter of their own.
const otherCode = -1

// Metrics returns the server's metrics.
func (s *Server) Metrics() []prometheus.Collector {
	return []prometheus.Collector{s.responses, s.forwarded}
}

// A UDPConn is a [net.UDPConn], or a simulated socket that is bound to one address.
type UDPConn interface {
	net.PacketConn
	ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
}

// Serve answers queries until ctx is done, and then closes udp and tcp.
func (s *Server) Serve(ctx context.Context, udp UDPConn, tcp net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	socket := newUDPSocket(udp)
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() { s.serveUDP(ctx, &wg, socket) })
	}
	conns := newConnTable(connlimit.OfProcess().DNS)
	wg.Go(func() {
		for {
			conn, err := tcp.Accept()
			if err == nil {
				conns.add(conn)
				wg.Go(func() { s.serveTCP(ctx, conns, conn) })
			} else if errors.Is(err, net.ErrClosed) || wait.Sleep(ctx, errorDelay) != nil {
				return
			}
		}
	})
	<-ctx.Done()
	udp.Close()
	tcp.Close()
}

// A udpSocket replies from the address at which a query arrived. If the socket is bound
// to all addresses, that takes a control message with each packet.
type udpSocket struct {
	conn     UDPConn
	wildcard bool
}

// A udpClient is the sender of a query.
type udpClient struct {
	addr    netip.AddrPort
	session *dns.SessionUDP // set on a wildcard socket
}

func newUDPSocket(conn UDPConn) udpSocket {
	wildcard := conn.LocalAddr().(*net.UDPAddr).IP.IsUnspecified()
	if wildcard { // each call fails if the socket lacks that address family
		_ = ipv4.NewPacketConn(conn).SetControlMessage(ipv4.FlagDst, true)
		_ = ipv6.NewPacketConn(conn).SetControlMessage(ipv6.FlagDst, true)
	}
	return udpSocket{conn, wildcard}
}

func (u udpSocket) read(b []byte) (n int, c udpClient, err error) {
	if !u.wildcard {
		n, c.addr, err = u.conn.ReadFromUDPAddrPort(b)
	} else if n, c.session, err = dns.ReadFromSessionUDP(u.conn.(*net.UDPConn), b); err == nil {
		c.addr = c.session.RemoteAddr().(*net.UDPAddr).AddrPort()
	}
	return n, c, err
}

// write ignores errors, because the client retries a lost response.
func (u udpSocket) write(b []byte, c udpClient) {
	if u.wildcard {
		_, _ = dns.WriteToSessionUDP(u.conn.(*net.UDPConn), b, c.session)
	} else {
		_, _ = u.conn.WriteToUDPAddrPort(b, c.addr)
	}
}

func (s *Server) serveUDP(ctx context.Context, wg *sync.WaitGroup, socket udpSocket) {
	in, out := make([]byte, maxQuerySize), make([]byte, maxQuerySize)
	for {
		n, client, err := socket.read(in)
		if err != nil {
			if errors.Is(err, net.ErrClosed) || wait.Sleep(ctx, errorDelay) != nil {
				return
			}
			continue
		}
		x := s.start(in[:n], client.addr.Addr(), false)
		switch {
		case x == nil:
		case !x.blocks():
			socket.write(s.finish(x, out), client)
		default:
			wg.Go(func() {
				s.complete(ctx, x)
				socket.write(s.finish(x, nil), client)
			})
		}
	}
}

// An exchange is one query and its response.
type exchange struct {
	query, response dns.Msg
	size            int    // limit of the response in bytes
	upstream        string // the name that forwarder.complete must resolve, if any
	fallback        bool   // the response is complete, and stays unless upstream exists
	client          netip.Addr
	prepare         func(context.Context) bool // must return before the zone can answer, if set
}

// blocks reports whether the exchange needs Server.complete.
func (x *exchange) blocks() bool { return x.upstream != "" || x.prepare != nil }

// headerSize is the size of a DNS header, and responseBit marks a response in its third byte.
const headerSize, responseBit = 12, 0x80

// start answers a packet as far as it can without blocking. It returns nil if the packet
// deserves no response. If the result blocks, the caller must pass it to complete.
func (s *Server) start(packet []byte, client netip.Addr, tcp bool) *exchange {
	if len(packet) < headerSize || packet[2]&responseBit != 0 { // answering a response could start a loop
		return nil
	}
	x := &exchange{size: dns.MinMsgSize}
	err := x.query.Unpack(packet)
	r, edns := x.response.SetReply(&x.query), x.query.IsEdns0()
	client = client.Unmap()
	x.client = client
	listed := s.clients != nil && s.clients(client)
	private := listed || isPrivate(client)
	switch {
	case tcp:
		x.size = dns.MaxMsgSize
	case edns != nil && private:
		x.size = min(max(int(edns.UDPSize()), dns.MinMsgSize), maxPrivateUDPSize)
	case edns != nil:
		x.size = min(max(int(edns.UDPSize()), dns.MinMsgSize), maxUDPSize)
	}
	r.RecursionAvailable = s.forwarder != nil && private
	switch {
	case x.query.Opcode != dns.OpcodeQuery:
		r.Rcode = dns.RcodeNotImplemented
	case err != nil || len(x.query.Question) != 1:
		r.Rcode = dns.RcodeFormatError
	case edns != nil && edns.Version() != 0:
		r.Rcode = dns.RcodeBadVers
	case s.clients != nil && !listed, !isLookup(r.Question[0]):
		r.Rcode = dns.RcodeRefused
	default:
		if s.prepare != nil {
			x.prepare = s.prepare(strings.ToLower(strings.TrimSuffix(r.Question[0].Name, ".")), client)
		}
		if x.prepare == nil {
			s.answer(x)
			break
		}
		select {
		case s.preparing <- struct{}{}:
		default:
			x.prepare, r.Rcode = nil, dns.RcodeServerFailure
		}
	}
	return x
}

// answer consults the zone, which leaves a response that is correct if nothing is forwarded.
func (s *Server) answer(x *exchange) {
	r := &x.response
	if name, fallback := s.zone.answer(r, x.size, x.client); name != "" && r.RecursionAvailable {
		s.forwarded.Inc()
		if s.forwarder.admit() {
			x.upstream, x.fallback = name, fallback
		} else if !fallback {
			r.Rcode, r.Answer, r.Ns = dns.RcodeServerFailure, nil, nil
		}
	}
}

// complete finishes the work that start has left.
func (s *Server) complete(ctx context.Context, x *exchange) {
	if x.prepare != nil {
		prepared := x.prepare(ctx)
		if <-s.preparing; !prepared {
			x.response.Rcode = dns.RcodeServerFailure
			return
		}
		s.answer(x)
	}
	if x.upstream != "" {
		s.forwarder.complete(ctx, x)
	}
}

// isLookup reports whether q is an ordinary question, and not a zone transfer.
func isLookup(q dns.Question) bool {
	return q.Qclass == dns.ClassINET && q.Qtype != dns.TypeAXFR && q.Qtype != dns.TypeIXFR
}

// sharedAddresses is the range of carrier-grade NAT (RFC 6598), which VPNs also use.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// isPrivate reports whether ip is not routed on the internet. Forwarding only for such
// clients keeps the server from being an open resolver.
func isPrivate(ip netip.Addr) bool {
	return ip.IsLoopback() || ip.IsPrivate() || ip.IsLinkLocalUnicast() || sharedAddresses.Contains(ip)
}

// finish encodes the response of x, into buf if that is large enough.
func (s *Server) finish(x *exchange, buf []byte) []byte {
	r := &x.response
	if edns := x.query.IsEdns0(); edns != nil {
		r.SetEdns0(maxUDPSize, edns.Do())
	}
	required := len(r.Answer) + len(r.Ns)
	r.Truncate(x.size)
	r.Truncated = len(r.Answer)+len(r.Ns) < required // additional records are optional (RFC 2181, section 9)
	packet, err := r.PackBuffer(buf)
	if err != nil { // a forwarder sent a record that cannot be encoded
		r = new(dns.Msg).SetRcode(&x.query, dns.RcodeServerFailure)
		packet, _ = r.Pack() // holds only the question, which was decoded from a packet
	}
	counter, ok := s.byCode[r.Rcode]
	if !ok {
		counter = s.byCode[otherCode]
	}
	counter.Inc()
	return packet
}
