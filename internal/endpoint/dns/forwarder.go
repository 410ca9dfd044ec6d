package dns

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// maxForwards bounds the queries that wait for a forwarder. Further ones get the server's own
	// answer if it has one, and otherwise SERVFAIL.
	maxForwards = 512
	// maxForwarders is how many forwarders a query tries.
	maxForwarders = 3
	// forwardTimeout limits the wait for one forwarder.
	forwardTimeout = 2 * time.Second
	// forwardSends is how often a query is sent over UDP within forwardTimeout.
	forwardSends = 3
	// fallbackTimeout limits the wait for all forwarders if the server has an answer of its own.
	// It is below the 5 s after which stub resolvers give up.
	fallbackTimeout = 3 * time.Second
)

// ParseForwarders parses IP addresses with optional ports.
func ParseForwarders(texts []string) (servers []netip.AddrPort, err error) {
	if len(texts) > maxForwarders {
		return nil, fmt.Errorf("at most %d forwarders are allowed, not %d", maxForwarders, len(texts))
	}
	for _, text := range texts {
		addr, err := parseForwarder(text)
		if err != nil {
			return nil, err
		}
		servers = append(servers, addr)
	}
	return servers, nil
}

func parseForwarder(text string) (netip.AddrPort, error) {
	text = strings.TrimSpace(text)
	addr, err := netip.ParseAddrPort(text)
	if ip, ipErr := netip.ParseAddr(text); ipErr == nil {
		addr, err = netip.AddrPortFrom(ip, 53), nil
	}
	if err != nil || addr.Port() == 0 {
		return addr, fmt.Errorf("%q is not an IP address with an optional port", text)
	}
	return addr, nil
}

// ResolvConf returns the name servers in a file such as /etc/resolv.conf, or none if the
// file cannot be read.
func ResolvConf(path string) (servers []netip.AddrPort) {
	config, err := dns.ClientConfigFromFile(path)
	if err != nil {
		return nil
	}
	for _, text := range config.Servers {
		if addr, err := parseForwarder(text); err == nil {
			servers = append(servers, addr)
		}
	}
	return servers
}

// A forwarder resolves names at other servers. It has no cache.
//
// Concurrent identical questions share one upstream query. That also breaks loops: a
// question that a forwarder sends back here is not forwarded again, and times out.
type forwarder struct {
	servers func() []netip.AddrPort
	slots   chan struct{} // semaphore with maxForwards permits

	mu      sync.Mutex // protects pending
	pending map[question]*flight
}

// A question holds everything that affects an upstream response.
type question struct {
	name             string // in lower case
	kind             uint16
	dnssec, checking bool // the DO bit, and the inverse of the CD bit
}

// A flight is an upstream query in progress.
type flight struct {
	done     chan struct{}
	response *dns.Msg // set before done is closed; nil if no server answered
}

func newForwarder(servers func() []netip.AddrPort) *forwarder {
	return &forwarder{servers: servers, slots: make(chan struct{}, maxForwards), pending: map[question]*flight{}}
}

// admit takes a permit for one call of complete, and reports whether there was one.
func (f *forwarder) admit() bool {
	select {
	case f.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// complete resolves x.upstream, and adds the result to the response of x.
func (f *forwarder) complete(ctx context.Context, x *exchange) {
	defer func() { <-f.slots }()
	if x.fallback {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, fallbackTimeout)
		defer cancel()
	}
	edns := x.query.IsEdns0()
	upstream := f.resolve(ctx, question{strings.ToLower(x.upstream), x.query.Question[0].Qtype, edns != nil && edns.Do(), !x.query.CheckingDisabled})
	r := &x.response
	if x.fallback {
		if upstream == nil || upstream.Rcode == dns.RcodeNameError {
			return
		}
		r.Authoritative, r.Answer = false, nil
	}
	if upstream == nil {
		r.Rcode, r.Authoritative, r.Answer = dns.RcodeServerFailure, false, nil
		return
	}
	upstream = upstream.Copy() // other queries share it
	r.Rcode, r.Answer, r.Ns = upstream.Rcode, append(r.Answer, upstream.Answer...), upstream.Ns
	r.Extra = slices.DeleteFunc(upstream.Extra, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeOPT })
}

func (f *forwarder) resolve(ctx context.Context, q question) *dns.Msg {
	f.mu.Lock()
	fl, joined := f.pending[q]
	if !joined {
		fl = &flight{done: make(chan struct{})}
		f.pending[q] = fl
	}
	f.mu.Unlock()
	if !joined {
		fl.response = f.ask(ctx, q)
		f.mu.Lock()
		delete(f.pending, q)
		f.mu.Unlock()
		close(fl.done)
	}
	<-fl.done
	return fl.response
}

// ask returns the first definite response of the servers, or nil.
func (f *forwarder) ask(ctx context.Context, q question) *dns.Msg {
	servers := f.servers()
	for _, server := range servers[:min(len(servers), maxForwarders)] {
		query := new(dns.Msg).SetQuestion(q.name, q.kind).SetEdns0(maxUDPSize, q.dnssec)
		query.CheckingDisabled = !q.checking
		r := exchangeWith(ctx, "udp", server, query, forwardSends)
		if r != nil && lacksEDNS(r) {
			query.Extra = nil
			r = exchangeWith(ctx, "udp", server, query, forwardSends)
		}
		if r != nil && r.Truncated {
			r = exchangeWith(ctx, "tcp", server, query, 1)
		}
		if r != nil && !r.Truncated && (r.Rcode == dns.RcodeSuccess || r.Rcode == dns.RcodeNameError) {
			return r
		}
	}
	return nil
}

// lacksEDNS reports whether r is how a server without EDNS rejects a query that uses it
// (RFC 6891, section 7).
func lacksEDNS(r *dns.Msg) bool {
	return r.IsEdns0() == nil && (r.Rcode == dns.RcodeFormatError || r.Rcode == dns.RcodeNotImplemented)
}

// exchangeWith sends query to the server up to sends times, and returns the response, or nil.
// A response that cannot be decoded is marked as truncated.
func exchangeWith(ctx context.Context, network string, server netip.AddrPort, query *dns.Msg, sends int) *dns.Msg {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	conn, err := (&dns.Client{Net: network, UDPSize: maxQuerySize}).DialContext(ctx, server.String())
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for range sends {
		if conn.SetDeadline(time.Now().Add(forwardTimeout/time.Duration(sends))) != nil || conn.WriteMsg(query) != nil {
			return nil
		}
		if r, err := readResponse(conn, query); !errors.Is(err, os.ErrDeadlineExceeded) {
			return r
		}
	}
	return nil
}

// readResponse skips the messages that do not answer query, until the deadline of conn.
func readResponse(conn *dns.Conn, query *dns.Msg) (*dns.Msg, error) {
	for {
		r, err := conn.ReadMsg()
		if r == nil {
			return nil, err
		}
		r.Truncated = r.Truncated || err != nil // some servers cut a response in the middle of a record
		asked := len(r.Question) == 1 && strings.EqualFold(r.Question[0].Name, query.Question[0].Name)
		if r.Id == query.Id && r.Response && (asked || len(r.Question) == 0 && (r.Truncated || lacksEDNS(r))) {
			return r, nil
		}
	}
}
