package dns

import (
	"context"
	"errors"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/client"
)

func forwardTo(servers ...netip.AddrPort) func() []netip.AddrPort {
	return func() []netip.AddrPort { return servers }
}

func TestForwarding(t *testing.T) {
	upstream := serve(t, Options{Domain: "test"})
	refusing := serve(t, Options{Domain: "other"})
	catalog := testCatalog()
	catalog.instances["db"][0].Service.Address = "n1.node.test"
	server := serve(t, Options{Catalog: catalog, Forwarders: forwardTo(refusing, upstream)})
	expect(t, server, map[string]string{
		"A n1.node.test":      "NOERROR; 10.0.0.1",
		"A n2.node.test":      "NXDOMAIN; SOA",
		"A unknown.example":   "SERVFAIL",
		"A db.service.consul": "NOERROR; 10.0.0.1, n1.node.test.",
	})
	if r := send(t, "tcp", server, query("A many.service.test")); len(r.Answer) != 200 {
		t.Errorf("got %d of 200 answers that the forwarder truncates over UDP", len(r.Answer))
	}
}

func TestForwardingLoopEnds(t *testing.T) {
	t.Parallel()
	var self atomic.Pointer[netip.AddrPort]
	var forwards atomic.Int32
	server := serve(t, Options{Forwarders: func() []netip.AddrPort {
		forwards.Add(1)
		return []netip.AddrPort{*self.Load()}
	}})
	self.Store(&server)
	if r := send(t, "udp", server, query("A loop.example")); r.Rcode != dns.RcodeServerFailure || forwards.Load() != 1 {
		t.Errorf("got %s after %d forwards, want SERVFAIL after 1", summary(r), forwards.Load())
	}
}

// serveFlawed starts a forwarder whose flaw depends on the first label of the question.
func serveFlawed(t *testing.T) netip.AddrPort {
	var lost atomic.Bool
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{new(zone).address(q.Question[0].Name, netip.MustParseAddr("10.9.9.9"))}
		packet, _ := r.Pack()
		switch flaw := dns.SplitDomainName(q.Question[0].Name)[0]; {
		case flaw == "lossy" && !lost.Swap(true):
			return
		case flaw == "cut" && w.LocalAddr().Network() == "udp":
			packet = packet[:len(packet)-2]
		case flaw == "old" && q.IsEdns0() != nil:
			packet, _ = new(dns.Msg).SetRcodeFormatError(q).Pack()
		case flaw == "stray":
			r.Id++
			w.WriteMsg(r)
		}
		w.Write(packet)
	})
	tcp, udp := listen(t)
	for _, s := range []*dns.Server{{Listener: tcp}, {PacketConn: udp}} {
		s.Handler = handler
		go s.ActivateAndServe()
	}
	t.Cleanup(func() { tcp.Close(); udp.Close() })
	return netip.MustParseAddrPort(tcp.Addr().String())
}

func TestFlawedForwarder(t *testing.T) {
	t.Parallel()
	const want = "NOERROR; 10.9.9.9"
	expect(t, serve(t, Options{Forwarders: forwardTo(serveFlawed(t))}), map[string]string{
		"A lossy.test": want, "A cut.test": want, "A old.test": want, "A stray.test": want,
	})
}

func TestForwardedQueryDoesNotDelayPipeline(t *testing.T) {
	release := make(chan struct{})
	server := serve(t, Options{Forwarders: func() []netip.AddrPort { <-release; return nil }})
	defer close(release)
	conn, err := dns.Dial("tcp", server.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(idleTimeout))
	if err := errors.Join(conn.WriteMsg(query("A slow.test")), conn.WriteMsg(query("A n1.node.consul"))); err != nil {
		t.Fatal(err)
	}
	if r, err := conn.ReadMsg(); err != nil || summary(r) != "NOERROR; 10.0.0.1" {
		t.Errorf("got %v, %v; want the node's address", r, err)
	}
}

func TestForwardFirst(t *testing.T) {
	t.Parallel()
	options := func(forwarders ...netip.AddrPort) Options {
		return Options{
			Aliases: func(string, netip.Addr) []client.ServiceInstance {
				return []client.ServiceInstance{{Service: client.Service{Name: "c", Address: "10.42.0.2"}}}
			},
			ForwardFirst: func(name string, from netip.Addr) bool { return name != "web.service.test" },
			Forwarders:   forwardTo(forwarders...),
		}
	}
	expect(t, serve(t, options(serve(t, Options{Domain: "test"}))), map[string]string{
		"A n1.node.test":     "NOERROR; 10.0.0.1",
		"AAAA n1.node.test":  "NOERROR; SOA",
		"A n2.node.test":     "NOERROR; 10.42.0.2", // no such name upstream
		"AAAA n2.node.test":  "NOERROR",
		"A refused.example":  "NOERROR; 10.42.0.2",
		"A web.service.test": "NOERROR; 10.42.0.2",
	})

	tcp, udp := listen(t)
	defer tcp.Close()
	defer udp.Close()
	silent, start := netip.MustParseAddrPort(tcp.Addr().String()), time.Now()
	got := summary(send(t, "udp", serve(t, options(silent, silent, silent)), query("A git.example")))
	if took := time.Since(start); got != "NOERROR; 10.42.0.2" || took >= maxForwarders*forwardTimeout {
		t.Errorf("with silent forwarders: got %s after %v, want the container after %v", got, took, fallbackTimeout)
	}
}

func TestForwarderIsBusy(t *testing.T) {
	t.Parallel()
	s := newServer(t, Options{
		Aliases: func(name string, _ netip.Addr) []client.ServiceInstance {
			if name != "git.example" {
				return nil
			}
			return []client.ServiceInstance{{Service: client.Service{Name: "c", Address: "10.42.0.2"}}}
		},
		ForwardFirst: func(string, netip.Addr) bool { return true },
		Forwarders:   forwardTo(),
	})
	for range maxForwards {
		s.forwarder.admit()
	}
	for question, want := range map[string]string{"A git.example": "NOERROR; 10.42.0.2", "A other.example": "SERVFAIL"} {
		packet, err := query(question).Pack()
		if err != nil {
			t.Fatal(err)
		}
		if x := s.start(packet, netip.MustParseAddr("127.0.0.1"), false); summary(&x.response) != want || x.upstream != "" {
			t.Errorf("%s: got %s, want %s", question, summary(&x.response), want)
		}
	}
}

func TestPreparedAndExclusiveNames(t *testing.T) {
	var prepared atomic.Bool
	expect(t, serve(t, Options{
		ShortNames: true, Forwarders: forwardTo(serve(t, Options{Domain: "test"})),
		Prepare: func(name string, _ netip.Addr) func(context.Context) bool {
			return func(context.Context) bool { prepared.Store(true); return name != "unsure" }
		},
		Aliases: func(name string, _ netip.Addr) []client.ServiceInstance {
			if name != "db" || !prepared.Swap(false) {
				return nil
			}
			return []client.ServiceInstance{{Service: client.Service{Name: "c", Address: "10.42.0.2"}}}
		},
		Exclusive: func(name string, _ netip.Addr) bool { return name != "n1.node.test" },
	}), map[string]string{
		"A db": "NOERROR; 10.42.0.2", "A unsure": "SERVFAIL", "A n1.node.test": "NOERROR; 10.0.0.1", "A web": "NXDOMAIN", "A web.service.test": "NXDOMAIN",
	})
}
