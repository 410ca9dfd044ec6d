package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
)

// DNSSettings configure the DNS endpoint.
type DNSSettings struct {
	Addr         string // HOST:PORT to listen on; empty disables the endpoint
	Domain       string
	Forward      []string
	TTL          time.Duration
	MaxAddresses int
	OnlyPassing  bool
}

func (s *DNSSettings) addFlags(f *pflag.FlagSet) {
	f.StringVar(&s.Addr, "dns", "", "HOST:PORT to listen on for DNS queries about services and nodes, UDP and TCP (default: disabled)")
	f.StringVar(&s.Domain, "dns-domain", "", "DNS domain of services and nodes (default: consul)")
	listflag.Define(f, &s.Forward, "dns-forward", nil, "comma-separated IP[:PORT] of resolvers for names outside --dns-domain (default: such queries are refused)")
	f.DurationVar(&s.TTL, "dns-ttl", 0, "how long resolvers may cache DNS answers")
	f.IntVar(&s.MaxAddresses, "dns-max-addresses", 0, "most addresses in the DNS answer for a service, chosen at random (default: all)")
	f.BoolVar(&s.OnlyPassing, "dns-only-passing", false, "omit instances with the status warning from DNS answers, as well as critical ones")
}

// A dnsListener is the TCP listener of the DNS endpoint, together with its UDP socket.
type dnsListener struct {
	net.Listener
	udp     dns.UDPConn
	options dns.Options // without the catalog and the node
}

func (l *dnsListener) Close() error { return errors.Join(l.Listener.Close(), l.udp.Close()) }

// listenDNS binds the DNS endpoint. It returns nil if the endpoint is disabled.
func listenDNS(sys System, s *Settings) (*endpoint, error) {
	if s.DNS.Addr == "" {
		return nil, nil
	}
	l := &dnsListener{options: dns.Options{Domain: s.DNS.Domain, Datacenter: s.Datacenter, TTL: s.DNS.TTL, MaxAddresses: s.DNS.MaxAddresses, OnlyPassing: s.DNS.OnlyPassing}}
	if err := l.options.Validate(); err != nil {
		return nil, usererr.Usagef("--dns: %w", err)
	}
	forwarders, err := dns.ParseForwarders(s.DNS.Forward)
	if err != nil {
		return nil, usererr.Usagef("--dns-forward: %w", err)
	}
	if len(forwarders) > 0 {
		l.options.Forwarders = func() []netip.AddrPort { return forwarders }
	}
	e, err := openEndpoint(sys, "dns", s.DNS.Addr, s)
	if err != nil {
		return nil, err
	}
	l.Listener = e.listener
	if l.udp, err = listenUDP(sys, e.addr(), forwarders); err != nil {
		e.close()
		return nil, err
	}
	e.listener = l
	return e, nil
}

// listenUDP binds the UDP port of the DNS endpoint at addr, unless one of the forwarders
// is that endpoint.
func listenUDP(sys System, addr string, forwarders []netip.AddrPort) (dns.UDPConn, error) {
	self, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	for _, f := range forwarders {
		if f == self || f.Port() == self.Port() && self.Addr().IsUnspecified() && f.Addr().IsLoopback() {
			return nil, usererr.Usagef("--dns-forward %v is this agent's own DNS endpoint; use the address of another resolver", f)
		}
	}
	conn, err := sys.ListenUDP(addr)
	if oserr.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%w: dns address %s is taken for UDP: stop the other process or choose another with --dns", node.ErrAddrInUse, addr)
	}
	if err != nil {
		return nil, err
	}
	return conn.(dns.UDPConn), nil
}

// dnsCatalog returns what DNS may reveal. A query has no credentials, so it acts as the
// client "local", like a process on this machine that has no access token.
func dnsCatalog(n *node.Node) dns.Catalog {
	return n.API().For(api.Visit{Remote: &net.UDPAddr{IP: net.IPv6loopback}}).ServiceLookup()
}

// serveDNS starts answering DNS queries, if the endpoint is enabled.
func (a *Agent) serveDNS() error {
	if a.dns == nil {
		return nil
	}
	l := a.dns.listener.(*dnsListener)
	l.options.Catalog, l.options.Node = dnsCatalog(a.node), a.node.Name()
	server, err := dns.NewServer(l.options)
	if err == nil {
		err = a.node.API().RegisterMetrics(server.Metrics()...)
	}
	if err != nil {
		return err
	}
	if a.node.Secured() {
		a.log.Info("DNS answers with the permissions of the client local, for everyone who can reach its port", "grant", "meshkv token local --read _services")
	}
	ctx, stop := context.WithCancel(context.Background())
	a.dns.serve(&a.wg, &dnsServer{run: func() { server.Serve(ctx, l.udp, l.Listener) }, stop: stop}, a.log)
	return nil
}

// A dnsServer adapts a dns.Server to an endpointServer. It drops the queries in flight
// when it stops, because DNS clients retry.
type dnsServer struct{ run, stop func() }

func (s *dnsServer) Serve(net.Listener) error { s.run(); return nil }
func (s *dnsServer) Stop(context.Context)     { s.stop() }
